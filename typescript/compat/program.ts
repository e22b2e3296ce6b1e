import { fileURLToPath } from "node:url";
import ts from "typescript";

const thisFile = fileURLToPath(import.meta.url);
const generated = fileURLToPath(new URL("../src/gen/", import.meta.url));

const defaults: ts.CompilerOptions = {
  target: ts.ScriptTarget.ES2022,
  module: ts.ModuleKind.ESNext,
  moduleResolution: ts.ModuleResolutionKind.Bundler,
  lib: ["lib.es2023.d.ts", "lib.dom.d.ts", "lib.dom.iterable.d.ts"],
  types: ["node"],
  typeRoots: [fileURLToPath(new URL("../../node_modules/@types", import.meta.url))],
  strict: true,
};

/** Matches an import of generated code, and captures its path below gen. */
export const generatedImport = /^(?:\.\.?\/)+gen\/(.*)$/;

/**
 * Returns a program that reads `files` from memory, and all others from the disk.
 * Every version gets its dependencies and its generated code from this checkout. `buf breaking` covers changes in the latter.
 */
export function createProgram(roots: string[], files: ReadonlyMap<string, string>, overrides: ts.CompilerOptions = {}): ts.Program {
  const options = { ...defaults, ...overrides };
  const host = ts.createCompilerHost(options, true);
  const cache = ts.createModuleResolutionCache(process.cwd(), (name) => name, options);
  host.jsDocParsingMode = ts.JSDocParsingMode.ParseNone;
  host.readFile = (name) => files.get(name) ?? ts.sys.readFile(name);
  host.fileExists = (name) => files.has(name) || ts.sys.fileExists(name);
  host.directoryExists = undefined;
  host.resolveModuleNameLiterals = (literals, importer) =>
    literals.map(({ text }) => {
      const isOurs = !importer.includes("/node_modules/");
      const specifier = isOurs ? text.replace(generatedImport, (_, path: string) => generated + path) : text;
      return ts.resolveModuleName(specifier, isOurs && !text.startsWith(".") ? thisFile : importer, options, host, cache);
    });
  return ts.createProgram(roots, options, host);
}
