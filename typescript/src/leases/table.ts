/** The stage of a lease. Both threads change it, so that takes a compare-and-swap. */
export enum Stage {
  Waiting,
  /** The handler has been called and has not reached its first `await`. If the loop is blocked, this handler is the cause. */
  Calling,
  Running,
  Finished,
  Releasing,
  Settled,
}

/** A row has the stage, the length of the result plus one or else zero, and the result. */
const rowBytes = 256;

/** The leases of one claim in shared memory, in the order of the response. Writing here, unlike a message, does not wake the thread. */
export class LeaseTable {
  readonly memory: SharedArrayBuffer;
  readonly size: number;
  readonly #bytes: Uint8Array;

  static allocate(size: number): LeaseTable {
    return new LeaseTable(new SharedArrayBuffer(size * rowBytes));
  }

  constructor(memory: SharedArrayBuffer) {
    this.memory = memory;
    this.size = memory.byteLength / rowBytes;
    this.#bytes = new Uint8Array(memory);
  }

  get isSettled(): boolean {
    let index = 0;
    while (index < this.size && this.stage(index) === Stage.Settled) {
      index++;
    }
    return index === this.size;
  }

  /** Reports whether one of the first `count` leases has not started. */
  hasWaiting(count: number): boolean {
    for (let index = Math.min(count, this.size) - 1; index >= 0; index--) {
      if (this.stage(index) === Stage.Waiting) {
        return true;
      }
    }
    return false;
  }

  stage(index: number): Stage {
    return Atomics.load(this.#bytes, index * rowBytes);
  }

  /** Changes a stage if it is still `from`, and reports whether it was. */
  advance(index: number, from: Stage, to: Stage): boolean {
    const was: Stage = Atomics.compareExchange(this.#bytes, index * rowBytes, from, to);
    return was === from;
  }

  settle(from: number, to = from + 1): void {
    for (let index = from; index < to; index++) {
      Atomics.store(this.#bytes, index * rowBytes, Stage.Settled);
    }
  }

  /** Stores the result of a success, and reports whether it fits. */
  putResult(index: number, result: Uint8Array): boolean {
    if (result.length > rowBytes - 2) {
      return false;
    }
    this.#bytes.set(result, index * rowBytes + 2);
    Atomics.store(this.#bytes, index * rowBytes + 1, result.length + 1);
    return true;
  }

  takeResult(index: number): Uint8Array | undefined {
    const start = index * rowBytes + 2;
    const length = Atomics.exchange(this.#bytes, start - 1, 0) - 1;
    return length < 0 ? undefined : this.#bytes.slice(start, start + length);
  }
}
