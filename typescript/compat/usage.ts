/** Finds out whether programs pass a type to the library or receive it, which decides whether it may widen or narrow. */
import ts from "typescript";

/** An input is made by programs, so it may only widen. An output is made by the library, so it may only narrow. */
export type Direction = "input" | "output";

export const opposite = (direction: Direction): Direction => (direction === "input" ? "output" : "input");

/** Programs only pass on the values of these types that the library has made, so the types may gain required members. */
const madeByLibrary = new Set(["Child", "ChildOutcome"]);

export function resolveAlias(checker: ts.TypeChecker, symbol: ts.Symbol): ts.Symbol {
  return symbol.flags & ts.SymbolFlags.Alias ? checker.getAliasedSymbol(symbol) : symbol;
}

/** Returns the directions in which the exported functions, constants and classes use each type. */
export function directionsOf(checker: ts.TypeChecker, exported: ts.Symbol[]): Map<ts.Symbol, Set<Direction>> {
  const found = new Map<ts.Symbol, Set<Direction>>();

  function use(symbol: ts.Symbol, wanted: Direction): void {
    const direction = symbol.flags & ts.SymbolFlags.Class || madeByLibrary.has(symbol.name) ? "output" : wanted;
    const directions = found.get(symbol) ?? new Set();
    if (!directions.has(direction) && !(symbol.flags & ts.SymbolFlags.TypeParameter)) {
      found.set(symbol, directions.add(direction));
      symbol.declarations?.forEach((declaration) => visit(declaration, direction));
    }
  }

  function visit(node: ts.Node, direction: Direction): void {
    const name = ts.isTypeReferenceNode(node) ? node.typeName : ts.isExpressionWithTypeArguments(node) ? node.expression : undefined;
    const symbol = name && checker.getSymbolAtLocation(name);
    if (symbol) {
      use(resolveAlias(checker, symbol), direction);
    }
    ts.forEachChild(node, (child) => {
      const isArgument = ts.isFunctionLike(node) && (ts.isParameter(child) || ts.isTypeParameterDeclaration(child));
      const isPattern = ts.isConditionalTypeNode(node) && child === node.extendsType;
      if (!isPattern) {
        visit(child, isArgument ? opposite(direction) : direction);
      }
    });
  }

  exported.filter((symbol) => symbol.flags & ts.SymbolFlags.Value).forEach((symbol) => use(symbol, "output"));
  return found;
}
