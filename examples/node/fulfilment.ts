// Takes an order from its payment to its settlement, with durable steps.
import { Kind, type Execution } from "@carillon-scheduler/client";
import { postgresql } from "@carillon-scheduler/client/sql";
import { db, ledger } from "./db.js";

const fulfil = new Kind<{ order: string; items: string[] }, number>("fulfil");
const ship = new Kind<{ order: string; item: string }, number>("ship", { retry: { maxAttempts: 15 } });
/** A step that fails is retried for about ten minutes, and its failure is then recorded. */
const policy = { maxAttempts: 15, maxBackoffMs: 60_000 };

/** Runs from the top after every wait or crash, and skips the steps that it has recorded. Returns the last ledger entry. */
export const fulfilHandler = fulfil.handle(async ({ order, items }, job) => {
  await job.run("charge", () => book(job, order, "charge"), policy);
  if (!(await job.wait("approved", { timeoutMs: 86_400_000 }))) {
    return job.run("refund", () => book(job, order, "refund"), policy);
  }
  const parcels = await Promise.all(items.map((item, i) => job.start(`parcel ${i}`, ship, { order, item })));
  if ((await job.gather(parcels)).some((outcome) => !outcome.succeeded)) {
    return job.run("refund", () => book(job, order, "refund"), policy);
  }
  await job.sleep("return period", 10_000); // weeks in a real shop
  return job.run("settle", () => book(job, order, "settle"), policy);
});

export const shipHandler = ship.handle(({ order, item }, job) => book(job, order, `ship ${item}`));

/** Adds a ledger entry, and returns its id. `once` covers a crash between the commit and the recording of the step. */
async function book(job: Execution, order: string, action: string): Promise<number> {
  return postgresql.once(db, job, async (tx) => {
    const [entry] = await tx.insert(ledger).values({ orderId: order, action }).returning();
    return entry.id;
  });
}
