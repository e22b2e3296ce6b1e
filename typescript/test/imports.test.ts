// The source files import each other in one direction. Imports of types and dynamic imports count too.
import assert from "node:assert/strict";
import { readdirSync, readFileSync } from "node:fs";
import { dirname, join } from "node:path";
import { test } from "node:test";
import ts from "typescript";

/** The text of each file, by its path. */
type Sources = Map<string, string>;

function importsOf(file: string, sources: Sources): string[] {
  const names = ts.preProcessFile(sources.get(file) ?? "").importedFiles.map(({ fileName }) => fileName);
  return names.filter((name) => name.startsWith(".")).map((name) => join(dirname(file), name.replace(/\.js$/, ".ts")));
}

/** Returns a list of files in which each imports the next and the last is the first, or an empty list. */
function findCycle(sources: Sources): string[] {
  const cleared = new Set<string>();
  const search = (files: Iterable<string>, path: string[]): string[] => {
    for (const file of files) {
      if (path.includes(file)) {
        return [...path.slice(path.indexOf(file)), file];
      }
      const cycle = cleared.has(file) ? [] : search(importsOf(file, sources), [...path, file]);
      if (cycle.length > 0) {
        return cycle;
      }
      cleared.add(file);
    }
    return [];
  };
  return search(sources.keys(), []);
}

test("the source files have no import cycle", () => {
  const names = readdirSync("src", { recursive: true, encoding: "utf8" });
  const written = names.filter((name) => name.endsWith(".ts") && !name.startsWith("gen/"));
  const sources: Sources = new Map(written.map((name) => [name, readFileSync(join("src", name), "utf8")]));
  assert.ok(importsOf("worker.ts", sources).includes("run.ts"));
  const cycle = findCycle(sources);
  assert.equal(cycle.length, 0, `${cycle.join(" imports ")}; move what they share to a lower file, or describe it there with an interface`);
});

test("every kind of import can close a cycle", () => {
  const withLow = (text: string): Sources => new Map([["high.ts", 'import "./part/low.js";']]).set("part/low.ts", text);
  assert.deepEqual(findCycle(withLow('import "node:fs";')), []);
  for (const statement of [
    'import { a } from "../high.js";',
    'import type { A } from "../high.js";',
    'export { a } from "../high.js";',
    'const load = () => import("../high.js");',
    'type A = import("../high.js").A;',
  ]) {
    assert.deepEqual(findCycle(withLow(statement)), ["high.ts", "part/low.ts", "high.ts"], statement);
  }
});
