/** Checks a job's options for callers without a compiler. Protobuf's `create` silently drops what it does not know. */
import type { DescMessage } from "@bufbuild/protobuf";
import { warnOfUsage } from "./usage.js";

const wanted: Record<string, string> = {
  Duration: "a duration from durationFromMs",
  Schedule: "a schedule from after, at, every or cron",
};

/** Throws a TypeError for an option that cannot be sent. One that would be ignored is a warning, unless `strict` is set. */
export function checkFields(schema: DescMessage, fields: object, owner: string, strict = false): void {
  function report(problem: string, isFatal: boolean): void {
    if (isFatal) {
      throw new TypeError(`${owner}: ${problem}`);
    }
    warnOfUsage(console, `${owner}: ${problem}`);
  }

  function check({ name, members }: DescMessage, value: unknown, path: string): void {
    if (typeof value !== "object" || value instanceof Date) {
      const isDate = value instanceof Date;
      return report(`${path}: want ${wanted[name] ?? "an object"}, is a ${isDate ? "Date" : typeof value}`, strict || !isDate);
    }
    for (const [key, inner] of Object.entries(value ?? {}) as [string, unknown][]) {
      const member = members.find(({ localName }) => localName === key);
      const at = path ? `${path}.${key}` : key;
      if (member === undefined && inner != null && !key.startsWith("$")) {
        report(`unknown option ${at}; want ${wanted[name] ?? `one of ${members.map(({ localName }) => localName).join(", ")}`}`, strict);
      } else if (inner && member?.kind === "field" && member.fieldKind !== "map" && member.message) {
        [inner].flat().forEach((element) => check(member.message, element, at));
      }
    }
  }

  check(schema, fields, "");
}
