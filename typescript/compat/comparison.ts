import ts from "typescript";
import { changeOfMember, hasModifier, isHidden, isOptional, isPrivate, isWritable, keyOf, modifiersOf, visibilityOf } from "./members.js";
import type { ExportedType } from "./rewrite.js";
import { opposite, type Direction } from "./usage.js";

/** Bounds the descent into recursive types. */
const maxDepth = 6;

/** The released and the current version of something. `path` names it in a report. */
interface Pair<T = ts.Type> {
  path: string;
  released: T;
  current: T;
  directions: Direction[];
  depth: number;
}

/**
 * Compares released types with current ones, and returns a line for each incompatible change.
 * The compiler's assignability decides first. It overlooks removed options and parameters, and modifiers, so the shapes are compared too.
 */
export class Comparison {
  readonly #checker: ts.TypeChecker;

  constructor(checker: ts.TypeChecker) {
    this.#checker = checker;
  }

  ofValue(path: string, released: ts.Type, current: ts.Type): string[] {
    const pair: Pair = { path, released, current, directions: ["output"], depth: 0 };
    return released.getCallSignatures().length > 0 ? this.#types(pair) : this.#byMembers(pair);
  }

  /** `types` are those of the parameters of the type's probe. */
  ofType({ name, declaration }: ExportedType, types: ts.Type[], directions: Direction[]): string[] {
    const [released, current, releasedValue, currentValue] = types as [ts.Type, ts.Type, ts.Type, ts.Type];
    const pair: Pair = { path: name, released, current, directions, depth: 0 };
    const values: Pair = { ...pair, released: releasedValue, current: currentValue };
    if (current.flags & ts.TypeFlags.Any && !(released.flags & ts.TypeFlags.Any)) {
      return []; // It is unresolved, which is reported as a removed export or as an error in the probe.
    }
    if (ts.isEnumDeclaration(declaration)) {
      return this.#members(values, (member) => this.#enumValue(member));
    }
    if (ts.isClassDeclaration(declaration)) {
      return this.#classes(pair, values);
    }
    if (ts.isInterfaceDeclaration(declaration)) {
      return this.#byMembers(pair);
    }
    // The compiler cannot always relate two copies of a conditional type.
    const isConditional = released.flags & ts.TypeFlags.Conditional;
    return isConditional && this.#source(released.aliasSymbol) === this.#source(current.aliasSymbol) ? [] : this.#types(pair);
  }

  /** Returns the text of a type alias, and of the unexported aliases that it uses. */
  #source(alias: ts.Symbol | undefined, seen = new Set<ts.Symbol>()): string {
    const declaration = alias?.declarations?.find(ts.isTypeAliasDeclaration);
    if (!alias || !declaration || seen.has(alias)) {
      return "";
    }
    seen.add(alias);
    let text = ts.createPrinter({ removeComments: true }).printNode(ts.EmitHint.Unspecified, declaration.type, declaration.getSourceFile());
    const visit = (node: ts.Node): void => {
      const used = ts.isTypeReferenceNode(node) ? this.#checker.getSymbolAtLocation(node.typeName) : undefined;
      if (used && !hasModifier(used, ts.ModifierFlags.Export)) {
        text += this.#source(used, seen);
      }
      ts.forEachChild(node, visit);
    };
    visit(declaration.type);
    return text;
  }

  /** Is like #types, but names the member that has changed if it can. */
  #byMembers(pair: Pair): string[] {
    const changes = pair.released.isUnion() ? [] : this.#members(pair, (member) => this.#types(member));
    return changes.length > 0 ? changes : this.#types(pair);
  }

  #enumValue({ path, released, current }: Pair): string[] {
    const [was, is] = [released, current].map((type) => (type.isLiteral() ? JSON.stringify(type.value) : "computed"));
    return was === is ? [] : [`${path}: was ${was}, is ${is}`];
  }

  #classes(instances: Pair, constructors: Pair): string[] {
    const { path, released, current } = instances;
    const compare = (member: Pair, symbol: ts.Symbol) =>
      symbol.name === "prototype" ? [] : this.#types({ ...member, directions: isWritable(symbol) ? ["input", "output"] : ["output"] });
    const changes = [...this.#members(instances, compare), ...this.#members(constructors, compare), ...this.#constructors(constructors)];
    const ancestors = this.#ancestors(current);
    for (const base of this.#ancestors(released).filter((base) => !ancestors.includes(base))) {
      changes.push(`${path}: no longer extends ${base.name}`);
    }
    if (hasModifier(current.symbol, ts.ModifierFlags.Abstract) && !hasModifier(released.symbol, ts.ModifierFlags.Abstract)) {
      changes.push(`${path}: is abstract`);
    }
    if (current.getProperties().some(isPrivate) && !released.getProperties().some(isPrivate)) {
      changes.push(`${path}: has a private member, so other classes and objects can no longer implement it`);
    }
    return changes;
  }

  #ancestors(type: ts.Type): ts.Symbol[] {
    const declared = type.getSymbol() && this.#checker.getDeclaredTypeOfSymbol(type.symbol);
    const bases = declared?.isClassOrInterface() ? this.#checker.getBaseTypes(declared) : [];
    return bases.flatMap((base) => (base.getSymbol() ? [base.symbol, ...this.#ancestors(base)] : []));
  }

  #constructors(pair: Pair): string[] {
    const path = `${pair.path} constructor`;
    const callable = pair.released.getConstructSignatures().filter((one) => visibilityOf(modifiersOf(one.declaration)) !== "private");
    return callable.flatMap((released) =>
      fewest(path, pair.current.getConstructSignatures(), (current) => {
        const [was, is] = [modifiersOf(released.declaration), modifiersOf(current.declaration)];
        if (isHidden(was, is)) {
          return [`${path}: was ${visibilityOf(was)}, is ${visibilityOf(is)}`];
        }
        return this.#parameters({ ...pair, path, released, current }, (parameter) => this.#types(parameter));
      }),
    );
  }

  #types(pair: Pair): string[] {
    const { path, released, current, directions } = pair;
    const isAssignable = (direction: Direction) =>
      direction === "input" ? this.#checker.isTypeAssignableTo(released, current) : this.#checker.isTypeAssignableTo(current, released);
    return directions.every(isAssignable) ? this.#shapes(pair) : [`${path}: was ${this.#text(released)}, is ${this.#text(current)}`];
  }

  #text(type: ts.Type): string {
    return this.#checker.typeToString(type, undefined, ts.TypeFormatFlags.InTypeAlias).replaceAll("$released", "");
  }

  /** Compares each object type of a union with the current alternative that it resembles most. */
  #shapes(pair: Pair): string[] {
    if (pair.released === pair.current || pair.depth > maxDepth) {
      return [];
    }
    const objectsOf = (type: ts.Type) =>
      (type.isUnion() ? type.types : [type]).filter((part) => part.flags & (ts.TypeFlags.Object | ts.TypeFlags.Intersection));
    const alternatives = objectsOf(pair.current);
    const changed = objectsOf(pair.released).filter((released) => !alternatives.includes(released));
    const isOutputUnion = objectsOf(pair.released).length > 1 && !pair.directions.includes("input");
    return changed.flatMap((released) => {
      // An output may lose one of its alternatives.
      const candidates = alternatives.filter((current) => !isOutputUnion || this.#checker.isTypeAssignableTo(current, released));
      const compare = (current: ts.Type) => this.#objects({ ...pair, released, current, depth: pair.depth + 1 });
      return candidates.length > 0 ? fewest(pair.path, candidates, compare) : [];
    });
  }

  #objects(pair: Pair): string[] {
    const { released, current } = pair;
    if (isReference(released) && isReference(current) && (released.target === current.target || this.#checker.isArrayLikeType(released))) {
      const currentArguments = this.#checker.getTypeArguments(current);
      return this.#checker.getTypeArguments(released).flatMap((argument, i) => {
        return this.#shapes({ ...pair, released: argument, current: currentArguments[i] ?? argument });
      });
    }
    const signatures = released.getCallSignatures().flatMap((signature) =>
      fewest(pair.path, current.getCallSignatures(), (candidate) => this.#signatures({ ...pair, released: signature, current: candidate })),
    );
    return [...signatures, ...this.#members(pair, (member) => this.#shapes(member))];
  }

  #members(pair: Pair, compare: (member: Pair, released: ts.Symbol) => string[]): string[] {
    const byKey = (type: ts.Type) => new Map(type.getProperties().map((member) => [keyOf(member), member]));
    const [released, current] = [byKey(pair.released), byKey(pair.current)];
    const changes: string[] = [];
    for (const [key, was] of released) {
      const [path, is] = [`${pair.path}.${key}`, current.get(key)];
      if (isPrivate(was) || was === is) {
        continue;
      }
      const change = changeOfMember(was, is);
      const types = is && { released: this.#checker.getTypeOfSymbol(was), current: this.#checker.getTypeOfSymbol(is) };
      changes.push(...(change || !types ? [`${path}: ${change}`] : compare({ ...pair, ...types, path }, was)));
    }
    for (const [key, is] of current) {
      const isMandatory = hasModifier(is, ts.ModifierFlags.Abstract) || (pair.directions.includes("input") && !isOptional(is));
      if (isMandatory && !released.has(key)) {
        changes.push(`${pair.path}.${key}: is new and required`);
      }
    }
    return changes;
  }

  #signatures(pair: Pair<ts.Signature>): string[] {
    const { path, released, current } = pair;
    const changes = this.#parameters(pair, (parameter) => this.#shapes(parameter));
    const [was, is] = [released.typeParameters ?? [], current.typeParameters ?? []];
    const required = (parameters: readonly ts.TypeParameter[]) => parameters.filter((parameter) => !parameter.getDefault()).length;
    // A call may pass type arguments, and must then pass all that are required.
    if (pair.directions.includes("output") && was.length > 0 && (is.length < was.length || required(is) > Math.max(1, required(was)))) {
      changes.push(`${path}: its type parameters have changed`);
    }
    const results = { released: released.getReturnType(), current: current.getReturnType() };
    return [...changes, ...this.#shapes({ ...pair, ...results, path: `${path}()` })];
  }

  #parameters(pair: Pair<ts.Signature>, compare: (parameter: Pair) => string[]): string[] {
    const isCalledByPrograms = pair.directions.includes("output");
    const directions = pair.directions.map(opposite);
    const { parameters } = pair.current;
    const changes = pair.released.parameters.flatMap((was, i) => {
      const path = `${pair.path}(${was.name})`;
      const hasRest = isRest(parameters.at(-1));
      if (isCalledByPrograms && !hasRest && (i >= parameters.length || isRest(was))) {
        return [`${path}: removed`];
      }
      const types = { released: pair.released.getTypeParameterAtPosition(i), current: pair.current.getTypeParameterAtPosition(i) };
      const hasBecomeRequired = isCalledByPrograms && isRequired(parameters[i]) && !isRequired(was);
      return hasBecomeRequired ? [`${path}: was optional, is required`] : compare({ ...pair, ...types, path, directions });
    });
    const added = parameters.slice(pair.released.parameters.length).filter((is) => isCalledByPrograms && isRequired(is));
    return [...changes, ...added.map((is) => `${pair.path}(${is.name}): is new and required`)];
  }
}

function isRequired(parameter: ts.Symbol | undefined): boolean {
  const declaration = parameter?.valueDeclaration;
  return declaration !== undefined && ts.isParameter(declaration) && !declaration.questionToken && !declaration.dotDotDotToken;
}

function isRest(parameter: ts.Symbol | undefined): boolean {
  const declaration = parameter?.valueDeclaration;
  return declaration !== undefined && ts.isParameter(declaration) && declaration.dotDotDotToken !== undefined;
}

function isReference(type: ts.Type): type is ts.TypeReference {
  return (type.flags & ts.TypeFlags.Object) !== 0 && ((type as ts.ObjectType).objectFlags & ts.ObjectFlags.Reference) !== 0;
}

/** Returns the changes of the candidate, such as an overload, that has the fewest. */
function fewest<T>(path: string, candidates: readonly T[], changesOf: (candidate: T) => string[]): string[] {
  return candidates.map(changesOf).sort((a, b) => a.length - b.length)[0] ?? [`${path}: cannot be called any more`];
}
