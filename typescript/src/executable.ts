/** Reports whether `process.execPath` is the application itself, which would ignore `--eval` and start another worker. */
export function isSingleExecutable(): boolean {
  const { Bun, Deno } = globalThis as { Bun?: { main: string }; Deno?: { build: { standalone?: boolean } } };
  if (Bun || Deno) {
    return Deno?.build.standalone ?? /^(\/\$bunfs|B:.~BUN)/.test(Bun?.main ?? "");
  }
  return process.getBuiltinModule("node:sea").isSea();
}
