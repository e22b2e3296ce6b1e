import { createClient, type Client, type Interceptor, type Transport } from "@connectrpc/connect";
import type { TokenOptions } from "./auth.js";
import { withFailoverEpoch } from "./epoch.js";
import { AccessService } from "./gen/carillon/v1/access_service_pb.js";
import { ActivityService } from "./gen/carillon/v1/activity_service_pb.js";
import { AuditService } from "./gen/carillon/v1/audit_service_pb.js";
import { BacklogService } from "./gen/carillon/v1/backlog_service_pb.js";
import { BackupService } from "./gen/carillon/v1/backup_service_pb.js";
import { BatchService } from "./gen/carillon/v1/batch_service_pb.js";
import { ClusterService } from "./gen/carillon/v1/cluster_service_pb.js";
import { EventService } from "./gen/carillon/v1/event_service_pb.js";
import type { Execution } from "./gen/carillon/v1/execution_pb.js";
import { ExchangeService } from "./gen/carillon/v1/exchange_service_pb.js";
import { ExecutionService } from "./gen/carillon/v1/execution_service_pb.js";
import { JobService } from "./gen/carillon/v1/job_service_pb.js";
import { JournalService, type SignalExecutionResponse, type SignalJobResponse } from "./gen/carillon/v1/journal_service_pb.js";
import { PauseService } from "./gen/carillon/v1/pause_service_pb.js";
import { QueueService } from "./gen/carillon/v1/queue_service_pb.js";
import { ReconcileService } from "./gen/carillon/v1/reconcile_service_pb.js";
import { RegionService } from "./gen/carillon/v1/region_service_pb.js";
import { RepairService } from "./gen/carillon/v1/repair_service_pb.js";
import { RestoreService } from "./gen/carillon/v1/restore_service_pb.js";
import { ScalingService } from "./gen/carillon/v1/scaling_service_pb.js";
import { ScheduleService } from "./gen/carillon/v1/schedule_service_pb.js";
import { SplitService } from "./gen/carillon/v1/split_service_pb.js";
import { StepService } from "./gen/carillon/v1/step_service_pb.js";
import { TenantService } from "./gen/carillon/v1/tenant_service_pb.js";
import { UndeleteService } from "./gen/carillon/v1/undelete_service_pb.js";
import { WorkerService } from "./gen/carillon/v1/worker_service_pb.js";
import { encodePlainJson } from "./json.js";
import { openPlatformKey, serveHealthKey } from "./keys.js";
import type { BlockingLimits, Logger, Platform, ProbedWorker } from "./platform.js";
import { RetryingTransport } from "./retry.js";
import { waitForJob, type WaitOptions } from "./wait.js";
import { warningLogger, type WarningHandler } from "./warnings.js";

/** Answers are read up to this size: a full Claim is 32 MiB. */
export const readMaxBytes = 48 << 20;

/** What `connect` takes for every platform. */
export interface ConnectOptions extends TokenOptions {
  /** See the calls that go out, to add a header say. */
  interceptors?: Interceptor[];
  /** Receives the server's warnings. Default: `console.warn`, for each code at most once a minute. */
  onWarning?: WarningHandler;
  /** Whether calls spread over the nodes that lead shards when none leads most. Otherwise they prefer the first address. Default: true. */
  spread?: boolean;
  /**
   * Whether concurrent creates share requests. Interceptors, a token function and `fetch` run once for a shared request, in the
   * asynchronous context of an arbitrary caller, so turn it on only if they treat all calls alike. Default: true without them.
   */
  merge?: boolean;
}

/** Reports whether creates are merged. By default they are only if none of the application's code would see the shared request. */
export function shouldMerge({ merge, interceptors, token, fetch }: ConnectOptions & { fetch?: unknown }): boolean {
  return merge ?? (!interceptors?.length && typeof token !== "function" && !fetch);
}

/**
 * The API's services over one cluster, as Connect generates them. Calls get an identity if they can have one and have none,
 * are repeated while that is safe, for 30 s unless `timeoutMs` says otherwise, and fail with a `CarillonError`.
 */
export class Carillon {
  readonly jobs: Client<typeof JobService>;
  readonly schedules: Client<typeof ScheduleService>;
  readonly workers: Client<typeof WorkerService>;
  readonly exchanges: Client<typeof ExchangeService>;
  readonly steps: Client<typeof StepService>;
  readonly journals: Client<typeof JournalService>;
  readonly executions: Client<typeof ExecutionService>;
  readonly queues: Client<typeof QueueService>;
  readonly scaling: Client<typeof ScalingService>;
  readonly tenants: Client<typeof TenantService>;
  readonly pauses: Client<typeof PauseService>;
  readonly cluster: Client<typeof ClusterService>;
  readonly access: Client<typeof AccessService>;
  readonly audit: Client<typeof AuditService>;
  readonly backlog: Client<typeof BacklogService>;
  readonly batch: Client<typeof BatchService>;
  readonly activity: Client<typeof ActivityService>;
  readonly events: Client<typeof EventService>;
  readonly backups: Client<typeof BackupService>;
  readonly restores: Client<typeof RestoreService>;
  readonly reconcile: Client<typeof ReconcileService>;
  readonly repairs: Client<typeof RepairService>;
  readonly undeletes: Client<typeof UndeleteService>;
  readonly splits: Client<typeof SplitService>;
  readonly regions: Client<typeof RegionService>;
  /** @internal Is set by `connect` of `/node`. */
  declare readonly [openPlatformKey]?: (limits: BlockingLimits, logger: Logger) => Promise<Platform>;
  /** @internal Is set by `connect` of `/node`. */
  declare readonly [serveHealthKey]?: (address: string, worker: ProbedWorker) => Promise<() => Promise<void>>;
  readonly #close: () => void;

  /** Takes a transport per node, and what closes them. See `connect` of `/node` and `/web`. */
  constructor(nodes: Transport[], close: () => void = () => {}, onWarning: WarningHandler = warningLogger(), spread = true, merge = false) {
    const transport = new RetryingTransport(withFailoverEpoch(nodes), onWarning, { spread, merge });
    this.jobs = createClient(JobService, transport);
    this.schedules = createClient(ScheduleService, transport);
    this.workers = createClient(WorkerService, transport);
    this.exchanges = createClient(ExchangeService, transport);
    this.steps = createClient(StepService, transport);
    this.journals = createClient(JournalService, transport);
    this.executions = createClient(ExecutionService, transport);
    this.queues = createClient(QueueService, transport);
    this.scaling = createClient(ScalingService, transport);
    this.tenants = createClient(TenantService, transport);
    this.pauses = createClient(PauseService, transport);
    this.cluster = createClient(ClusterService, transport);
    this.access = createClient(AccessService, transport);
    this.audit = createClient(AuditService, transport);
    this.backlog = createClient(BacklogService, transport);
    this.batch = createClient(BatchService, transport);
    this.activity = createClient(ActivityService, transport);
    this.events = createClient(EventService, transport);
    this.backups = createClient(BackupService, transport);
    this.restores = createClient(RestoreService, transport);
    this.reconcile = createClient(ReconcileService, transport);
    this.repairs = createClient(RepairService, transport);
    this.undeletes = createClient(UndeleteService, transport);
    this.splits = createClient(SplitService, transport);
    this.regions = createClient(RegionService, transport);
    this.#close = () => {
      transport.drop();
      close();
    };
  }

  /**
   * Waits until a one-shot job has ended, also through an outage of the servers, and returns its execution. Check its `state`:
   * a job that failed does not throw. If a newer job with the same debounce key replaces the job, the execution is that one's.
   */
  waitForJob(id: string, options: WaitOptions = {}): Promise<Execution> {
    return waitForJob(this.activity, id, options);
  }

  /**
   * Sends a signal to a one-shot job, which need not be waiting yet. The payload must be plain JSON. Repeating a signal succeeds, but
   * the same name with another payload fails with `Code.AlreadyExists`.
   */
  async signalJob(
    id: string,
    name: string,
    payload?: unknown,
    options: Omit<WaitOptions, "payloadFormat"> = {},
  ): Promise<SignalJobResponse> {
    const request = { id, name, payload: encodeSignal(payload), tenant: options.tenant, incarnation: options.incarnation };
    return this.journals.signalJob(request, { signal: options.signal });
  }

  /** Is like {@link signalJob}, for an execution of a recurring job or a workflow's step. */
  async signalExecution(
    id: string,
    name: string,
    payload?: unknown,
    options: Pick<WaitOptions, "signal"> = {},
  ): Promise<SignalExecutionResponse> {
    return this.journals.signalExecution({ id, name, payload: encodeSignal(payload) }, options);
  }

  /** Drops connections, and calls that are under way. */
  close(): void {
    this.#close();
  }
}

function encodeSignal(payload: unknown): Uint8Array {
  return encodePlainJson(payload, "the signal's payload", "send plain JSON");
}

/** Splits a list of addresses, `host:port` or URLs with commas between, into URLs without a slash at the end. */
export function parseAddresses(addresses: string, scheme = "http"): string[] {
  return addresses.split(",").map((part) => {
    const text = part.trim();
    const url = new URL(text.includes("://") ? text : `${scheme}://${text}`);
    if (url.protocol !== "http:" && url.protocol !== "https:") {
      throw new TypeError(`address ${text}: want http or https`);
    }
    return url.href.replace(/\/+$/, "");
  });
}
