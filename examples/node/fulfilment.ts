// Takes an order from its payment to its settlement, with durable steps.
import { Cancelled, Kind, NonRetryable, StepFailed, type Execution } from "@carillon-scheduler/client";
import { postgresql } from "@carillon-scheduler/client/sql";
import { db, ledger } from "./db.js";

interface Purchase {
  order: string;
  items: string[];
  approval_seconds?: number;
}

const fulfil = new Kind<Purchase, number>("fulfil");
const ship = new Kind<{ order: string; item: string }, number>("ship", { retry: { maxAttempts: 15 } });

/** Retries a step on its own, and records its final failure. */
const policy = { maxAttempts: 5, timeoutMs: 60_000 };

/** Runs from the top after every wait or crash, and skips the steps that it has recorded. Returns the last ledger entry. */
export const fulfilHandler = fulfil.handle(async (purchase, job) => {
  try {
    return await sell(job, purchase);
  } catch (error) {
    if (!(error instanceof Cancelled)) throw error;
    // This may have interrupted the charge or a refund, so a refund returns whatever was paid, and happens once for an order.
    return job.run("cleanup", () => book(job, purchase.order, "refund"), policy);
  }
});

async function sell(job: Execution, { order, items, approval_seconds = 86_400 }: Purchase): Promise<number> {
  await step(job, order, "charge");
  // Every replay has the same winner.
  const approved = await Promise.race([job.wait("approved"), job.sleep("approval period", approval_seconds * 1000)]);
  if (!approved) return step(job, order, "refund");
  try {
    await job.run("reserve", () => reserve(job, order, items), policy);
  } catch (error) {
    if (!(error instanceof StepFailed)) throw error;
    return step(job, order, "refund");
  }
  const parcels = [];
  for (const [i, item] of items.entries()) parcels.push(await job.start(`parcel ${i}`, ship, { order, item }));
  if ((await job.gather(parcels)).some((outcome) => !outcome.succeeded)) return step(job, order, "refund");
  await job.sleep("return period", 10_000); // weeks in a real shop
  return step(job, order, "settle");
}

function step(job: Execution, order: string, action: string): Promise<number> {
  return job.run(action, () => book(job, order, action), policy);
}

async function reserve(job: Execution, order: string, items: string[]): Promise<number> {
  if (items.includes("unicorn")) throw new NonRetryable("unicorns are sold out");
  return book(job, order, "reserve");
}

export const shipHandler = ship.handle(({ order, item }, job) => book(job, order, `ship ${item}`));

/** Adds a ledger entry, and returns its id. `once` covers a crash between the commit and the recording of the step. */
async function book(job: Execution, order: string, action: string): Promise<number> {
  const key = action === "refund" ? `refund/${order}` : undefined; // two steps can make it
  return postgresql.once(db, job, async (tx) => (await tx.insert(ledger).values({ orderId: order, action }).returning())[0].id, { key });
}
