import type { MessageInitShape } from "@bufbuild/protobuf";
import { JournalKind, JournalState, type JournalEntry, type JournalFailureSchema } from "../gen/carillon/v1/journal_service_pb.js";
import { build, type Description } from "./copies.js";
import type { NewEntry } from "./store.js";

const maxNameBytes = 128;

/** What `JournalFailure.details` holds. All SDKs share `order`, whose fraction places the error between two orders of the journal. */
interface Details {
  order: number;
  javascript?: Description;
}

/** The failure of a step without a policy. It passes from the function to the sequencer, and the handler gets only its copy. */
export class StepError extends Error {
  order = 0;
  copy: unknown;

  constructor(
    readonly step: string,
    readonly description: Description,
    private readonly failure: MessageInitShape<typeof JournalFailureSchema>,
    original?: unknown,
  ) {
    super(failure.error);
    this.copy = build(description, original);
  }

  entry(): NewEntry {
    const details = new TextEncoder().encode(JSON.stringify({ order: this.order, javascript: this.description } satisfies Details));
    const { error, errorType, runTime } = this.failure;
    return { case: "failure", value: { error, errorType, runTime, attempt: 1, policy: { maxAttempts: 1 }, details } };
  }
}

/** Returns the details if an entry is the recorded failure of a step without a policy. */
export function detailsOf({ kind, state, result }: JournalEntry): Details | undefined {
  const hasDetails = kind === JournalKind.RUN && state === JournalState.FAILED && result.length > 0;
  return hasDetails ? (JSON.parse(new TextDecoder().decode(result)) as Details) : undefined;
}

/** Returns the name of a further entry for a step. */
export function withSuffix(name: string, suffix: string): string {
  const bytes = new TextEncoder().encode(name);
  if (bytes.length + suffix.length <= maxNameBytes) {
    return name + suffix;
  }
  const hash = bytes.reduce((sum, byte) => Math.imul(sum ^ byte, 0x01000193) >>> 0, 0x811c9dc5); // FNV-1a
  return `${new TextDecoder().decode(bytes.subarray(0, 96), { stream: true })}~${hash.toString(16)}${suffix}`;
}
