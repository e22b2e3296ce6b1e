/** Named sets of recurring jobs. client/schedule_set.go explains the protocol, which all SDKs share. */
import { create, type MessageInitShape } from "@bufbuild/protobuf";
import type { Carillon } from "./client.js";
import { CarillonError, Code } from "./errors.js";
import { checkFields } from "./fields.js";
import { JobSpecSchema, type Job, type JobSpec } from "./gen/carillon/v1/job_pb.js";
import { every } from "./schedule.js";
import type { WarningHandler } from "./warnings.js";

const setLabel = "carillon/schedule-set";
const versionLabel = "carillon/schedule-version";
const markerPrefix = "carillon.schedules.";
const neverDueMs = 99 * 365 * 86_400_000;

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
  const specs = new Map<string, JobSpec>();
  for (const [id, job] of Object.entries(jobs)) {
    checkFields(JobSpecSchema, job, `job "${id}"`);
    const spec = create(JobSpecSchema, job);
    if (id.startsWith(markerPrefix)) {
      throw new RangeError(`the id "${id}" must not begin with ${markerPrefix}`);
    }
    if (spec.schedule?.when.case !== "every" && spec.schedule?.when.case !== "cron") {
      throw new TypeError(`job "${id}" needs a recurring schedule`);
    }
    specs.set(id, { ...spec, labels: { ...spec.labels, [setLabel]: name, [versionLabel]: String(options.version) } });
  }
  return new ScheduleSync(carillon.jobs, name, specs, { ...options, tenant: options.tenant || "default" }).run();
}

/** One call of syncSchedules. */
class ScheduleSync {
  readonly #jobs: Carillon["jobs"];
  readonly #name: string;
  readonly #markerId: string;
  readonly #specs: Map<string, JobSpec>;
  readonly #options: SyncOptions;
  readonly #created: Job[] = [];

  constructor(jobs: Carillon["jobs"], name: string, specs: Map<string, JobSpec>, options: SyncOptions) {
    this.#jobs = jobs;
    this.#name = name;
    this.#markerId = markerPrefix + name;
    this.#specs = specs;
    this.#options = options;
  }

  async run(): Promise<boolean> {
    // Another instance may be first at every job.
    for (let tries = 0; tries < this.#specs.size + 10; tries++) {
      const marker = await this.#get(this.#markerId);
      if (versionOf(marker) > this.#options.version) {
        await this.#giveWay(versionOf(marker));
        return false;
      }
      if (
        await this.#write(marker)
          .then(() => this.#prune())
          .catch(ignore(Code.Aborted, Code.NotFound))
      ) {
        return true;
      }
    }
    throw new CarillonError(`schedule set ${this.#name} keeps changing; give different declarations different versions`, Code.Aborted);
  }

  async #write(marker: Job | undefined): Promise<void> {
    const plan = [];
    for (const [id, spec] of this.#specs) {
      const current = await this.#get(id);
      const owner = current?.labels[setLabel] ?? this.#name;
      if (owner !== this.#name) {
        throw new CarillonError(`job ${id} belongs to schedule set ${owner}; remove it there, or use another id`, Code.AlreadyExists);
      }
      await this.#put(id, spec, current, { validateOnly: true });
      plan.push({ id, spec, current });
    }
    const queue = (plan[0]?.spec ?? marker)?.queue;
    const labels = { [versionLabel]: String(this.#options.version) };
    await this.#put(this.#markerId, create(JobSpecSchema, { queue, labels, schedule: every(neverDueMs) }), marker);
    for (const { id, spec, current } of plan) {
      const job = await this.#put(id, spec, current);
      if (job && !current) {
        this.#created.push(job);
      }
    }
  }

  /** Returns false if another version has taken over. */
  async #prune(): Promise<boolean> {
    const { tenant, signal, version } = this.#options;
    const label = [`${setLabel}=${this.#name}`];
    const obsolete = [];
    let pageToken = "";
    do {
      const page = await this.#jobs.listJobs({ tenant, label, recurring: true, pageSize: 1000, pageToken }, { signal });
      obsolete.push(...page.jobs.filter(({ id }) => !this.#specs.has(id)));
      pageToken = page.nextPageToken;
    } while (pageToken);
    if (versionOf(await this.#get(this.#markerId)) !== version) {
      return false;
    }
    for (const job of obsolete) {
      await this.#delete(job);
    }
    return true;
  }

  async #giveWay(stored: number): Promise<void> {
    for (const job of this.#created) {
      await this.#delete(job).catch(ignore(Code.Aborted));
    }
    const { version, onWarning = ({ message }) => console.warn(message) } = this.#options;
    const ignored = `schedule set ${this.#name} is at version ${stored}, so version ${version} was ignored`;
    onWarning({ code: "schedule_set_outdated", message: `${ignored}; to roll back, delete the job ${this.#markerId} first` });
  }

  async #get(id: string): Promise<Job | undefined> {
    const { tenant, signal } = this.#options;
    return (await this.#jobs.getJob({ id, tenant }, { signal }).catch(ignore(Code.NotFound)))?.job;
  }

  async #put(id: string, job: JobSpec, current: Job | undefined, { validateOnly = false } = {}): Promise<Job | undefined> {
    const { tenant, signal } = this.#options;
    const request = { id, tenant, job, validateOnly, expectedVersion: current?.version, mustNotExist: !current };
    try {
      return (await this.#jobs.putJob(request, { signal })).job;
    } catch (error) {
      if (error instanceof CarillonError) {
        error.message = `schedule ${id}: ${error.message}`;
      }
      throw error;
    }
  }

  async #delete({ id, version }: Job): Promise<void> {
    const { tenant, signal } = this.#options;
    await this.#jobs.deleteJob({ id, tenant, expectedVersion: version }, { signal }).catch(ignore(Code.NotFound));
  }
}

const versionOf = (marker: Job | undefined) => Number(marker?.labels[versionLabel]) || 0;

function ignore(...codes: Code[]): (error: unknown) => undefined {
  return (error) => {
    if (!(error instanceof CarillonError && codes.includes(error.code))) {
      throw error;
    }
  };
}
