/** A baseline is the declarations that a release published, without comments and generated code, in one text file. */
import { readFileSync } from "node:fs";
import { join, posix } from "node:path";
import ts from "typescript";
import { createProgram, generatedImport } from "./program.js";

export interface Baseline {
  /** The declaration file of each entry point, such as "./node". Files are named by their paths below dist/src. */
  entries: Map<string, string>;
  files: Map<string, string>;
}

export function entriesOf(directory: string): Baseline["entries"] {
  const manifest = JSON.parse(readFileSync(join(directory, "package.json"), "utf8")) as { exports: Record<string, { default: string }> };
  const declarationsOf = (module: string) => posix.relative("dist/src", module).replace(/\.js$/, ".d.ts");
  return new Map(Object.entries(manifest.exports).map(([entry, target]) => [entry, declarationsOf(target.default)]));
}

/** Emits the declarations of a package's entry points, and of the files that those import. The package need not be built. */
export function recordBaseline(directory: string): Baseline {
  const entries = entriesOf(directory);
  const sourceOf = (file: string) => join(directory, "src", file.replace(/\.d\.ts$/, ".ts"));
  const options = { declaration: true, emitDeclarationOnly: true, stripInternal: true, removeComments: true };
  const program = createProgram([...entries.values()].map(sourceOf), new Map(), options);
  const files = new Map<string, string>();
  const pending = new Set(entries.values());
  for (const file of pending) {
    const source = program.getSourceFile(sourceOf(file));
    if (source === undefined || program.emit(source, (_, text) => files.set(file, text)).emitSkipped) {
      throw new Error(`cannot emit the declarations of ${sourceOf(file)}`);
    }
    for (const { fileName } of ts.preProcessFile(files.get(file)!).importedFiles) {
      if (fileName.startsWith(".") && !generatedImport.test(fileName)) {
        pending.add(posix.join(posix.dirname(file), fileName).replace(/\.js$/, ".d.ts"));
      }
    }
  }
  return { entries, files };
}

export function formatBaseline({ entries, files }: Baseline): string {
  const header = [...entries].map(([entry, file]) => `// entry ${entry} ${file}\n`);
  const body = [...files.keys()].sort().map((file) => `// file ${file}\n${files.get(file)}`);
  return [...header, ...body].join("");
}

export function parseBaseline(path: string, text: string): Baseline {
  const [header = "", ...parts] = text.split(/^\/\/ file (\S+)\r?\n/m);
  const entries = new Map([...header.matchAll(/^\/\/ entry (\S+) (\S+)/gm)].map((match) => [match[1]!, match[2]!]));
  const files = new Map<string, string>();
  for (let i = 0; i < parts.length; i += 2) {
    files.set(parts[i]!, parts[i + 1]!);
  }
  if (entries.size === 0 || files.size === 0) {
    throw new Error(`${path} is empty: restore it, or run make compat-baselines`);
  }
  return { entries, files };
}
