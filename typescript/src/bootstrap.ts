/** Starts the programs that scripts/build.js embeds, for Node.js. */

/** The `import()` of an embedded program, which has no module of its own. */
export type Load = (specifier: string) => Promise<unknown>;

/**
 * The source of a function that runs a program. It works both as a script and as a module, since `--input-type` is inherited. It avoids
 * `new Function`, which `--disallow-code-generation-from-strings` forbids.
 */
export const runProgram = `(program) => Promise.all([import("node:module"), import("node:vm")]).then(([{ createRequire }, vm]) =>
  vm.compileFunction(program, ["require", "load"])(createRequire(process.execPath), (specifier) => import(specifier)))`;

/** The source of a thread whose `workerData` has a `program`. */
export const threadBootstrap = `import("node:worker_threads").then(({ workerData }) => (${runProgram})(workerData.program))`;
