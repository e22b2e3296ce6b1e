// Handlers with durable steps, which run both in the worker and isolated.
import { setTimeout } from "node:timers/promises";
import { Kind, route } from "@carillon-scheduler/client";

export const echo = new Kind<string, string>("echo");
export const branches = new Kind<void, unknown>("branches");
export const oversized = new Kind("oversized");
export const careless = new Kind("careless");
export const chatty = new Kind("chatty");
export const unshippable = new Kind("unshippable");
export const unattended = new Kind<void, string>("unattended");
export const busy = new Kind("busy");
export const tidy = new Kind("tidy");

export default route(
  echo.handle((text) => text),
  branches.handle(async (_, e) => {
    const attempt = await e.run("attempt", () => e.attempt);
    const child = await e.start("child", echo, "hello", { queue: e.queue });
    return [attempt, ...(await Promise.all([child.result(), e.wait("go")]))];
  }),
  oversized.handle((_, e) => e.run("big", () => "x".repeat(256 << 10)).then(() => {}, () => {})),
  careless.handle(async (_, e) => {
    const branch = async (name: string) => void (await e.sleep(name, 1000));
    const [first, second] = [branch("first"), branch("second")];
    await first;
    await second;
    void Promise.reject(new Error("nobody catches this"));
  }),
  chatty.handle(async (_, e) => {
    e.log.info("begun");
    for (let i = 0; i < 3; i++) {
      await e.sleep(`day ${i}`, 86_400_000);
      e.log.info(`day ${i}`);
    }
  }),
  unshippable.handle((_, e) => e.run("ship", () => Promise.reject(new Error(`attempt ${e.attempt}`)), { maxAttempts: 1 })),
  unattended.handle(async (_, e) => {
    const failing = e.run("ship", () => Promise.reject(new Error("down")), { maxAttempts: 1 });
    const branch = failing.catch(() => Promise.reject(new Error("replaced")));
    await failing.catch(() => e.run("other", () => 1));
    return branch.catch((error: Error) => error.message);
  }),
  busy.handle(async (_, e, signal) => {
    const interruptible = () => setTimeout(86_400_000, undefined, { signal });
    const branch = (async () => await e.run("long", interruptible))();
    await e.run("started", () => 1);
    await interruptible().catch(() => setTimeout(50));
    await branch;
  }),
  tidy.handle((_, e) => e.wait("never").then(() => {}).finally(() => e.run("unlock", () => 1))),
);
