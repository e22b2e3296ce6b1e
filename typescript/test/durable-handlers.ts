// Handlers with durable steps, which run both in the worker and isolated.
import { Kind, route } from "@carillon-scheduler/client";

export const echo = new Kind<string, string>("echo");
export const branches = new Kind<void, unknown>("branches");
export const oversized = new Kind("oversized");
export const careless = new Kind("careless");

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
);
