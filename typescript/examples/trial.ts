// trial.ts: a job that lasts a month, and holds no slot while it waits.
import { Kind, route } from "@carillon-scheduler/client";
import { sendMail } from "./mail.js";

const day = 86_400_000;
export const trial = new Kind<{ to: string }, string>("trial");

export default route(
  trial.handle(async ({ to }, execution) => {
    const coupon = await execution.run("coupon", () => crypto.randomUUID());
    if (!(await execution.wait("confirmed", { timeoutMs: day }))) {
      return "not confirmed";
    }
    await execution.sleep("trial", 30 * day);
    const reminder = await execution.start("reminder", sendMail, { to });
    return `${coupon} ${await reminder.result()}`;
  }),
);
