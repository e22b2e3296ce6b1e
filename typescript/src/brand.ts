/**
 * Makes `instanceof` recognize these classes' instances from other copies of this library. An isolated handler always meets two copies,
 * and so may a program that both imports and requires the package.
 */
export function brand(types: Record<string, { prototype: object }>): void {
  for (const [name, type] of Object.entries(types)) {
    const mark = Symbol.for(`carillon.${name}`);
    Object.defineProperty(type, "name", { value: name }); // A bundler may rename the class.
    Object.defineProperty(type.prototype, mark, { value: true });
    Object.defineProperty(type, Symbol.hasInstance, {
      value(this: unknown, value: unknown) {
        // Subclasses inherit this method. That of Error also recognizes the copies of durable steps' errors.
        return this === type ? mark in Object(value) : Error[Symbol.hasInstance].call(this, value);
      },
    });
  }
}
