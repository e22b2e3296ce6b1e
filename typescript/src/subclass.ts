/**
 * Removes the fields of a new object that would hide a method or accessor of its subclass. The subclass may have been written before
 * the library had a field of that name.
 */
export function revealSubclassMembers(instance: object): void {
  const inherited = Object.getPrototypeOf(instance) as object;
  for (const name of Object.keys(instance)) {
    if (name in inherited) {
      Reflect.deleteProperty(instance, name);
    }
  }
}
