/**
 * Carries an OpenTelemetry trace from the creator of a job to its handler, in the W3C headers `traceparent` and `tracestate`.
 *
 * It imports nothing of OpenTelemetry. Every copy of version 1 of its API finds the application's setup under one registered symbol,
 * and so does this module.
 */
import type { MessageInitShape } from "@bufbuild/protobuf";
import type { JobSpecSchema } from "./gen/carillon/v1/job_pb.js";

const apiKey = Symbol.for("opentelemetry.js.api.1");
const spanKey = Symbol.for("OpenTelemetry Context Key SPAN");

/** The server's limits on a job's headers. */
const maxHeaders = 64;
const maxHeadersBytes = 16 << 10;
const maxValueBytes = 4 << 10;

/** Matches a valid header. Later versions than 00 may have more fields. */
const traceparentPattern = /^(?!ff|00.{54})[0-9a-f]{2}-(?!0{32})([0-9a-f]{32})-(?!0{16})([0-9a-f]{16})-([0-9a-f]{2})(?:-.*)?$/;

export type TraceHeaders = { traceparent?: string; tracestate?: string };

interface Context {
  getValue(key: symbol): unknown;
  setValue(key: symbol, value: unknown): Context;
}

interface SpanContext {
  traceId: string;
  spanId: string;
  traceFlags: number;
  isRemote?: boolean;
  traceState?: { serialize(): string };
}

interface Api {
  context?: { active(): Context; with<T>(context: Context, fn: () => T): T };
  trace?: Provider & { getDelegate?(): Provider };
}

interface Provider {
  forceFlush?(): Promise<unknown>;
}

const findApi = () => (globalThis as { [apiKey]?: Api })[apiKey];

/** Returns the headers of the active span, if there is one. */
export function currentTrace(): TraceHeaders | undefined {
  const span = findApi()?.context?.active().getValue(spanKey) as { spanContext(): SpanContext } | undefined;
  if (!span) {
    return undefined;
  }
  const { traceId, spanId, traceFlags, traceState } = span.spanContext();
  const traceparent = `00-${traceId}-${spanId}-${(traceFlags & 0xff).toString(16).padStart(2, "0")}`;
  const tracestate = traceState?.serialize();
  return traceparentPattern.test(traceparent) ? { traceparent, ...(tracestate && { tracestate }) } : undefined;
}

/**
 * Returns a one-shot job with a trace added to its headers, unless it has one. A recurring job is left alone, because years of
 * executions would otherwise belong to one trace. The server accepts a repeated create with another trace.
 */
export function withTrace<Job extends MessageInitShape<typeof JobSpecSchema>>(job: Job, trace: TraceHeaders | undefined): Job {
  if (trace === undefined || job.headers?.traceparent !== undefined) {
    return job;
  }
  const when = job.schedule?.when?.case;
  if (when !== undefined && when !== "at" && when !== "delay") {
    return job;
  }
  const headers = [{ ...job.headers, ...trace }, { ...job.headers, traceparent: trace.traceparent! }].find(isWithinLimits);
  return headers ? { ...job, headers } : job;
}

/** A trace must not make the server refuse a job. */
function isWithinLimits(headers: Record<string, string>): boolean {
  const entries = Object.entries(headers);
  const bytes = new TextEncoder().encode(entries.flat().join("")).length;
  return entries.length <= maxHeaders && bytes <= maxHeadersBytes && (headers.tracestate?.length ?? 0) <= maxValueBytes;
}

/** Calls a function with the span that the headers name as the active one. */
export function continueTrace<T>({ traceparent, tracestate }: TraceHeaders = {}, fn: () => T): T {
  const manager = traceparent === undefined ? undefined : findApi()?.context;
  const [, traceId, spanId, flags] = (manager && traceparentPattern.exec(traceparent!)) ?? [];
  if (!manager || !traceId || !spanId || !flags) {
    return fn();
  }
  const traceState = tracestate ? new TraceState(tracestate.split(",").map((member) => member.trim())) : undefined;
  const span = remoteSpan({ traceId, spanId, traceFlags: parseInt(flags, 16), isRemote: true, traceState });
  return manager.with(manager.active().setValue(spanKey, span), fn);
}

/** Exports the spans that are still buffered. */
export async function flushSpans(): Promise<void> {
  const provider = findApi()?.trace;
  await (provider?.getDelegate?.() ?? provider)?.forceFlush?.();
}

/** Returns a span of another process, which records nothing here. */
function remoteSpan(context: SpanContext): object {
  const span: Record<string, unknown> = { spanContext: () => context, isRecording: () => false };
  const ignored = ["addEvent", "addLink", "addLinks", "end", "recordException", "setAttribute", "setAttributes", "setStatus", "updateName"];
  ignored.forEach((method) => (span[method] = () => span));
  return span;
}

/** The API's immutable list of `key=value` members. */
class TraceState {
  constructor(private readonly members: string[]) {}

  get(key: string): string | undefined {
    return this.members.find((member) => member.startsWith(`${key}=`))?.slice(key.length + 1);
  }

  set(key: string, value: string): TraceState {
    return new TraceState([`${key}=${value}`, ...this.unset(key).members]);
  }

  unset(key: string): TraceState {
    return new TraceState(this.members.filter((member) => !member.startsWith(`${key}=`)));
  }

  /** Leaves out what is not valid, because instrumentation copies this into the headers of HTTP requests. */
  serialize(): string {
    return this.members.filter((member) => /^[a-z0-9][\w*/@-]{0,255}=[ -~]{1,256}$/.test(member)).slice(0, 32).join(",");
  }
}
