import { isAbsolute, join } from "node:path";
import ts from "typescript";
import type { Baseline } from "./baseline.js";
import type { Comparison } from "./comparison.js";
import { createProgram } from "./program.js";
import { probeName, rewrite, type ExportedType } from "./rewrite.js";
import { directionsOf, resolveAlias, type Direction } from "./usage.js";

/** The codes of errors that the rewriting causes: a property overrides a method, or the reverse. */
const rewritingErrors = new Set([2424, 2425, 2426]);

/** The declarations of one release, and the comparison of its exports with the current ones. */
export class Release {
  /** The rewritten declarations, by paths that do not exist on the disk. */
  readonly files = new Map<string, string>();
  readonly #entries: Map<string, string>;
  readonly #currentEntries: ReadonlyMap<string, string>;
  readonly #types = new Map<ts.Symbol, ExportedType>();
  /** The entry point and name of each exported value. After the rewriting, a class is a value only if it still is one. */
  readonly #values = new Set<string>();
  readonly #directions: Map<ts.Symbol, Set<Direction>>;

  constructor(path: string, baseline: Baseline, currentEntries: ReadonlyMap<string, string>) {
    const root = `${path}.files`;
    const files = new Map([...baseline.files].map(([file, text]) => [join(root, file), text]));
    this.#entries = new Map([...baseline.entries].map(([entry, file]) => [entry, join(root, file)]));
    this.#currentEntries = currentEntries;

    // This program only resolves the release's own names, so it loads nothing else.
    const program = createProgram([...files.keys()], files, { noLib: true, lib: undefined, types: [], noResolve: true });
    const checker = program.getTypeChecker();
    const exported: ts.Symbol[] = [];
    for (const [entry, file] of this.#entries) {
      const module = moduleOf(program, file);
      for (const alias of checker.getExportsOfModule(module)) {
        const symbol = resolveAlias(checker, alias);
        const declaration = symbol.declarations?.find(declaresType);
        const currentModule = currentEntries.get(entry)?.replace(/\.d\.ts$/, ".js");
        if (declaration && currentModule && !this.#types.has(symbol)) {
          this.#types.set(symbol, { declaration, name: alias.name, currentModule });
        }
        if (symbol.declarations && valueIn(checker, module, alias.name)) {
          this.#values.add(`${entry} ${alias.name}`);
        }
        exported.push(symbol);
      }
    }
    this.#directions = directionsOf(checker, exported);
    for (const file of program.getSourceFiles()) {
      this.files.set(file.fileName, rewrite(file, [...this.#types.values()].filter((type) => type.declaration.getSourceFile() === file)));
    }
  }

  /** Yields the incompatible changes. The program has this release's files and the current entry points. */
  *changes(program: ts.Program, comparison: Comparison): Generator<string> {
    const compared = new Set<ts.Symbol>();
    for (const entry of this.#entries.keys()) {
      yield* this.#changesOfEntry(program, comparison, entry, compared);
    }
    for (const [symbol, type] of this.#types) {
      const probe = moduleOf(program, type.declaration.getSourceFile().fileName).exports!.get(ts.escapeLeadingUnderscores(probeName(type)));
      const { parameters } = probe!.valueDeclaration as ts.FunctionDeclaration;
      const types = parameters.map((parameter) => program.getTypeChecker().getTypeAtLocation(parameter));
      yield* comparison.ofType(type, types, [...(this.#directions.get(symbol) ?? (["input", "output"] as const))]);
    }
    yield* this.#errors(program);
  }

  /** Checks that each name is still exported, and compares the functions and constants. */
  *#changesOfEntry(program: ts.Program, comparison: Comparison, entry: string, compared: Set<ts.Symbol>): Generator<string> {
    const currentFile = this.#currentEntries.get(entry);
    if (currentFile === undefined) {
      yield `entry point ${entry}: removed`;
      return;
    }
    const checker = program.getTypeChecker();
    const [released, current] = [moduleOf(program, this.#entries.get(entry)!), moduleOf(program, currentFile)];
    const currentNames = new Set(checker.getExportsOfModule(current).map((symbol) => symbol.name));
    for (const alias of checker.getExportsOfModule(released).filter((symbol) => !symbol.name.includes("$"))) {
      const [was, is] = [valueIn(checker, released, alias.name), valueIn(checker, current, alias.name)];
      const symbol = resolveAlias(checker, alias);
      if (!currentNames.has(alias.name)) {
        yield `${alias.name}: removed from ${entry}`;
      } else if (!is && (was || this.#values.has(`${entry} ${alias.name}`))) {
        yield `${alias.name}: is only a type in ${entry}`;
      } else if (was && is && !compared.has(symbol)) {
        compared.add(symbol);
        yield* comparison.ofValue(alias.name, checker.getTypeOfSymbol(was), checker.getTypeOfSymbol(is));
      }
    }
  }

  /** Yields the errors in the released declarations, such as a changed type parameter. An unresolved type would be compatible with any. */
  *#errors(program: ts.Program): Generator<string> {
    for (const name of this.files.keys()) {
      const file = program.getSourceFile(name)!;
      for (const { code, start = 0, messageText } of [...program.getSyntacticDiagnostics(file), ...program.getSemanticDiagnostics(file)]) {
        const statement = file.statements.find((statement) => statement.end > start);
        const imported = statement && ts.isImportDeclaration(statement) ? (statement.moduleSpecifier as ts.StringLiteral).text : "";
        const isRemovedExport = isAbsolute(imported); // It has been reported already.
        if (!rewritingErrors.has(code) && !isRemovedExport) {
          const subject = statement && ts.getNameOfDeclaration(statement as ts.DeclarationStatement)?.getText().replace(/\$.*/, "");
          yield `${subject ?? name}: ${ts.flattenDiagnosticMessageText(messageText, "\n").split("\n")[0]}`;
        }
      }
    }
  }
}

function declaresType(node: ts.Node): node is ExportedType["declaration"] {
  return ts.isClassDeclaration(node) || ts.isInterfaceDeclaration(node) || ts.isTypeAliasDeclaration(node) || ts.isEnumDeclaration(node);
}

function valueIn(checker: ts.TypeChecker, module: ts.Symbol, name: string): ts.Symbol | undefined {
  return checker.getPropertyOfType(checker.getTypeOfSymbol(module), name);
}

function moduleOf(program: ts.Program, path: string): ts.Symbol {
  const file = program.getSourceFile(path);
  const module = file && program.getTypeChecker().getSymbolAtLocation(file);
  if (module === undefined) {
    throw new Error(`${path} is missing or exports nothing: run make build-ts`);
  }
  return module;
}
