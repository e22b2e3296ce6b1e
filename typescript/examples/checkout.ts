// checkout.ts: refunds an order that cannot be shipped, or that is cancelled.
import { Cancelled, durationFromMs, Kind, StepFailed } from "@carillon-scheduler/client";

type Service = (order: string, options: { idempotencyKey: string; signal: AbortSignal }) => Promise<void>;

export const checkout = new Kind<string, string>("checkout", { cleanupTimeout: durationFromMs(3_600_000) });
const policy = { maxAttempts: 5, initialBackoffMs: 60_000, timeoutMs: 30_000 };

export const checkoutHandler = (shop: Record<"charge" | "ship" | "refund", Service>) =>
  checkout.handle(async (order, execution) => {
    const step = (name: keyof typeof shop) =>
      execution.run(name, (idempotencyKey, signal) => shop[name](order, { idempotencyKey, signal }), policy);
    try {
      await step("charge"); // A charge that throws may have been made before a timeout or a crash, so it is refunded too.
      await Promise.race([execution.wait("packed"), execution.sleep("cutoff", 86_400_000)]);
      await step("ship");
      return "shipped";
    } catch (error) {
      if (!(error instanceof StepFailed || error instanceof Cancelled)) {
        throw error;
      }
      await step("refund");
      return "refunded";
    }
  });
