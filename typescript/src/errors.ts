import { Code, ConnectError } from "@connectrpc/connect";
import { durationMs } from "@bufbuild/protobuf/wkt";
import { brand } from "./brand.js";
import {
  FieldViolationSchema,
  IdempotencyConflictSchema,
  RetryHintSchema,
  VersionConflictSchema,
  type ItemError,
} from "./gen/carillon/v1/errors_pb.js";
import type { ReadableHeader } from "./header.js";

export { Code };

/** Names a field of a request and what is wrong with it. */
export interface Violation {
  /** Path in the request, in the names of the schema: `job.schedule.delay`. */
  field: string;
  description: string;
}

/** What makes a create safe to repeat: give the job this id, and the request this key. */
export interface JobIdentity {
  /** Unset if the server was to derive the id. */
  readonly jobId?: string;
  readonly idempotencyKey: string;
}

interface Details {
  violations?: Violation[];
  fields?: string[];
  currentVersion?: bigint;
  retryAfterMs?: number;
  notApplied?: boolean;
  answered?: boolean;
  cause?: unknown;
}

const tooLarge = "a proxy refused the request as too large (HTTP 413); raise its limit, such as nginx's client_max_body_size";
const proxyTimeout =
  "a proxy stopped waiting for the server (HTTP 504); if the call needs longer, raise the proxy's timeout, such as nginx's proxy_read_timeout";

const unknownIssuer = /^UNABLE_TO_(VERIFY_LEAF_SIGNATURE|GET_ISSUER_CERT)|SELF_SIGNED_CERT/;
const trustAdvice = "; pass the cluster's CA certificate to connect as tls.ca (this client does not read CARILLON_TLS_CA)";

/** The errors of batch items that an earlier try of the same call may have applied. */
export const ambiguousItems = new WeakSet<ItemError>();
/** What finds the jobs of the items whose outcome is unknown. */
export const itemIdentities = new WeakMap<ItemError, JobIdentity>();

/** How a call, or an item of a batch, failed. docs/reference/api.md has the table of codes. */
export class CarillonError extends Error {
  override readonly name = "CarillonError";
  /** Connect's code: `Code.NotFound` and the like. */
  readonly code: Code;
  /** The fields at fault, with `Code.InvalidArgument`, and with `Code.FailedPrecondition` if what one names forbids it. */
  readonly violations: Violation[];
  /** With `Code.AlreadyExists`: those in which the two requests differ, as far as the server can tell. */
  readonly fields: string[];
  /** With `Code.Aborted`: the version that stands. */
  readonly currentVersion: bigint | undefined;
  /** How long to wait at least before the next try, in milliseconds; undefined: the server does not say. */
  readonly retryAfterMs: number | undefined;
  /** Every try of the call certainly did nothing. */
  readonly notApplied: boolean;
  /** The server said it, not the way to it. */
  readonly answered: boolean;
  /** The id of a job that was created, or may have been, although the call has failed. Unset if the server was to derive the id. */
  declare readonly jobId?: string;
  /** Is set if the outcome of a create is unknown. Repeating it with this key, and with `jobId` as its id, creates no second job. */
  declare readonly idempotencyKey?: string;
  /** The id and the key of each item, in order, if a batch of creates without a `requestId` may have been applied. */
  declare readonly identities?: readonly JobIdentity[];

  constructor(message: string, code: Code, details: Details = {}) {
    super(message, details.cause === undefined ? undefined : { cause: details.cause });
    this.code = code;
    this.violations = details.violations ?? [];
    this.fields = details.fields ?? [];
    this.currentVersion = details.currentVersion;
    this.retryAfterMs = details.retryAfterMs;
    this.notApplied = details.notApplied ?? false;
    this.answered = details.answered ?? false;
  }

  /** Reads what was thrown by a transport. */
  static from(thrown: unknown): CarillonError {
    if (thrown instanceof CarillonError) {
      return thrown;
    }
    const error = ConnectError.from(thrown);
    if (error.cause instanceof UnauthenticatedError) {
      return error.cause; // The transport has wrapped the failure of a token function.
    }
    switch (proxyStatus(error)) {
      case 413:
        return new CarillonError(tooLarge, Code.InvalidArgument, { notApplied: true, answered: true, cause: thrown });
      case 504:
        return new CarillonError(proxyTimeout, Code.Unavailable, { answered: true, cause: thrown });
    }
    const hint = error.findDetails(RetryHintSchema)[0];
    return newError(error.rawMessage + (hasSystemCode(error, unknownIssuer) ? trustAdvice : ""), error.code, {
      violations: error.findDetails(FieldViolationSchema).map(({ field, description }) => ({ field, description })),
      fields: error.findDetails(IdempotencyConflictSchema)[0]?.fields,
      currentVersion: error.findDetails(VersionConflictSchema)[0]?.currentVersion,
      retryAfterMs: hint && (hint.retryAfter ? durationMs(hint.retryAfter) : 0),
      notApplied: hint !== undefined || neverSent(error),
      // Errors of the server come with the headers or trailers of its answer, those made on this side with none.
      answered: !error.metadata.keys().next().done,
      cause: thrown,
    });
  }

  /** Reads why one item of a batch failed. A code that this library does not know is `Code.Unknown`. */
  static fromItem(item: ItemError): CarillonError {
    const code = codes.get(item.code);
    const message = code === undefined ? `${item.code}: ${item.message}` : item.message;
    const namesViolation = code === Code.InvalidArgument || code === Code.FailedPrecondition;
    const error = newError(message, code ?? Code.Unknown, {
      violations: namesViolation && item.field ? [{ field: item.field, description: item.message }] : [],
      fields: code === Code.AlreadyExists && item.field ? [item.field] : [],
      retryAfterMs: item.retryAfter && durationMs(item.retryAfter),
      notApplied: item.retryAfter !== undefined && !ambiguousItems.has(item),
      answered: true,
    });
    return Object.assign(error, itemIdentities.get(item));
  }
}

/** The credentials are missing, invalid, expired or revoked, or the token function failed. The call is not retried. */
export class UnauthenticatedError extends CarillonError {
  constructor(message: string, details: Details = {}) {
    super(message, Code.Unauthenticated, details);
  }
}

/** The caller's grants do not allow the call. It is not retried. */
export class PermissionDeniedError extends CarillonError {
  constructor(message: string, details: Details = {}) {
    super(message, Code.PermissionDenied, details);
  }
}

/** No address has a server that the call may be sent to. It fails a single call, but a worker keeps trying until the upgrade. */
export class ServerTooOld extends CarillonError {
  constructor() {
    super("the server is older than 0.6.0, and must be upgraded first", Code.FailedPrecondition, { notApplied: true });
  }
}

/** Marks a failure, as the error or one of its causes, in which a job names a kind or an argument that only newer code may know. */
export class NeedsNewerWorker extends Error {
  readonly kind: string;

  constructor(kind: string, message: string, options?: ErrorOptions) {
    super(message, options);
    this.kind = kind;
  }
}

/** Fails an attempt that needs the cluster to finish its upgrade. Like the error above, it makes the job wait. */
export class NeedsNewerServer extends NeedsNewerWorker {
  constructor(message: string) {
    super("", message);
  }
}

brand({ CarillonError, UnauthenticatedError, PermissionDeniedError, ServerTooOld, NeedsNewerWorker, NeedsNewerServer });

/** Returns an error of the most specific class for its code. */
function newError(message: string, code: Code, details: Details): CarillonError {
  switch (code) {
    case Code.Unauthenticated:
      return new UnauthenticatedError(message, details);
    case Code.PermissionDenied:
      return new PermissionDeniedError(message, details);
    default:
      return new CarillonError(message, code, details);
  }
}

/** Returns a copy, for one of several jobs that an error has failed. */
export function copyError(error: CarillonError): CarillonError {
  return newError(error.message, error.code, error);
}

/** Codes by their names on the wire: `not_found` for `Code.NotFound`. */
const codes = new Map(
  Object.entries(Code)
    .filter((entry): entry is [string, Code] => typeof entry[1] === "number")
    .map(([name, code]) => [name.replace(/(?!^)[A-Z]/g, "_$&").toLowerCase(), code]),
);

/** Reports whether no connection was made, as far as the platform tells: Node.js does, browsers do not. */
function neverSent(error: unknown): boolean {
  return hasSystemCode(error, /^(ECONNREFUSED|ENOTFOUND|EAI_AGAIN)$/);
}

function hasSystemCode(error: unknown, pattern: RegExp): boolean {
  for (let e = error, depth = 0; e instanceof Error && depth < 8; e = e.cause, depth++) {
    if (pattern.test(String((e as { code?: unknown }).code))) {
      return true;
    }
  }
  return false;
}

/** Returns the HTTP status if a transport failed with a proxy's error page. Connect reveals it only in the message. */
export function proxyStatus(thrown: unknown): number | undefined {
  const match = thrown instanceof ConnectError && /^HTTP (\d{3})$/.exec(thrown.rawMessage);
  return match ? Number(match[1]) : undefined;
}

/** Reports whether a proxy refused a request for its size. It compares the message, because a batch item's error has no cause. */
export function isTooLarge(e: CarillonError): boolean {
  return e.message === tooLarge;
}

/** Reports whether a response's headers are from a node that cannot reach a majority. */
export function reportsIsolation(header: ReadableHeader): boolean {
  return header.get("Carillon-Isolated") === "true";
}

/** Reports the same of a transport's error. */
export function isIsolated(thrown: unknown): boolean {
  return thrown instanceof ConnectError && reportsIsolation(thrown.metadata);
}

/** Reports whether another node may do better. */
export function elsewhere(e: CarillonError): boolean {
  return e.code === Code.Unavailable || broken(e) || e.code === Code.DeadlineExceeded;
}

/** Reports whether a call may be sent again. One without identity may only if it was not applied. */
export function mayRepeat(e: CarillonError, identified: boolean): boolean {
  if (!identified && !e.notApplied) {
    return false;
  }
  // Without a hint, exhausted is about the size of a message, or a full quota.
  const shed = e.code === Code.ResourceExhausted && e.retryAfterMs !== undefined;
  return shed || e.code === Code.Unavailable || e.code === Code.DeadlineExceeded || broken(e) || e instanceof ServerTooOld;
}

/** Reports whether a message was refused as it is: a field is at fault, or its size. */
export function isRefused(e: CarillonError): boolean {
  return e.answered && (e.code === Code.InvalidArgument || (e.code === Code.ResourceExhausted && e.retryAfterMs === undefined));
}

/** Reports whether the connection broke while the answer was awaited. */
function broken(e: CarillonError): boolean {
  return !e.answered && [Code.Unknown, Code.Internal, Code.Canceled, Code.Aborted].includes(e.code);
}

/** Reports whether a call must fail again: the request is at fault. */
export function isFinal(e: unknown): boolean {
  return (
    e instanceof CarillonError &&
    e.answered &&
    [
      Code.InvalidArgument,
      Code.Unauthenticated,
      Code.PermissionDenied,
      Code.NotFound,
      Code.FailedPrecondition,
      Code.Unimplemented,
    ].includes(e.code)
  );
}
