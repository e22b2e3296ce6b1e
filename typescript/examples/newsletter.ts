// newsletter.ts: creates a job for each reader, and reports those that failed.
import { BatchError, CarillonError, connectFromEnv } from "@carillon-scheduler/client/node";
import { sendMail } from "./mail.js";

const readers = ["ada@example.com", "grace@example.com"];
const items = readers.map((to) => ({ args: { to }, queue: "newsletter", idempotencyKey: `january:${to}` }));

const carillon = connectFromEnv();
try {
  const jobs = await sendMail.enqueueMany(carillon, items);
  console.log(`created ${jobs.length} jobs`);
} catch (error) {
  if (!(error instanceof BatchError)) {
    throw error;
  }
  error.results.forEach((result, i) => result instanceof CarillonError && console.log(`${readers[i]}: ${result.message}`));
}
carillon.close();
