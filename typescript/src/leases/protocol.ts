/**
 * What the application's thread and the lease thread share.
 *
 * While a client has a running worker, the lease thread makes its network calls. Timeouts and pings therefore measure the server, and
 * the thread sees each lease as it arrives. Interceptors, retries and regular heartbeats stay with the application. The thread acts on
 * its own only when the application's event loop has stalled, and does not even decode most leases.
 */
import { ConnectError, type Code } from "@connectrpc/connect";
import type { EncodedRequest, EncodedResponse } from "../call.js";
import type { CompleteItem } from "../gen/carillon/v1/worker_service_pb.js";
import type { HeaderList } from "../header.js";
import type { BlockingLimits, PrefetchTerms } from "../platform.js";

let clockOffsetMs = 0;

/** Milliseconds on a monotonic clock that the threads share. */
export const sharedNow = () => Number(process.hrtime.bigint() / 1000n) / 1000 + clockOffsetMs;

/** Returns the time of day at which this thread's `sharedNow` was 0. */
export const clockOrigin = () => Date.now() - sharedNow();

/** Adopts the clock of another thread. In Bun and Deno, each thread's begins at its own start. */
export function alignClock(origin: number): void {
  if (process.versions.bun || process.versions.deno) {
    clockOffsetMs += clockOrigin() - origin;
  }
}

/** A claim in flight, with the memory of its LeaseTable. */
export interface Claim {
  run: number;
  terms: PrefetchTerms;
  memory: SharedArrayBuffer;
}

export interface Call extends EncodedRequest {
  type: "call";
  id: number;
  node: number;
  claim: Claim | undefined;
}

/** A fact about a lease, which is identified by the id of its call and its index in the response. */
export interface Note {
  call: number;
  index: number;
  isKillable?: true;
  isReleasable?: true;
  item?: CompleteItem;
  progress?: Uint8Array;
}

export type Request =
  | Call
  | { type: "abort"; id: number }
  | { type: "open"; run: number; limits: BlockingLimits }
  | { type: "close"; run: number }
  | { type: "disconnect" }
  | { type: "pong" };

export interface Response extends EncodedResponse {
  type: "response";
  id: number;
  receivedAt: number;
}

export type Reply = Response | { type: "failure"; id: number; error: PackedError } | { type: "ping" };

interface PackedError {
  message: string;
  code: Code;
  metadata: HeaderList;
  details: ConnectError["details"];
  /** The codes of system errors show whether a request was sent, and a structured clone would drop them. */
  causes: { message: string; code: unknown }[];
}

export function packError(thrown: unknown): PackedError {
  const { rawMessage, code, metadata, details, cause } = ConnectError.from(thrown);
  const causes = [];
  for (let e = cause; e instanceof Error && causes.length < 8; e = e.cause) {
    causes.push({ message: e.message, code: (e as { code?: unknown }).code });
  }
  return { message: rawMessage, code, metadata: [...metadata], details, causes };
}

export function unpackError({ message, code, metadata, details, causes }: PackedError): ConnectError {
  const cause = causes.reduceRight<unknown>((cause, e) => Object.assign(new Error(e.message, { cause }), { code: e.code }), undefined);
  return Object.assign(new ConnectError(message, code, metadata, undefined, cause), { details });
}
