/** A job's options, and their check for callers without a compiler. Protobuf's `create` silently drops what it does not know. */
import type { DescMessage, MessageInitShape } from "@bufbuild/protobuf";
import type { JobSpecSchema } from "./gen/carillon/v1/job_pb.js";

type PayloadField = "payload" | "payloadText" | "payloadJson" | "payloadRef" | "contentType";

/** Any fields of a job except its payload. They replace the kind's defaults, except that labels and headers are merged. */
export type JobOptions = Omit<MessageInitShape<typeof JobSpecSchema>, PayloadField | "$typeName" | "$unknown">;

const wanted: Record<string, string> = {
  Duration: "a duration from durationFromMs",
  Schedule: "a schedule from after, at, every or cron",
};

/** Throws a TypeError for an option that cannot be sent, or would be ignored. */
export function checkFields(schema: DescMessage, fields: object, owner: string): void {
  function check({ name, members }: DescMessage, value: unknown, path: string): void {
    if (typeof value !== "object" || value instanceof Date) {
      const actual = value instanceof Date ? "Date" : typeof value;
      throw new TypeError(`${owner}: ${path}: want ${wanted[name] ?? "an object"}, is a ${actual}`);
    }
    for (const [key, inner] of Object.entries(value ?? {}) as [string, unknown][]) {
      const member = members.find(({ localName }) => localName === key);
      const at = path ? `${path}.${key}` : key;
      if (member === undefined && inner != null && !key.startsWith("$")) {
        const known = wanted[name] ?? `one of ${members.map(({ localName }) => localName).join(", ")}`;
        throw new TypeError(`${owner}: unknown option ${at}; want ${known}`);
      } else if (inner && member?.kind === "field" && member.fieldKind !== "map" && member.message) {
        [inner].flat().forEach((element) => check(member.message, element, at));
      }
    }
  }

  check(schema, fields, "");
}
