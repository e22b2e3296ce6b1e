import type { MessageInitShape } from "@bufbuild/protobuf";
import { NonRetryable, RetryAfter } from "./attempt-errors.js";
import type { Carillon } from "./client.js";
import { CarillonError, Code, isFinal } from "./errors.js";
import type {
  Event,
  EventConsumer,
  EventFilterSchema,
  EventStartSchema,
  ReadEventsResponse,
} from "./gen/carillon/v1/event_service_pb.js";
import { causes, errorText } from "./outcome.js";
import { tryMs } from "./retry.js";
import { durationFromMs, sleep } from "./time.js";

/**
 * Processes a batch of events, which is never empty. The events of one job are in order. An event can be delivered more than
 * once; its id identifies repeats. The signal is aborted when the consumer is stopped.
 *
 * Returning lets the checkpoint move past the batch. If the handler throws, the same batch is delivered again with backoff, for
 * as long as it takes. Throw {@link RetryAfter} to wait longer, or {@link NonRetryable} to stop the consumer instead.
 */
export type EventHandler = (events: Event[], signal: AbortSignal) => Promise<void> | void;

/** Configures a {@link Consumer}. Only `name` is required. */
export interface ConsumerConfig {
  /** Identifies the checkpoint on the server. The consumer is created if it does not exist. */
  name: string;
  /** Selects the events, and must equal the filter of an existing consumer. Default: the existing filter, or all events. */
  filter?: MessageInitShape<typeof EventFilterSchema>;
  /** Where a new consumer begins. Default: after the newest event. */
  start?: MessageInitShape<typeof EventStartSchema>;
  /** The maximum number of events in a batch, 1 to 1,000. Default: 100. */
  batchSize?: number;
  /** Receives failures and resets. Default: `console`. */
  logger?: Pick<Console, "warn">;
}

/** The minimum time between commits of a running consumer. */
const commitIntervalMs = 1000;
/** How often a consumer with nothing to commit checks whether it was reset. */
const resetCheckIntervalMs = 5000;
const maxBatchSize = 1000;

/**
 * Delivers the event stream to a handler, at least once, and keeps its position on the server under a name.
 *
 * Run one process for each name. If several run, no event is lost and the checkpoint still advances, but they do not share the
 * work: each may receive any event.
 */
export class Consumer {
  readonly #events: Carillon["events"];
  readonly #config: ConsumerConfig;
  readonly #handler: EventHandler;

  /** Makes no calls. Throws if the configuration is invalid. */
  constructor(carillon: Carillon, config: ConsumerConfig, handler: EventHandler) {
    const { name, batchSize = 100 } = config;
    if (!name) {
      throw new TypeError("the consumer needs a name");
    }
    if (!Number.isInteger(batchSize) || batchSize < 1 || batchSize > maxBatchSize) {
      throw new RangeError(`batchSize must be 1 to ${maxBatchSize}, is ${batchSize}`);
    }
    this.#events = carillon.events;
    this.#config = { ...config, batchSize };
    this.#handler = handler;
  }

  /**
   * Calls the handler with one batch at a time until the signal is aborted. It commits the checkpoint at most once a second, and
   * once more before it returns. It waits through outages, and follows a reset of the checkpoint within a few seconds.
   *
   * It rejects if the last commit fails, or if it cannot continue: the checkpoint has expired (`Code.OutOfRange`), the consumer
   * was deleted (`Code.NotFound`) or exists with another filter (`Code.AlreadyExists`), the server refuses the request, or the
   * handler threw {@link NonRetryable}.
   */
  run(signal: AbortSignal): Promise<void> {
    return new ConsumerRun(this.#events, this.#config, this.#handler, signal).run();
  }
}

/** The state of one call of {@link Consumer.run}. */
class ConsumerRun {
  /** The server's record of the consumer when it was last seen. It is undefined until the consumer is loaded. */
  #stored: EventConsumer | undefined;
  #syncedAt = 0;
  /** The position after the last event that was handled or filtered out. */
  #cursor = "";
  /** The events after the cursor that the handler has not yet accepted. */
  #page: ReadEventsResponse | undefined;
  /** Counts consecutive failures. The next try is due at `#retryAt`. */
  #failures = 0;
  #retryAt = 0;

  constructor(
    private readonly events: Carillon["events"],
    private readonly config: ConsumerConfig,
    private readonly handler: EventHandler,
    private readonly signal: AbortSignal,
  ) {}

  async run(): Promise<void> {
    try {
      while (!this.signal.aborted) {
        await this.#step();
      }
    } catch (error) {
      await this.#commitOnExit().catch((failure) => this.#warn("the last commit failed", failure));
      throw error;
    }
    await this.#commitOnExit();
  }

  /**
   * Does the next thing that is due, and throws only if the run must end. No wait lasts beyond the next sync, so a failing handler
   * delays neither the commit of earlier batches nor a reset that skips the failing one.
   */
  async #step(): Promise<void> {
    const now = performance.now();
    const interval = this.#hasProgress() ? commitIntervalMs : resetCheckIntervalMs;
    const untilSync = this.#stored ? this.#syncedAt + interval - now : Infinity;
    if (untilSync <= 0) {
      await this.#sync();
    } else if (this.#retryAt > now) {
      await sleep(Math.min(this.#retryAt - now, untilSync), this.signal);
    } else if (!this.#stored) {
      await this.#attach();
    } else if (this.#page) {
      await this.#deliver(this.#page);
    } else {
      await this.#read(untilSync);
    }
  }

  #hasProgress(): boolean {
    return this.#stored !== undefined && this.#cursor !== this.#stored.cursor;
  }

  async #attach(): Promise<void> {
    const { name, filter, start } = this.config;
    try {
      const existing = filter ? undefined : await this.#get().catch(ignoring(Code.NotFound));
      this.#adopt(existing ?? (await this.events.createEventConsumer({ name, filter, start }, { signal: this.signal })).consumer);
    } catch (error) {
      this.#postpone();
      this.#tolerate("cannot load the checkpoint", error);
    }
  }

  async #get(): Promise<EventConsumer | undefined> {
    return (await this.events.getEventConsumer({ name: this.config.name }, { signal: this.signal, timeoutMs: tryMs })).consumer;
  }

  /** Continues from the server's checkpoint, and drops whatever was read before. */
  #adopt(stored: EventConsumer | undefined): void {
    this.#stored = stored;
    this.#syncedAt = performance.now();
    this.#cursor = stored?.cursor ?? "";
    this.#page = undefined;
    this.#failures = this.#retryAt = 0;
  }

  async #read(waitMs: number): Promise<void> {
    const request = { filter: this.#stored?.filter, cursor: this.#cursor, pageSize: this.config.batchSize, wait: durationFromMs(waitMs) };
    try {
      const page = await this.events.readEvents(request, { signal: this.signal }).catch(async (error: unknown) => {
        // An expired checkpoint may have been reset already, as it is by a restore.
        if (hasCode(error, Code.OutOfRange) && (await this.#followStored())) {
          return undefined;
        }
        throw error;
      });
      if (page?.events.length) {
        this.#page = page;
      } else if (page) {
        this.#cursor = page.cursor;
      }
      this.#failures = 0;
    } catch (error) {
      this.#postpone();
      this.#tolerate("cannot read events", error);
    }
  }

  async #deliver(page: ReadEventsResponse): Promise<void> {
    try {
      // A copy, so that a handler that consumes its array and then fails still gets the whole batch again.
      await this.handler([...page.events], this.signal);
      this.#cursor = page.cursor;
      this.#page = undefined;
      this.#failures = 0;
    } catch (error) {
      const chain = causes(error);
      if (chain.some((cause) => cause instanceof NonRetryable)) {
        throw error;
      }
      if (!this.signal.aborted) {
        this.#postpone(chain.find((cause) => cause instanceof RetryAfter)?.delayMs);
        this.#warn(`${page.events.length} events were not handled and will be delivered again`, error);
      }
    }
  }

  /** Counts a failure and schedules the next try. The delay doubles from 100 ms to 10 s, plus up to 50% jitter. */
  #postpone(atLeastMs?: number): void {
    const backoffMs = Math.min(10_000, 100 * 2 ** this.#failures++) * (1 + Math.random() / 2);
    this.#retryAt = performance.now() + Math.max(backoffMs, atLeastMs || 0);
  }

  /**
   * Commits the cursor, or follows the stored checkpoint if someone else has moved it. Events keep flowing between failed syncs,
   * because reading them does not depend on the control plane, which stores the checkpoint.
   */
  async #sync(): Promise<void> {
    try {
      const committed = this.#hasProgress() && (await this.#commit(this.signal).catch(ignoring(Code.Aborted, Code.OutOfRange)));
      if (!committed) {
        await this.#followStored();
      }
    } catch (error) {
      this.#tolerate("cannot update the checkpoint", error);
    }
    this.#syncedAt = performance.now();
  }

  async #commit(signal?: AbortSignal): Promise<EventConsumer | undefined> {
    const request = { name: this.config.name, cursor: this.#cursor, expectedVersion: this.#stored?.version };
    this.#stored = (await this.events.commitEventConsumer(request, { signal, timeoutMs: tryMs })).consumer;
    return this.#stored;
  }

  /**
   * Adopts the server's checkpoint if it has changed, and reports whether it had. That loses nothing: either an operator chose
   * the position, or another process has handled every event before it.
   */
  async #followStored(): Promise<boolean> {
    const stored = await this.#get();
    if (stored?.version === this.#stored?.version && stored?.cursor === this.#stored?.cursor) {
      return false;
    }
    this.#warn("the checkpoint was reset, or another process uses this name; continuing from the stored checkpoint");
    this.#adopt(stored);
    return true;
  }

  /** Stores the final position. A newer checkpoint, from a reset or from another process, takes precedence. */
  async #commitOnExit(): Promise<void> {
    if (this.#hasProgress()) {
      await this.#commit().catch(ignoring(Code.Aborted));
    }
  }

  /** Throws the error of a call if repeating the call cannot succeed, and otherwise logs it. */
  #tolerate(message: string, error: unknown): void {
    if (this.signal.aborted) {
      return;
    }
    const overQuota = hasCode(error, Code.ResourceExhausted) && (error as CarillonError).retryAfterMs === undefined;
    if (isFinal(error) || overQuota || hasCode(error, Code.OutOfRange, Code.AlreadyExists)) {
      throw error;
    }
    this.#warn(message, error);
  }

  #warn(message: string, error?: unknown): void {
    (this.config.logger ?? console).warn(`consumer ${this.config.name}: ${message}${error === undefined ? "" : `: ${errorText(error)}`}`);
  }
}

/** Reports whether the server responded with one of the codes. */
function hasCode(error: unknown, ...codes: Code[]): boolean {
  return error instanceof CarillonError && error.answered && codes.includes(error.code);
}

/** Returns a rejection handler that turns the given codes into undefined. */
function ignoring(...codes: Code[]): (error: unknown) => undefined {
  return (error) => {
    if (!hasCode(error, ...codes)) {
      throw error;
    }
    return undefined;
  };
}
