// mail.ts: the declaration that producers and workers share.
import { Kind } from "@carillon-scheduler/client";

export const sendMail = new Kind<{ to: string }, string>("send-mail", {
  queue: "mail",
  parse(value) {
    const to = (value as { to?: unknown } | null)?.to;
    if (typeof to !== "string") {
      throw new Error("to must be an address");
    }
    return { to };
  },
});
