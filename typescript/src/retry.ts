import {
  create,
  toBinary,
  type DescMessage,
  type DescMethodStreaming,
  type DescMethodUnary,
  type Message,
  type MessageInitShape,
  type MessageShape,
} from "@bufbuild/protobuf";
import { durationMs, type Duration } from "@bufbuild/protobuf/wkt";
import { Code, createContextKey, type ContextValues, type StreamResponse, type Transport, type UnaryResponse } from "@connectrpc/connect";
import { newTokenSecret } from "./auth.js";
import { hasUnavailableItem, itemErrors, sendSplitting } from "./batch.js";
import { addIdentity, addItemIdentities, itemWarnings, refuseOwnKey } from "./creates.js";
import { ambiguousItems, CarillonError, elsewhere, mayRepeat, proxyStatus, reportsIsolation, ServerTooOld } from "./errors.js";
import { isSafeToRetry, withRetryKey } from "./facts.js";
import { ClusterService } from "./gen/carillon/v1/cluster_service_pb.js";
import { headerOf } from "./header.js";
import { newKey, withJobIdentities, withJobTraces } from "./identity.js";
import { LeaderFinder } from "./leader.js";
import { BatchTimeout, CreateMerger, isMergeable } from "./merge.js";
import { Abandoned, Monitor } from "./monitor.js";
import { homeName, leaderHint, Nodes } from "./nodes.js";
import { RevisionCheck } from "./revision.js";
import { Directory, homeKey, Spreader } from "./spread.js";
import { backoff, firstDelayMs, onAbort, sleep } from "./time.js";
import { readWarnings, type WarningHandler } from "./warnings.js";

export { newKey };

/** Bounds one try of a call, so that a frozen node costs a try and not the call. */
export const tryMs = 10_000;
/** Bounds calls that say nothing of their time. */
export const defaultTimeoutMs = 30_000;
/** How long before its deadline a call that waits for a leader is tried for the last time. */
const lastTryMarginMs = 500;
/** Tries of calls that wait for work to be done. */
const longTriesMs: Record<string, number> = {
  AdvanceClock: 25_000,
  ApplyRepair: 900_000,
  BackfillJob: 120_000,
  CancelExecutions: 120_000,
  RetryExecutions: 120_000,
  DeleteJobs: 120_000,
  DeleteTenant: 120_000,
  GroupDeadLetters: 120_000,
  PlanRepair: 900_000,
  PurgeDeadLetters: 120_000,
  Reconcile: 120_000,
  ReleaseQuarantine: 120_000,
  RequeueDeadLetters: 120_000,
  VerifyCluster: 900_000,
  WaitJob: 40_000,
};
/** A call's context may have a function that is told what failed before each retry. If it throws, so does the call. */
export const retryingKey = createContextKey<Retrying>(() => {});
/** `isFailover` means that another address has yet to be tried. */
type Retrying = (failed: CarillonError, isFailover: boolean) => void;

/** A retry of a call whose tries may be longer than this could discard many minutes of the server's work. */
const lengthyMs = 120_000;

/** A transport over those of several nodes: it gives calls an identity, repeats them and throws {@link CarillonError}. */
export class RetryingTransport implements Transport {
  readonly #nodes: Nodes;
  readonly #leader: LeaderFinder;
  readonly #spreads: boolean;
  readonly #spreader: Spreader;
  readonly #directory: Directory;
  readonly #monitors: Monitor[];
  /** It is undefined if creates are not merged. */
  readonly #mergers: CreateMerger[] | undefined;
  readonly #revisions: RevisionCheck;
  readonly #onWarning: WarningHandler;
  readonly #budget = new Budget();
  /** Calls that are under way. */
  readonly #calls = new Set<AbortController>();

  constructor(nodes: Transport[], onWarning: WarningHandler, { spread = true, merge = false } = {}) {
    if (nodes.length === 0) {
      throw new TypeError("no address is given");
    }
    this.#nodes = new Nodes(nodes);
    this.#leader = new LeaderFinder(this.#nodes);
    this.#spreads = spread && nodes.length > 1;
    this.#spreader = new Spreader(this.#nodes);
    this.#directory = new Directory(this.#nodes);
    this.#monitors = nodes.map((_, index) => new Monitor(this.#nodes, index));
    this.#mergers = merge ? nodes.map((node) => new CreateMerger(node, tryMs)) : undefined;
    this.#revisions = new RevisionCheck(nodes);
    this.#onWarning = onWarning;
  }

  /** Ends the calls that are under way. */
  drop(): void {
    this.#monitors.forEach((monitor) => monitor.stop());
    this.#spreader.stop();
    this.#nodes.endProbes();
    this.#calls.forEach((call) => call.abort(new CarillonError("the client was closed", Code.Canceled)));
  }

  async unary<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    signal: AbortSignal | undefined,
    timeoutMs: number | undefined,
    header: HeadersInit | undefined,
    input: MessageInitShape<I>,
    contextValues?: ContextValues,
  ): Promise<UnaryResponse<I, O>> {
    const call = new AbortController();
    const abort = () => call.abort(new CarillonError("the call was aborted", Code.Canceled, { cause: signal?.reason }));
    if (signal?.aborted) {
      abort();
    }
    const stopListening = signal && onAbort(signal, abort); // Thousands of calls may share a signal.
    this.#calls.add(call);
    // The server's "not applied" is about one try, whereas notApplied is about all of them.
    let ambiguous = false;
    const retrying: Retrying = (failed, isFailover) => {
      ambiguous ||= !failed.notApplied;
      contextValues?.get(retryingKey)(failed, isFailover);
    };
    let request: Message | undefined;
    try {
      request = withJobIdentities(withJobTraces(create(method.input, input)));
      const whole = identify(method, request as MessageInitShape<I>);
      const allowedMs = timeoutMs ?? Math.max(defaultTimeoutMs, whole.tryMs);
      // As with Connect's own transports, 0 or less is no timeout.
      const deadline = allowedMs <= 0 ? Infinity : performance.now() + allowedMs;
      const result = await sendSplitting(method, whole.message, async (message) => {
        const response = await this.#repeat(method, call.signal, deadline, header, { ...whole, message, retrying }, contextValues);
        if (ambiguous) {
          itemErrors(response.message).forEach((error) => ambiguousItems.add(error));
        }
        [...readWarnings(headerOf(response)), ...itemWarnings(response.message)].forEach((warning) => this.#onWarning(warning));
        return response;
      });
      addItemIdentities(result.message, request);
      refuseOwnKey(result.message);
      return result;
    } catch (thrown) {
      if (thrown instanceof CarillonError) {
        addIdentity(Object.assign(thrown, { notApplied: thrown.notApplied && !ambiguous }), request);
      }
      throw thrown;
    } finally {
      this.#calls.delete(call);
      stopListening?.();
    }
  }

  /** Tries a call until it succeeds or may not be repeated. A try that `signal` ends throws its reason. */
  async #repeat<I extends DescMessage, O extends DescMessage>(
    method: DescMethodUnary<I, O>,
    signal: AbortSignal,
    deadline: number,
    header: HeadersInit | undefined,
    call: Call<I> & { retrying: Retrying },
    contextValues?: ContextValues,
  ): Promise<UnaryResponse<I, O>> {
    const { transports } = this.#nodes;
    const lengthy = call.tryMs > lengthyMs;
    // On a slow link the call itself can make each node in turn fail its health check, so interruptions are limited.
    let interruptions = call.identified && !lengthy ? transports.length - 1 : 0;
    // Operators need these calls during a rolling upgrade.
    const suitsAnyServer = method.parent.typeName === ClusterService.typeName;
    const home = contextValues?.get(homeKey) ?? { name: "" };
    // A request has only one set of headers and context values.
    let mayMerge = !header && !contextValues && isMergeable(method, call.message);
    this.#budget.called();
    for (let tries = 1; ; tries++) {
      const search = call.isLongPoll ? this.#leader.pending() : undefined;
      if (search) {
        await search;
      }
      let node = this.#directory.find(home.name) ?? this.#nodes.current();
      let isSent = false;
      try {
        if (!suitsAnyServer && !this.#revisions.hasPassed(node)) {
          const by = { deadline: Math.min(deadline, performance.now() + tryMs), header, contextValues };
          const route = (signal: AbortSignal) => this.#revisions.route(node, tries, { ...by, signal });
          node = await (interruptions > 0 ? this.#monitors[node]!.watch(signal, route) : route(signal));
        }
        isSent = true;
        const monitor = this.#monitors[node]!;
        const limit = Math.max(1, Math.min(call.tryMs, deadline - performance.now()));
        const sent = call.message as MessageInitShape<I>;
        const merger = mayMerge ? this.#mergers?.[node] : undefined;
        const send = (signal: AbortSignal) =>
          merger
            ? (merger.create(sent as never, signal, deadline) as Promise<UnaryResponse<I, O>>)
            : transports[node]!.unary(method, signal, Math.ceil(limit), header, sent, contextValues);
        const response = await (interruptions > 0 ? monitor.watch(signal, send) : send(signal));
        this.#follow(node, response, home);
        return response;
      } catch (thrown) {
        signal.throwIfAborted();
        home.name = "";
        const failed = CarillonError.from(thrown);
        Object.assign(failed, { notApplied: failed.notApplied || !isSent });
        if (failed.code === Code.Internal && !failed.answered) {
          checkEncoding(method.input, call.message);
        }
        const other = elsewhere(failed);
        if (other) {
          this.#revisions.forget(node);
          this.#nodes.leave(node, failed);
          this.#directory.forgetIfLost(node);
        }
        if (failed instanceof Abandoned) {
          interruptions--;
        }
        const failover = failed instanceof Abandoned || (other && tries < transports.length);
        if (failed instanceof ServerTooOld || (lengthy && !failover && proxyStatus(thrown) === 504)) {
          throw failed;
        }
        const continuesAlone = failed instanceof BatchTimeout;
        mayMerge &&= !continuesAlone;
        const budgeted = !failover && !continuesAlone && (failed.code === Code.ResourceExhausted || failed.code === Code.DeadlineExceeded);
        const left = deadline - performance.now();
        let delay = failover ? 0 : backoff(tries, failed.retryAfterMs);
        if (!budgeted && left - lastTryMarginMs >= Math.max(failed.retryAfterMs ?? 0, firstDelayMs)) {
          // A long backoff must not skip the last seconds in which a leader may appear.
          delay = Math.min(delay, left - lastTryMarginMs);
        }
        if (!mayRepeat(failed, call.identified) || left <= delay || (budgeted && !this.#budget.retry())) {
          throw failed;
        }
        if ("firstTry" in call.message) {
          call.message = { ...call.message, firstTry: false };
        } else if ("claim" in call.message && call.message.claim) {
          call.message = { ...call.message, claim: { ...call.message.claim, firstTry: false } };
        }
        call.retrying(failed, failover);
        if (!(await sleep(delay, signal))) {
          throw failed;
        }
      }
    }
  }

  /** Acts on what a response says about the leaders and the node's health. */
  #follow(node: number, response: UnaryResponse, home: { name: string }): void {
    const { method, message } = response;
    const header = headerOf(response);
    const hint = leaderHint(header);
    this.#leader.observe(node, hint);
    if (reportsIsolation(header) || hasUnavailableItem(message)) {
      this.#monitors[node]!.suspect();
      home.name = "";
    } else if (this.#spreads) {
      this.#spreader.observe(hint);
      const name = homeName(header);
      // If the home is out of reach, the worker stays at this node, which knows how long it has been there.
      if ((method.name === "Claim" || method.name === "Exchange") && (!name || this.#directory.find(name) !== undefined)) {
        home.name = name;
      }
    }
  }

  /** Streams are not repeated, and their errors are the transport's. */
  stream<I extends DescMessage, O extends DescMessage>(
    ...args: [
      DescMethodStreaming<I, O>,
      AbortSignal | undefined,
      number | undefined,
      HeadersInit | undefined,
      AsyncIterable<MessageInitShape<I>>,
      ContextValues?,
    ]
  ): Promise<StreamResponse<I, O>> {
    return this.#nodes.transports[this.#nodes.current()]!.stream(...args);
  }
}

interface Call<I extends DescMessage> {
  message: MessageShape<I>;
  /** Sending it twice does what sending it once does. */
  identified: boolean;
  isLongPoll: boolean;
  tryMs: number;
}

/** Says how a call may be repeated, and gives it an identity if it can have one. The caller's message stays as it is. */
function identify<I extends DescMessage>(method: DescMethodUnary<I>, input: MessageInitShape<I>): Call<I> {
  const message = withRetryKey(method, create(method.input, input), newKey);
  const fields = message as unknown as { [name: string]: unknown };
  if (method.name === "CreateToken" && !fields.secret) {
    return identify(method, { ...message, secret: newTokenSecret() } as MessageInitShape<I>);
  }
  const longest = longTriesMs[method.name] ?? tryMs;
  // A long poll waits at the server.
  const limit = fields.wait ? durationMs(fields.wait as Duration) + tryMs : longest;
  return { message, identified: isSafeToRetry(method, message), isLongPoll: Boolean(fields.wait) && limit > tryMs, tryMs: limit };
}

/** Throws if a message cannot be sent because of what is in it: no try would change that. */
function checkEncoding<I extends DescMessage>(schema: I, message: MessageShape<I>): void {
  try {
    toBinary(schema, message);
  } catch (cause) {
    throw new CarillonError((cause as Error).message, Code.InvalidArgument, { notApplied: true, cause });
  }
}

/**
 * Limits retries after overload to a tenth of the calls plus one a second, so that clients do not multiply the load of a
 * server that sheds it. Retries that wait for a leader, or for a node to start, are not limited by it.
 */
class Budget {
  #tokens = 10;
  #filled = performance.now();

  called(): void {
    this.#add(0.1);
  }

  retry(): boolean {
    const now = performance.now();
    this.#add((now - this.#filled) / 1000);
    this.#filled = now;
    if (this.#tokens < 1) {
      return false;
    }
    this.#tokens--;
    return true;
  }

  #add(tokens: number): void {
    this.#tokens = Math.min(10, this.#tokens + tokens);
  }
}
