import type { Carillon } from "./client.js";
import type { Handler } from "./handler.js";
import { openPlatformKey, serveHealthKey, setupKey } from "./keys.js";
import { publicText } from "./outcome.js";
import { portablePlatform, type Platform } from "./platform.js";
import { Run } from "./run.js";
import { WorkerSetup, type WorkerConfig } from "./worker-setup.js";

/** Claims executions and runs them. */
export class Worker {
  /** @internal */ readonly [setupKey]: WorkerSetup;

  /** Throws a RangeError that names the field if the configuration is beyond a limit, or of the wrong kind. */
  constructor(carillon: Carillon, config: WorkerConfig, handler: Handler) {
    this[setupKey] = new WorkerSetup(carillon, config, handler);
  }

  /**
   * Claims and runs executions until `stop` is aborted, or until the server refuses the claims for good, which it rejects
   * with. Then it claims no more, lets handlers go on for the grace, aborts their signals, waits for them, and gives back
   * uncounted what they did not finish. `hurry` ends what is left of the grace.
   *
   * It also stops when `maxStuck` handlers are stuck. It does not wait for those, and rejects: the process should then exit.
   */
  async run(stop: AbortSignal, hurry?: AbortSignal): Promise<void> {
    const setup = this[setupKey];
    const { logger, healthAddress, maxBlockedMs } = setup.config;
    let run: Run | undefined;
    let ended: string | undefined;
    const problem = () => ended ?? run?.problem();
    setup.problem = problem;
    let platform: Platform | undefined;
    let closeProbe: (() => Promise<void>) | undefined;
    try {
      if (healthAddress !== "") {
        closeProbe = await setup.carillon[serveHealthKey]!(healthAddress, { logger, maxBlockedMs, problem });
      }
      platform =
        (await setup.carillon[openPlatformKey]?.(setup.config, logger)) ??
        portablePlatform(logger, "its client has a custom or web transport; use connect from /node");
      run = new Run(setup, platform);
      await run.run(stop, hurry);
      ended = "the worker has stopped";
    } catch (error) {
      ended = `the worker has failed: ${publicText(error)}`;
      throw error;
    } finally {
      platform?.close();
      await closeProbe?.();
    }
  }

  /**
   * Returns the reason why the worker cannot work, or undefined if it is healthy, for the health check of an application's own HTTP
   * server. A worker is healthy while it runs, also if it is busy, is stopping gracefully or cannot reach the server. It is not if the
   * server refuses it or is too old, its slots are held by stuck handlers, `isolate` cannot start a child, or its claim loop or lease
   * thread has failed.
   */
  healthProblem(): string | undefined {
    return this[setupKey].problem();
  }
}
