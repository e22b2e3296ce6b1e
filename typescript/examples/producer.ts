// producer.ts: creates a job and waits for its result.
import { connectFromEnv } from "@carillon-scheduler/client/node";
import { sendMail } from "./mail.js";

const carillon = connectFromEnv();
const job = await sendMail.enqueue(carillon, { to: "ada@example.com" });
console.log(await job.result());
carillon.close();
