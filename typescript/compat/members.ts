/** Compares what the types of two members do not show: their visibility, their kind, and whether programs may assign to them. */
import ts from "typescript";
import { methodMarker } from "./rewrite.js";

export function modifiersOf(declaration: ts.Declaration | undefined): ts.ModifierFlags {
  return declaration ? ts.getCombinedModifierFlags(declaration) : ts.ModifierFlags.None;
}

export function hasModifier(member: ts.Symbol, modifier: ts.ModifierFlags): boolean {
  return (modifiersOf(member.declarations?.[0]) & modifier) !== 0;
}

export function isPrivate(member: ts.Symbol): boolean {
  return hasModifier(member, ts.ModifierFlags.Private) || member.name.startsWith("#");
}

export function isOptional(member: ts.Symbol): boolean {
  return (member.flags & ts.SymbolFlags.Optional) !== 0;
}

/** Returns a name that is the same in every version, although the compiler numbers the keys that are symbols. */
export function keyOf(member: ts.Symbol): string {
  return member.name.replace(/^__@(.*)@\d+$/, "[$1]");
}

export function visibilityOf(modifiers: ts.ModifierFlags): "public" | "protected" | "private" {
  return modifiers & ts.ModifierFlags.Private ? "private" : modifiers & ts.ModifierFlags.Protected ? "protected" : "public";
}

export function isHidden(released: ts.ModifierFlags, current: ts.ModifierFlags): boolean {
  return visibilityOf(current) !== "public" && visibilityOf(current) !== visibilityOf(released);
}

function kindOf(member: ts.Symbol): "a method" | "an accessor" | "a property" {
  const declaration = member.declarations?.[0];
  const isProperty = declaration && (ts.isPropertyDeclaration(declaration) || ts.isPropertySignature(declaration));
  if (member.flags & ts.SymbolFlags.Method || (isProperty && declaration.type?.getText().startsWith(`${methodMarker}<`))) {
    return "a method";
  }
  return member.flags & ts.SymbolFlags.Accessor ? "an accessor" : "a property";
}

export function isWritable(member: ts.Symbol): boolean {
  const isGetter = member.flags & ts.SymbolFlags.GetAccessor && !(member.flags & ts.SymbolFlags.SetAccessor);
  return kindOf(member) !== "a method" && !isGetter && !hasModifier(member, ts.ModifierFlags.Readonly);
}

/** Describes an incompatible change of a member, if there is one. */
export function changeOfMember(released: ts.Symbol, current: ts.Symbol | undefined): string | undefined {
  if (current === undefined) {
    return "removed";
  }
  const [was, is] = [modifiersOf(released.declarations?.[0]), modifiersOf(current.declarations?.[0])];
  if (isHidden(was, is)) {
    return `was ${visibilityOf(was)}, is ${visibilityOf(is)}`;
  }
  // A subclass must override a member with one of the same kind.
  const isInClass = current.declarations?.some((declaration) => ts.isClassLike(declaration.parent));
  if (isInClass && kindOf(released) !== kindOf(current)) {
    return `was ${kindOf(released)}, is ${kindOf(current)}`;
  }
  if (isWritable(released) && !isWritable(current) && kindOf(current) !== "a method") {
    return "was writable, is read-only";
  }
  return is & ~was & ts.ModifierFlags.Abstract ? "is abstract" : undefined;
}
