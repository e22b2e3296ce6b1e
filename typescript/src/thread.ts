/** Starts the library's own threads, for Node.js. */
import { Worker, type MessagePort } from "node:worker_threads";
import { threadBootstrap } from "./bootstrap.js";

/** Matches the flags that change how connections are made. The application's loaders and preloaded modules stay out of these threads. */
const networkFlag = /^--(tls-m(in|ax)-|(no-)?use-system-ca$|no-network-family|network-family.*=)/;

/** Runs an embedded program, which finds `data` in its `workerData`. */
export function startThread(program: string, data: object, transferList: MessagePort[] = []): Worker {
  const given = [...(process.env.NODE_OPTIONS?.split(" ") ?? []), ...process.execArgv];
  const env = { ...process.env, NODE_OPTIONS: "" };
  let execArgv = given.map((flag) => flag.replaceAll("_", "-")).filter((flag) => networkFlag.test(flag));
  for (;;) {
    try {
      return new Worker(threadBootstrap, { eval: true, workerData: { program, ...data }, transferList, execArgv, env });
    } catch (error) {
      // A thread is refused the flags that apply to the whole process, and so to it too. Which they are depends on the version.
      const { code, message } = error as NodeJS.ErrnoException;
      const accepted = execArgv.filter((flag) => !message.includes(flag));
      if (code !== "ERR_WORKER_INVALID_EXEC_ARGV" || accepted.length === execArgv.length) {
        throw error;
      }
      execArgv = accepted;
    }
  }
}
