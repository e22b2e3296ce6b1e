// The Node.js side of the line protocol, which the package comment of integration/bench/features describes.
/* global console, performance, process */
import { createInterface } from "node:readline";

export const [operation, size] = [process.argv[2], Number(process.argv[3])];
export const [payload, small] = [{ text: "x".repeat(size) }, { text: "x".repeat(100) }];

/** Returns an array with `size` results of `make`, which gets the index. */
export const each = (make) => Array.from({ length: size }, (_, i) => make(i));

export async function serve(operations) {
  try {
    for await (const line of createInterface({ input: process.stdin })) {
      const [durations, end] = [[], performance.now() + 1000 * Number(line)];
      do {
        const began = performance.now();
        await operations[operation]();
        durations.push((performance.now() - began) / 1000);
      } while (performance.now() < end);
      console.log(JSON.stringify(durations));
    }
  } catch (error) {
    console.error(String(error).replaceAll("\n", " "));
    process.exit(1);
  }
}
