/** Declares a named set of recurring jobs, in as few SyncSchedules requests as its size allows. */
import { create, toBinary, type MessageInitShape } from "@bufbuild/protobuf";
import type { Carillon } from "./client.js";
import { CarillonError, isTooLarge } from "./errors.js";
import { checkFields } from "./fields.js";
import { JobSpecSchema, type JobSpec } from "./gen/carillon/v1/job_pb.js";
import type { WarningHandler } from "./warnings.js";

// The limits of one request, which keep it well within the time of a try.
const maxJobs = 2500;
const maxBytes = 8 << 20;

/** Options of {@link syncSchedules}. */
export interface SyncOptions {
  /** A positive integer that grows with each deploy, such as a build number or a commit time. */
  version: number;
  /** The tenant of all the jobs. */
  tenant?: string;
  /** Receives the warning that the version is outdated. Default: `console.warn`. */
  onWarning?: WarningHandler;
  /** Aborts the call. */
  signal?: AbortSignal;
}

/**
 * Creates or updates a set's recurring jobs, which are keyed by id, and deletes those that it no longer declares. Every instance of a
 * program can call it at its start. If a higher version has been synced, it changes nothing, warns and returns false.
 *
 * Nothing changes if a job is invalid or belongs to another set. After any other error, call it again to finish.
 */
export async function syncSchedules(
  carillon: Carillon,
  name: string,
  jobs: Record<string, MessageInitShape<typeof JobSpecSchema>>,
  options: SyncOptions,
): Promise<boolean> {
  if (!name || !Number.isSafeInteger(options?.version) || options.version < 1) {
    throw new RangeError("a schedule set needs a name, and a version that is an integer from 1 to 2^53-1");
  }
  // A Map or a promise would look like an empty set, and delete every job.
  if (Object.prototype.toString.call(jobs) !== "[object Object]") {
    throw new TypeError("the jobs of a schedule set must be an object whose keys are their ids");
  }
  const specs = Object.entries(jobs).map(([id, job]) => {
    checkFields(JobSpecSchema, job, `job "${id}"`);
    if ((job.id || id) !== id) {
      throw new RangeError(`job "${id}" must not have another id`);
    }
    return { ...create(JobSpecSchema, job), id };
  });
  const newer = await syncInParts(carillon, name, specs, options);
  if (newer) {
    const { version, onWarning = ({ message }) => console.warn(message) } = options;
    const ignored = `schedule set ${name} is at version ${newer}, so version ${version} was ignored`;
    onWarning({ code: "schedule_set_outdated", message: `${ignored}; to roll back, delete the job carillon.schedules.${name} first` });
  }
  return !newer;
}

/** The fields that differ between the requests for one set. */
interface Part {
  jobs: JobSpec[];
  partial?: boolean;
  validateOnly?: boolean;
  otherIds?: string[];
  resumeToken?: string;
}

/** Returns the set's version if that is higher, or else 0. If a proxy refuses a request's size, it starts again with smaller parts. */
async function syncInParts(carillon: Carillon, name: string, jobs: JobSpec[], { tenant, version, signal }: SyncOptions): Promise<bigint> {
  let requests = requestsFor(jobs, maxBytes);
  for (let request; (request = requests.shift());) {
    try {
      const response = await carillon.jobs.syncSchedules({ name, tenant, version: BigInt(version), ...request }, { signal });
      if (response.newerVersion) {
        return response.newerVersion;
      }
      if (response.resumeToken) {
        requests.unshift({ ...request, resumeToken: response.resumeToken });
      }
    } catch (error) {
      if (!(error instanceof CarillonError)) {
        throw error;
      }
      if (!isTooLarge(error) || request.jobs.length < 2) {
        throw Object.assign(error, { message: `schedule set ${name}: ${error.message}`, notApplied: false });
      }
      requests = requestsFor(jobs, request.jobs.reduce((sum, job) => sum + sizeOf(job), 0) / 2);
    }
  }
  return 0n;
}

const sizeOf = (job: JobSpec) => toBinary(JobSpecSchema, job).length;

/** Returns the requests that declare a set, in order. */
function requestsFor(all: JobSpec[], limit: number): Part[] {
  let part: JobSpec[] = [];
  const parts = [part];
  let used = 0;
  for (const job of all) {
    const size = sizeOf(job);
    if (part.length === maxJobs || (part.length > 0 && used + size > limit)) {
      parts.push((part = []));
      used = 0;
    }
    part.push(job);
    used += size;
  }
  if (parts.length === 1) {
    return [{ jobs: all }];
  }
  return [
    ...parts.map((jobs) => ({ jobs, partial: true, validateOnly: true })),
    ...parts.map((jobs) => ({ jobs, partial: true })),
    { jobs: all.slice(0, 1), otherIds: all.slice(1).map(({ id }) => id) },
  ];
}
