// tracing.ts: middleware that records a span for each attempt.
import type { Middleware } from "@carillon-scheduler/client";
import { SpanKind, SpanStatusCode, trace } from "@opentelemetry/api";

export const tracing: Middleware = (next) => (execution, signal) =>
  trace.getTracer("worker").startActiveSpan(`run ${execution.queue}`, { kind: SpanKind.CONSUMER }, async (span) => {
    try {
      return await next(execution, signal);
    } catch (error) {
      span.setStatus({ code: SpanStatusCode.ERROR });
      throw error;
    } finally {
      span.end();
    }
  });
