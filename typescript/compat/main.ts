/**
 * Records the package's declarations, or compares them with those of releases. integration/compat runs it:
 *
 *     node dist/compat/main.js record PACKAGE              prints the baseline of the source in the directory PACKAGE
 *     node dist/compat/main.js check PACKAGE BASELINE...   prints "BASELINE<tab>CHANGE" for each incompatible change in PACKAGE/dist
 *
 * A change is incompatible if a program that compiled against the release would not compile now. New optional parameters, options,
 * methods and overloads, wider inputs and narrower outputs are allowed.
 */
import { readFileSync } from "node:fs";
import { join, resolve } from "node:path";
import { entriesOf, formatBaseline, parseBaseline, recordBaseline } from "./baseline.js";
import { Comparison } from "./comparison.js";
import { createProgram } from "./program.js";
import { Release } from "./release.js";

function check(directory: string, baselines: string[]): void {
  const entries = new Map([...entriesOf(directory)].map(([entry, file]) => [entry, join(directory, "dist/src", file)]));
  const releases = baselines.map((path) => new Release(resolve(path), parseBaseline(path, readFileSync(path, "utf8")), entries));
  const files = new Map(releases.flatMap((release) => [...release.files]));
  const program = createProgram([...entries.values(), ...files.keys()], files);
  const comparison = new Comparison(program.getTypeChecker());
  for (const [index, release] of releases.entries()) {
    for (const change of new Set(release.changes(program, comparison))) {
      console.log(`${baselines[index]}\t${change}`);
    }
  }
}

const [command, directory, ...baselines] = process.argv.slice(2);
if (command === "record" && directory) {
  process.stdout.write(formatBaseline(recordBaseline(resolve(directory))));
} else if (command === "check" && directory) {
  check(resolve(directory), baselines);
} else {
  console.error("usage: main.js record PACKAGE | main.js check PACKAGE BASELINE...");
  process.exitCode = 2;
}
