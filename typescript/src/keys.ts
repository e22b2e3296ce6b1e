/**
 * The keys under which exported classes keep their private state, so that middleware and subclasses can use any name.
 *
 * They are registered symbols, because an isolated handler meets objects from another copy of the library. Unlike `#private` fields,
 * they also work through a Proxy or `Object.create`, and they let a test double implement the class.
 * Mark each member that uses one as internal, which leaves it out of the published declarations.
 */
export const deliveryKey = Symbol.for("carillon.delivery");
export const linesKey = Symbol.for("carillon.lines");
export const setupKey = Symbol.for("carillon.workerSetup");
export const openPlatformKey = Symbol.for("carillon.openPlatform");
export const serveHealthKey = Symbol.for("carillon.serveHealth");
export const decodeResultKey = Symbol.for("carillon.decodeResult");
export const awaitedKey = Symbol.for("carillon.awaited");
/** Holds the type of an error that stands for another, such as one that an isolated handler has thrown. */
export const errorTypeKey = Symbol.for("carillon.errorType");
