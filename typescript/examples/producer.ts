// producer.ts: creates a job and waits for its result.
import { connectFromEnv } from "@carillon-scheduler/client/node";
import { sendMail } from "./mail.js";

const carillon = connectFromEnv();
console.log(await sendMail.enqueueAndWait(carillon, { to: "ada@example.com" }));
carillon.close();
