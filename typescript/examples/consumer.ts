// Reports dead letters until Ctrl-C. After a restart it continues from its checkpoint.
import { connectFromEnv, Consumer } from "@carillon-scheduler/client/node";
import { EventType } from "@carillon-scheduler/client/v1";

const carillon = connectFromEnv();
const stop = new AbortController();
process.on("SIGINT", () => stop.abort());

const config = { name: "dead-letters", filter: { types: [EventType.DEAD, EventType.POISONED] }, start: { oldest: true } };
await new Consumer(carillon, config, (events) => {
  for (const event of events) {
    console.log(`${event.jobId} in ${event.queue}: ${event.reason}`);
  }
}).run(stop.signal);
carillon.close();
