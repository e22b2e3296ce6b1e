// The shop's HTTP API. It needs only the database, so it takes orders even while Carillon is down.
import { createServer, type IncomingMessage } from "node:http";
import { json } from "node:stream/consumers";
import { postgresql } from "@carillon-scheduler/client/sql";
import { eq } from "drizzle-orm";
import { z } from "zod";
import { db, invoices, orders, transaction } from "./db.js";
import { sendInvoice } from "./tasks.js";

type Reply = [status: number, body: object];

const Order = z.object({ id: z.string().regex(/^[\w-]{1,64}$/), cents: z.int32().nonnegative() });
const maxBodyBytes = 4096;

function placeOrder(order: z.infer<typeof Order>): Promise<Reply> {
  return transaction(async (tx) => {
    const inserted = await tx.insert(orders).values(order).onConflictDoNothing().returning();
    if (inserted.length === 0) {
      return [409, { error: "the order exists" }];
    }
    await postgresql.enqueue(tx, sendInvoice.job({ orderId: order.id, cents: order.cents }));
    return [201, order];
  });
}

async function showOrder(id: string): Promise<Reply> {
  const [order] = await db.select().from(orders).where(eq(orders.id, id));
  return order ? [200, { ...order, invoices: await db.$count(invoices, eq(invoices.orderId, id)) }] : [404, { error: "no such order" }];
}

async function respond(request: IncomingMessage): Promise<Reply> {
  const { method, url = "", headers } = request;
  if (method === "GET" && url.startsWith("/orders/")) {
    return showOrder(url.slice("/orders/".length));
  }
  if (method !== "POST" || url !== "/orders") {
    return [404, { error: "not found" }];
  }
  if (Number(headers["content-length"] ?? Infinity) > maxBodyBytes) {
    return [413, { error: `want a Content-Length of at most ${maxBodyBytes}` }];
  }
  const order = Order.safeParse(await json(request).catch(() => undefined));
  return order.success ? placeOrder(order.data) : [400, { error: z.prettifyError(order.error) }];
}

const server = createServer((request, response) => {
  const send = ([status, body]: Reply) => response.writeHead(status, { "Content-Type": "application/json" }).end(JSON.stringify(body));
  respond(request).then(send, (error) => {
    console.error(error);
    send([503, { error: "try again later" }]);
  });
});
server.listen(Number(process.env.PORT ?? 8000), "127.0.0.1");
process.once("SIGTERM", () => server.close());
