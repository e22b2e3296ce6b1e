// mail.ts: the declaration that producers and workers share.
import { durationFromMs, Kind } from "@carillon-scheduler/client";

export const sendMail = new Kind<{ to: string }, string>("send-mail", {
  queue: "mail",
  strict: true,
  retry: { maxAttempts: 20, maxDelay: durationFromMs(600_000) }, // keeps trying for about 100 minutes
  parse(value) {
    const to = (value as { to?: unknown } | null)?.to;
    if (typeof to !== "string") {
      throw new Error("to must be an address");
    }
    return { to };
  },
});
