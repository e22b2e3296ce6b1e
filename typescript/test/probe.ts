import type { Queue } from "./queue.js";
import { eventually } from "./server.js";

/** Returns the URL of the health probe that a queue's worker has logged. */
export async function probeOf(q: Queue): Promise<string> {
  const pattern = /serving the health probe[^]*?(127\.0\.0\.1:\d+)/;
  await q.logs(pattern);
  return `http://${pattern.exec(q.log)![1]}/healthz`;
}

/** Waits until the probe responds with a status and a text. */
export async function expectProbe(url: string, status: number, text: RegExp, limitMs?: number): Promise<void> {
  let last = "";
  const matches = async () => {
    const response = await fetch(url);
    last = await response.text();
    return response.status === status && text.test(last);
  };
  await eventually(matches, () => `the probe responds with ${status} and ${text}, not ${last}`, limitMs);
}
