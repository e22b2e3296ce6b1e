/** Starts the programs that scripts/build.js embeds, for Node.js. */

/** The `import()` of an embedded program, which has no module of its own. */
export type Load = (specifier: string) => Promise<unknown>;

/** The source of a function that runs a program. It works both as a script and as a module, since `--input-type` is inherited. */
export const runProgram = `(program) => import("node:module").then(({ createRequire }) =>
  new Function("require", "load", program)(createRequire(process.execPath), (specifier) => import(specifier)))`;

/** The source of a thread whose `workerData` has a `program`. */
export const threadBootstrap = `import("node:worker_threads").then(({ workerData }) => (${runProgram})(workerData.program))`;
