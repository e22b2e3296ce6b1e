import type { MessageInitShape } from "@bufbuild/protobuf";
import { timestampFromDate } from "@bufbuild/protobuf/wkt";
import type { ScheduleSchema } from "./gen/carillon/v1/job_pb.js";
import { durationFromMs } from "./time.js";

type Schedule = MessageInitShape<typeof ScheduleSchema>;

/** Once, so many milliseconds after the job was accepted. */
export function after(ms: number): Schedule {
  return { when: { case: "delay", value: durationFromMs(ms) } };
}

/** Once, at an instant; at once if that has passed. */
export function at(date: Date): Schedule {
  return { when: { case: "at", value: timestampFromDate(date) } };
}

/** At regular intervals of so many milliseconds, 1,000 at least, on a grid through the anchor if there is one. */
export function every(ms: number, anchor?: Date): Schedule {
  const value = { interval: durationFromMs(ms), anchor: anchor && timestampFromDate(anchor) };
  return { when: { case: "every", value } };
}

/** By the calendar: one pattern of cron or several, in a zone such as `Europe/Berlin`; UTC if it is left out. */
export function cron(lines: string | string[], zone = ""): Schedule {
  return { when: { case: "cron", value: { lines: [lines].flat(), zone } } };
}
