// The steps of a workflow that reads its fan-out, in the worker itself and with isolate.
import { NonRetryable, type Execution } from "@carillon-scheduler/client";

export default async function handle(e: Execution): Promise<string> {
  if (e.step === "list") {
    return e.text();
  }
  if (e.step === "each") {
    return e.item === 1 ? Promise.reject(new NonRetryable("no card")) : String(2 * e.json<number>());
  }
  const seen = [];
  for await (const item of e.items<number, number>("each")) {
    seen.push([item.index, item.value, item.succeeded ? item.result() : item.error.includes("no card")]);
  }
  const refusal = await e.items("other").next().then(String, String);
  return JSON.stringify([e.failedStep, e.stepError?.includes("no card"), refusal.includes("does not come after"), seen]);
}
