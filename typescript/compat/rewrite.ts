/** Prepares a released declaration file for its comparison with the current version. */
import ts from "typescript";

/** A class, interface, type alias or enum that a release exports. */
export interface ExportedType {
  declaration: ts.ClassDeclaration | ts.InterfaceDeclaration | ts.TypeAliasDeclaration | ts.EnumDeclaration;
  /** The name under which an entry point exports it, and the current version of that entry point. */
  name: string;
  currentModule: string;
}

interface Edit {
  start: number;
  end: number;
  text: string;
}

/** Marks a property that was a method in the release. */
export const methodMarker = "ReleasedMethod";

/** Names the function whose parameters are the released and the current version of a type, with the same type arguments. */
export const probeName = (type: ExportedType) => `${type.declaration.name!.text}$probe`;

/**
 * Renames each exported type, and imports its current version under the old name. A released signature then refers to the current
 * types, as a program does, and a change to a type is reported once.
 */
export function rewrite(file: ts.SourceFile, types: ExportedType[]): string {
  const edits = methodEdits(file);
  const additions = [`type ${methodMarker}<Signatures> = Signatures;`, "export {};"];
  for (const type of types) {
    const { text: local, end } = type.declaration.name!;
    edits.push({ start: end, end, text: "$released" });
    additions.push(`import { ${type.name} as ${local} } from ${JSON.stringify(type.currentModule)};`, probe(type));
    if (ts.getCombinedModifierFlags(type.declaration) & ts.ModifierFlags.Export) {
      additions.push(`export { ${local} };`);
    }
  }
  edits.sort((a, b) => b.start - a.start);
  const edited = edits.reduce((text, edit) => text.slice(0, edit.start) + edit.text + text.slice(edit.end), file.text);
  return [edited, ...additions].join("\n");
}

/** Its parameters are both instance types, both constructors or enum objects, and the current type with the fewest type arguments. */
function probe(type: ExportedType): string {
  const { declaration } = type;
  const name = declaration.name!.text;
  const parameters = ts.isEnumDeclaration(declaration) ? [] : [...(declaration.typeParameters ?? [])];
  const angled = (items: string[]) => (items.length > 0 ? `<${items.join(", ")}>` : "");
  const all = angled(parameters.map((parameter) => parameter.name.text));
  const required = angled(parameters.filter((parameter) => !parameter.default).map((parameter) => parameter.name.text));
  const instances = [`${name}$released${all}`, `${name}${all}`];
  const isValue = ts.isClassDeclaration(declaration) || ts.isEnumDeclaration(declaration);
  const types = [...instances, ...(isValue ? instances.map((instance) => `typeof ${instance}`) : []), `${name}${required}`];
  const declared = angled(parameters.map((parameter) => parameter.getText().replace(/^(in |out )+/, "")));
  return `export declare function ${probeName(type)}${declared}(${types.map((text, i) => `p${i}: ${text}`).join(", ")}): void;`;
}

/** Turns methods into properties with call signatures, because the compiler lets the parameters of a method narrow. */
function methodEdits(node: ts.Node): Edit[] {
  if (ts.isConditionalTypeNode(node)) {
    return []; // Two conditional types are related only if their conditions are identical.
  }
  const edits: Edit[] = [];
  const overloads = new Map<string, (ts.MethodDeclaration | ts.MethodSignature)[]>();
  ts.forEachChild(node, (child) => {
    if (ts.isMethodDeclaration(child) || ts.isMethodSignature(child)) {
      const head = child.getSourceFile().text.slice(child.getStart(), (child.questionToken ?? child.name).end);
      overloads.set(head, [...(overloads.get(head) ?? []), child]);
    } else {
      edits.push(...methodEdits(child));
    }
  });
  for (const [head, methods] of overloads) {
    const property = `${head}: ${methodMarker}<{ ${methods.map((method) => method.getText().slice(head.length)).join(" ")} }>;`;
    edits.push(...methods.map((method, i) => ({ start: method.getStart(), end: method.end, text: i === 0 ? property : "" })));
  }
  return edits;
}
