/**
 * Describes what a step's function has thrown as JSON, and builds a copy from that description. The handler gets the copy in the first run
 * too, so it cannot act on anything that a replay would lack.
 */
import { errorTypeKey } from "../keys.js";
import { typeOf } from "../origin.js";

const maxDepth = 3;
const maxMembers = 10;
const maxValueChars = 4096;
const maxChars = 64 << 10;

export interface Description {
  /** The names of an error's classes, its own first. Without them, `value` is what was thrown. */
  types?: string[];
  /** Those among them that are this library's. */
  brands?: string[];
  value?: unknown;
  properties?: Record<string, unknown>;
  cause?: Description;
  errors?: Description[];
}

/** If the whole description is too large, it leaves out the causes, and then the properties. */
export function describe(error: unknown): Description {
  try {
    const fitting = [maxDepth, 0].map((depth) => JSON.stringify(describeTo(error, depth))).find(({ length }) => length <= maxChars);
    const { name, message } = error as Error;
    return fitting ? (JSON.parse(fitting) as Description) : { ...classesOf(error as Error), properties: { name, message: keep(message) } };
  } catch {
    return error === null || error === undefined ? { value: error } : { types: ["Error"], properties: { message: "an unreadable error" } };
  }
}

function describeTo(error: unknown, depth: number): Description {
  if (!(error instanceof Error)) {
    return { value: typeof error === "object" && error !== null && !isJson(error) ? propertiesOf(error, keep) : keep(error) };
  }
  const { cause, errors } = error as Partial<AggregateError>;
  const members = error instanceof AggregateError ? (errors as unknown[]).slice(0, depth > 0 ? maxMembers : 0) : undefined;
  return {
    ...classesOf(error),
    properties: { ...propertiesOf(error, keep), stack: undefined, cause: undefined },
    cause: cause === undefined || depth === 0 ? undefined : describeTo(cause, depth - 1),
    errors: members?.map((member) => describeTo(member, depth - 1)),
  };
}

function prototypesOf(value: object): object[] {
  const prototype = Object.getPrototypeOf(value) as object | null;
  return prototype === null || prototype === Object.prototype ? [] : [prototype, ...prototypesOf(prototype)];
}

/** Returns the names of a prototype's class and of its base classes. */
export function lineageOf(prototype: object): string[] {
  return [prototype, ...prototypesOf(prototype)].map(({ constructor }) => constructor.name);
}

function classesOf(error: Error): Description {
  const types = lineageOf(Object.getPrototypeOf(error) as object);
  return { types, brands: types.filter((type) => Symbol.for(`carillon.${type}`) in error) };
}

/** Includes inherited properties and getters. */
function propertiesOf(value: object, convert: (property: unknown) => unknown): Record<string, unknown> {
  const read = (name: string) => {
    try {
      return convert(Reflect.get(value, name));
    } catch {
      return undefined;
    }
  };
  const names = new Set([value, ...prototypesOf(value)].flatMap((owner) => Object.getOwnPropertyNames(owner)));
  return Object.fromEntries([...names].map((name) => [name, read(name)] as const).filter(([, property]) => property !== undefined));
}

/** Of an object that JSON does not preserve, such as a response, it keeps only the numbers, because its text may have credentials. */
function keep(value: unknown): unknown {
  if (typeof value === "string") {
    return value.slice(0, maxValueChars);
  }
  if (isJson(value) && JSON.stringify(value).length <= maxValueChars) {
    return value;
  }
  const isObject = typeof value === "object" && value !== null && !Array.isArray(value) && !ArrayBuffer.isView(value);
  const numbers = isObject ? propertiesOf(value, (one) => (Number.isFinite(one) || typeof one === "boolean" ? one : undefined)) : {};
  return Object.keys(numbers).length > 0 ? numbers : undefined;
}

function isJson(value: unknown, depth = 0): boolean {
  if (typeof value !== "object" || value === null) {
    return value === null || typeof value === "string" || typeof value === "boolean" || Number.isFinite(value);
  }
  const isPlain = Array.isArray(value) || prototypesOf(value).length === 0;
  return isPlain && depth < 8 && Object.values(value).every((item) => item === undefined || isJson(item, depth + 1));
}

type Class = { name: string; prototype: object };

/** For each copy, reports whether it is an instance of a class. */
const classTests = new WeakMap<object, (type: Class) => boolean>();
let isInstalled = false;

/**
 * JavaScript cannot look up a class by its name, so a copy learns of its class when the handler tests it with `instanceof`. Subclasses of
 * Error inherit this method, which changes nothing for other values.
 */
function recognizeCopies(): void {
  const ordinary = Error[Symbol.hasInstance];
  function hasInstance(this: Class, value: object): boolean {
    if (ordinary.call(this, value)) {
      return true;
    }
    const isInstance = classTests.get(value)?.(this) ?? false;
    if (isInstance && prototypesOf(this.prototype).includes(Object.getPrototypeOf(value) as object)) {
      Object.setPrototypeOf(value, this.prototype);
    }
    return isInstance;
  }
  isInstalled = true;
  Reflect.defineProperty(Error, Symbol.hasInstance, { value: hasInstance, configurable: true, writable: true });
}

/** Makes `instanceof` ask `test` about an error. */
export function answerInstanceof(error: object, test: (type: Class) => boolean): void {
  if (!isInstalled) {
    recognizeCopies();
  }
  classTests.set(error, test);
}

/** The original only provides the stack traces. */
export function build({ types, brands = [], value, properties = {}, cause, errors }: Description, original?: unknown): unknown {
  if (types === undefined) {
    return structuredClone(value);
  }
  const source = (original ?? {}) as Partial<AggregateError>;
  const members = errors?.map((member, i) => build(member, (source.errors as unknown[] | undefined)?.[i]));
  const copy = types[0] === "DOMException" ? new DOMException() : members ? new AggregateError(members) : new Error();
  const define = (key: PropertyKey, property: unknown, enumerable = false) =>
    Object.defineProperty(copy, key, { value: property, enumerable, configurable: true, writable: true });
  for (const [name, property] of Object.entries(structuredClone(properties)).filter(([name]) => name !== "errors" || !members)) {
    define(name, property, name !== "name" && name !== "message");
  }
  brands.forEach((brand) => define(Symbol.for(`carillon.${brand}`), true));
  define(errorTypeKey, copy.name === "Error" ? types[0] : typeOf(copy));
  define("stack", typeof source.stack === "string" ? source.stack : `${copy.name}: ${copy.message}`);
  if (cause) {
    define("cause", build(cause, source.cause));
  }
  answerInstanceof(copy, ({ prototype }) => {
    const lineage = lineageOf(prototype);
    return types.some((_, first) => lineage.every((name, i) => types[first + i] === name));
  });
  return copy;
}
