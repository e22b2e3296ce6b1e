/**
 * Passes what a thread writes to the worker at once. Node.js sends one chunk and then waits for the thread's event loop, so the last
 * lines of a handler that blocks would appear late, or never if it is killed.
 */
export function forwardOutput(forward: (stream: "stdout" | "stderr", chunk: Uint8Array) => void): void {
  for (const name of ["stdout", "stderr"] as const) {
    const stream = process[name];
    if (stream.constructor.name !== "WritableWorkerStdio") {
      continue; // Other runtimes write directly.
    }
    // The stream has no _write of its own, so every write arrives here.
    stream._writev = (chunks: { chunk: string | Uint8Array; encoding: BufferEncoding }[], done) => {
      for (const { chunk, encoding } of chunks) {
        // Cloning a Buffer would copy the whole pool that it is a part of.
        forward(name, new Uint8Array(typeof chunk === "string" ? Buffer.from(chunk, encoding) : chunk));
      }
      done();
    };
  }
}
