import { spawn } from "node:child_process";
import { once } from "node:events";

/** Runs an example as a user would, in a process of its own, and collects its output. */
export function runExample(name: string, env: NodeJS.ProcessEnv) {
  const child = spawn(process.execPath, [`dist/examples/${name}.js`], { env: { ...process.env, ...env }, stdio: ["ignore", "pipe", "inherit"] });
  const run = { child, output: "", ended: once(child, "close") };
  child.stdout.on("data", (chunk: Buffer) => (run.output += chunk.toString()));
  return run;
}
