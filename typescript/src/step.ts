/** The typed steps of workflows. The server checks the graph. */
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import { StepSchema, type Step } from "./gen/carillon/v1/job_pb.js";
import { handlerHeader } from "./route.js";

declare const resultType: unique symbol;

/** A step whose result type the compiler knows. `Kind.step` makes one. */
export type TypedStep<Result> = Step & { readonly [resultType]?: [Result] };

type StepInit = MessageInitShape<typeof StepSchema>;

/** The fields that a step takes from its kind, or else from its workflow. */
type StepDefaults = Pick<StepInit, "queue" | "priority" | "headers" | "retry" | "atMostOnce" | "lease" | "attemptTimeout">;

/** Options of `Kind.step`. Without `args`, `payloadFrom` or `forEach`, the step gets the workflow's argument. */
export interface StepOptions<Args> extends StepDefaults, Pick<StepInit, "name" | "when" | "parallelism"> {
  /** The steps that must finish first, or their names. Default: those in `payloadFrom` or `forEach`. */
  after?: readonly (Step | string)[];
  /** The step's own argument. */
  args?: Args;
  /** The step whose result is the argument. The results of several form an object, keyed by their names. */
  payloadFrom?: TypedStep<Args> | string | readonly (Step | string)[];
  /** Runs once for each element of this step's result, which is an array, or an integer N that stands for 0 to N-1. */
  forEach?: TypedStep<readonly Args[] | (number extends Args ? number : never)> | string;
}

const nameOf = (step: Step | string) => (typeof step === "string" ? step : step.name);

/** Returns the default retry policy with the settings that `given` has. As in the API, 0 means unset, except for the jitter. */
export function mergeRetry(defaults: StepInit["retry"], given: StepInit["retry"]): StepInit["retry"] {
  if (!defaults || !given) {
    return given ?? defaults;
  }
  const settings = (policy: object): [string, unknown][] =>
    Object.entries(policy).filter(
      ([name, value]) => name !== "$typeName" && value !== undefined && (value !== 0 || name === "jitterThousandths"),
    );
  return Object.fromEntries([...settings(defaults), ...settings(given)]);
}

/** Returns a step that runs a kind. The payload is the encoded `args`, if any. */
export function makeStep<Args>(kind: string, defaults: StepDefaults, options: StepOptions<Args>, payload: Uint8Array | undefined): Step {
  const sources: Step | string | readonly (Step | string)[] = options.payloadFrom ?? [];
  const payloadFrom = [sources].flat().map(nameOf);
  const forEach = nameOf(options.forEach ?? "");
  return create(StepSchema, {
    name: options.name ?? kind,
    after: options.after?.map(nameOf) ?? (forEach ? [forEach] : [...payloadFrom]),
    when: options.when,
    payloadFrom,
    forEach,
    parallelism: options.parallelism,
    payload,
    contentType: payload && "application/json",
    headers: { ...defaults.headers, ...options.headers, [handlerHeader]: kind },
    queue: options.queue ?? defaults.queue,
    priority: options.priority ?? defaults.priority,
    retry: mergeRetry(defaults.retry, options.retry),
    atMostOnce: options.atMostOnce ?? defaults.atMostOnce,
    lease: options.lease ?? defaults.lease,
    attemptTimeout: options.attemptTimeout ?? defaults.attemptTimeout,
  });
}
