// The handlers of trace.test.ts, which record a span with the name that is their argument.
import { Kind, route } from "@carillon-scheduler/client";
import { trace } from "@opentelemetry/api";

if (process.env.COLLECTOR) {
  await import("./trace-setup.js");
}

export const record = new Kind<string>("record");
export const parent = new Kind<string>("parent");

export default route(
  record.handle(async (name) => {
    await Promise.resolve();
    trace.getActiveSpan()?.setAttribute("ignored", true);
    trace.getTracer("test").startSpan(name).end();
  }),
  parent.handle(async (name, execution) => {
    const child = await execution.start("child", record, name, { queue: execution.queue });
    await child.result();
  }),
);
