// The shop's jobs. The web server imports their kinds, and each worker process runs the default export.
import { durationFromMs, Kind, route } from "@carillon-scheduler/client";
import { postgresql } from "@carillon-scheduler/client/sql";
import { z } from "zod";
import { db, invoices } from "./db.js";
import { fulfilHandler, shipHandler } from "./fulfilment.js";

// With a strict object, an old worker leaves a job that has a new property to a newer worker.
const Invoice = z.strictObject({ orderId: z.string(), cents: z.int() });

export const sendInvoice = new Kind("send-invoice", {
  parse: (value) => Invoice.parse(value),
  retry: { maxAttempts: 30, maxDelay: durationFromMs(30_000) }, // outlasts a restart of the database
  attemptTimeout: durationFromMs(60_000),
});

const invoiceHandler = sendInvoice.handle((invoice, execution) =>
  postgresql.once(db, execution, async (tx) => {
    await tx.insert(invoices).values(invoice);
  }),
);

export default route(invoiceHandler, fulfilHandler, shipHandler);
