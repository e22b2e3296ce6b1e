package rpc

import "time"

// These are the limits of the public API. The handlers enforce them, limitTable describes them, docs/reference/limits.md is
// generated from that table, and a test checks each limit from both sides.
const (
	maxIDBytes          = 128
	maxKeyBytes         = 128
	maxFairnessBytes    = 128
	maxExecutionIDBytes = 512

	// DefaultMaxPayloadBytes bounds a job's payload unless Options say otherwise.
	DefaultMaxPayloadBytes = 256 << 10
	// LargestMaxPayloadBytes is the most that Options may allow: a job with all that goes with its payload must fit into one
	// command of the log.
	LargestMaxPayloadBytes = 1 << 20
	maxResultBytes         = 256 << 10
	maxProgressBytes       = 16 << 10
	maxErrorBytes          = 4 << 10
	maxReasonBytes         = 1 << 10
	maxByBytes             = 256 // paused_by, requested_by
	maxContentTypeBytes    = 256
	maxPayloadRefBytes     = 2 << 10

	maxLabels          = 64
	maxLabelKeyBytes   = 63
	maxLabelValueBytes = 256
	maxLabelFilters    = 16

	maxHeaders          = 64
	maxHeaderKeyBytes   = 128
	maxHeaderValueBytes = 4 << 10
	maxHeadersBytes     = 16 << 10

	// maxOtherBytes bounds the body of a health check or of a reflection stream.
	maxOtherBytes = 64 << 10
	// reportReserveBytes is what heartbeats and completions may use beyond maxInflightBytes. Half of it is kept for those of
	// up to smallReportBytes, which is more than the SDKs send in one call.
	reportReserveBytes = 64 << 20
	smallReportBytes   = 10 << 20

	maxBatchItems    = 10_000
	maxBatchBytes    = 32 << 20
	maxInflightBytes = 256 << 20
	maxDeadLetterIDs = 1_000
	maxClaim         = 1_000
	maxClaimQueues   = 64
	maxClaimBytes    = 32 << 20
	// defaultClaimBytes is safely below the 4 MiB that gRPC clients accept by default.
	defaultClaimBytes = 3 << 20
	maxPageSize       = 1_000
	defaultPageSize   = 100
	// maxPayloadPage executions with the largest payloads that a server may accept fit into a message.
	maxPayloadPage    = 16
	maxTopTenants     = 100
	maxTopHot         = 100
	maxViolations     = 32
	maxViolationBytes = 1 << 10
	// maxParts limits the nested messages in a request, and is checked before decoding: an empty item takes two bytes on the
	// wire but a hundred in memory. A batch of 10,000 fully populated items stays below it.
	maxParts = 200_000

	// maxCronBytes bounds a calendar schedule as it is stored.
	maxCronBytes            = 32 << 10
	maxCatchUpPerMinute     = 60_000
	defaultCatchUpPerMinute = 60
	maxFailuresInARow       = 1_000
	maxPreviewed            = 1_000
	defaultPreviewed        = 10

	// maxPauseRules is limited because every shard keeps all rules in memory and checks them before an execution starts.
	maxPauseRules = 1_000

	// defaultBackfill is the default for a backfill's max_occurrences. The maximum is fsm.MaxBackfill.
	defaultBackfill = 1_000

	maxPriority     = 9
	defaultPriority = 5
	// triggerPriority is the priority that admission control assumes for a trigger, because the job has not been read yet.
	triggerPriority = defaultPriority
	// maxShareWeight must match the limit in package dispatch.
	maxShareWeight      = 1_000
	maxFloorPercent     = 10
	defaultFloorPercent = 1
	// maxConcurrency bounds how many executions of a queue are to run at once.
	maxConcurrency = 1_000_000
	// maxQuota is the largest value of a tenant's quota, 1 Pi.
	maxQuota = 1 << 50

	minAttempts     = 1
	maxAttempts     = 1_000
	defaultAttempts = 5
	// defaultMaxLost allows for one lease lost to a crashed machine and a second to a restart. A third consecutive loss is
	// blamed on the execution. It is less than defaultAttempts, so that such an execution ends as poisoned rather than as
	// failed.
	defaultMaxLost = 3
	minFactor      = 1_000
	maxFactor      = 10_000
	defaultFactor  = 2_000
	maxJitter      = 1_000
	defaultJitter  = 100

	defaultFirstDelay = time.Second
	maxFirstDelay     = 24 * time.Hour
	defaultMaxDelay   = time.Hour
	maxRetryDelay     = 7 * 24 * time.Hour

	minLease            = time.Second
	maxLease            = 24 * time.Hour
	defaultLease        = 30 * time.Second
	maxWait             = 60 * time.Second
	largestMaxStaleness = 24 * time.Hour

	year    = 365*24*time.Hour + 6*time.Hour
	horizon = 100 * year

	minInterval       = time.Second
	maxInterval       = horizon
	maxSpread         = 24 * time.Hour
	maxStartDeadline  = year
	minAttemptTimeout = time.Second
	maxAttemptTimeout = 30 * 24 * time.Hour
	minRetryElapsed   = time.Second
	maxRetryElapsed   = year
	minRetention      = time.Hour
	minJobRetention   = time.Minute
	minShedAfter      = time.Second
	maxShedAfter      = 30 * 24 * time.Hour
	maxRetention      = year
	maxWindow         = year
)

// Limit is one row of the table of limits.
type Limit struct {
	// Name is stable: tests and docs refer to it.
	Name string
	// Fields lists the fields that the limit applies to, as error details name them.
	Fields string
	// Range describes the accepted values, with their unit.
	Range string
	// Default is the value used for an unset field. It is empty if there is none.
	Default string
	// Beyond describes what happens when the limit is exceeded.
	Beyond string
}

const refused = "`invalid_argument`"

// limitTable is the source of docs/reference/limits.md.
var limitTable = []Limit{
	{"id", "`id`, `job_id`, `tenant`, `queue`, `worker`, `name`", "1 to 128 characters of `[A-Za-z0-9._:@+{}-]`", "tenant and queue: `default`; job id: derived from the idempotency key, or generated", refused},
	{"idempotency_key", "`idempotency_key`, `request_id`, `claim_id`", "at most 128 printable ASCII characters", "", refused},
	{"execution_id", "`execution_id`, `id` of an execution", "at most 512 characters, exactly as returned by the server", "", refused},
	{"job_key", "`unique_key`, `debounce_key`", "at most 128 bytes of UTF-8 without NUL", "", refused},
	{"fairness_key", "`fairness_key`", "at most 128 bytes of UTF-8 without NUL", "", refused},
	{"payload", "`payload`", "at most 256 KiB; an operator can raise the limit to 1 MiB", "", refused},
	{"content_type", "`content_type`", "at most 256 printable ASCII characters", "", refused},
	{"payload_ref", "`payload_ref`", "at most 2,048 bytes of UTF-8 without NUL; cannot be combined with `payload`", "", refused},
	{"result", "`succeeded.result`", "at most 256 KiB", "", refused + ", and the attempt is recorded as failed"},
	{"progress", "`progress`", "at most 16 KiB", "", refused},
	{"error", "`failed.error`", "at most 4,096 bytes of UTF-8", "", "truncated; invalid UTF-8 is replaced"},
	{"reason", "`reason`, `pause_reason`, `error_contains`", "at most 1,024 bytes of UTF-8 without NUL", "", refused},
	{"paused_by", "`paused_by`, `requested_by`", "at most 256 bytes of UTF-8 without NUL", "", refused},
	{"pause_until", "`until` and `pause_until` of a pause", "in the future, at most 100 years ahead; rounded up to the millisecond", "paused until resumed", refused},
	{"labels", "`labels`", "at most 64 labels", "", refused},
	{"label_key", "`labels`", "1 to 63 bytes of UTF-8 without NUL or `=`", "", refused},
	{"label_value", "`labels`", "at most 256 bytes of UTF-8 without NUL", "", refused},
	{"label_filters", "`label`", "at most 16 filters; a pause rule needs at least 1 and cannot repeat a key", "", refused},
	{"pause_rules", "`rule` of CreatePauseRule", "at most 1,000 pause rules per cluster; expired rules count until they are deleted", "", "`failed_precondition`"},
	{"headers", "`headers`", "at most 64 headers", "", refused},
	{"header_key", "`headers`", "1 to 128 bytes of UTF-8 without NUL", "", refused},
	{"header_value", "`headers`", "at most 4,096 bytes of UTF-8 without NUL", "", refused},
	{"headers_total", "`headers`", "at most 16 KiB, keys and values together", "", refused},
	{"priority", "`priority`", "0 to 9", "5", refused},
	{"instant", "`schedule.at`, `every.anchor`, `every.start`, `every.end`, `cron.start`, `cron.end`, `snoozed.until`, `from`, `to`", "from 1970 to 100 years ahead; rounded up to the millisecond", "", refused},
	{"delay", "`schedule.delay`, `snoozed.delay`", "0 to 100 years; rounded up to the millisecond", "", refused},
	{"interval", "`every.interval`", "1 s to 100 years, in whole milliseconds", "", refused},
	{"cron_lines", "`cron.lines`", "1 to 16 cron expressions", "", refused},
	{"cron_line", "`cron.lines`, `cron.exclude.lines`", "at most 2,048 bytes, and 160 items per list; must match a time between 1970 and 2199", "", refused},
	{"cron_zone", "`cron.zone`", "an IANA time zone name, such as `Europe/Berlin`", "UTC", refused},
	{"exclude_dates", "`cron.exclude.dates`", "at most 400, years 1970 to 2199", "", refused},
	{"exclude_lines", "`cron.exclude.lines`", "at most 4 cron expressions", "", refused},
	{"cron_bytes", "`schedule.cron`", "at most 32 KiB in total", "", refused},
	{"spread", "`schedule.spread` (jitter)", "0 to 24 h; recurring jobs only", "0", refused},
	{"max_fires_per_day", "`schedule.max_fires_per_day`, and the server's `--max-fires-per-day`", "compared with the number of occurrences on the busiest day of the next year; recurring jobs only", "no limit", refused + ", with the count and the next times"},
	{"catch_up_per_minute", "`catch_up_per_minute`", "1 to 60,000; recurring jobs with `CATCH_UP_ALL`", "60", refused},
	{"pause_after_failures", "`pause_after_failures`", "at most 1,000; recurring jobs only", "0: never", refused},
	{"preview", "`count` of PreviewSchedule", "1 to 1,000; fewer are returned if more than 100,000 times are skipped in between", "10", refused},
	{"catch_up_window", "`catch_up_window`", "more than 0, at most 1 year", "no limit", refused},
	{"max_attempts", "`retry.max_attempts`", "1 to 1,000", "5", refused},
	{"max_lost", "`retry.max_lost`", "1 to 20", "3", refused},
	{"first_delay", "`retry.first_delay`", "0 to 24 h", "1 s", refused},
	{"factor", "`retry.factor_thousandths`", "1,000 to 10,000", "2,000: doubling", refused},
	{"max_delay", "`retry.max_delay`", "0 to 7 days", "1 h, or `first_delay` if that is longer", refused},
	{"max_elapsed", "`retry.max_elapsed`", "1 s to 1 year", "no limit", refused},
	{"jitter", "`retry.jitter_thousandths`", "0 to 1,000", "100", refused},
	{"retry_after", "`failed.retry_after`", "0 to 7 days", "the retry policy's backoff", refused},
	{"lease", "`lease`, `extend`", "1 s to 24 h", "job: 30 s; claim: each job's own lease; heartbeat: the duration originally granted", refused},
	{"attempt_timeout", "`attempt_timeout` of a job or queue", "1 s to 30 days", "the queue's, or no limit", refused},
	{"start_deadline", "`start_deadline`", "more than 0, at most 1 year", "never", refused},
	{"retention", "`retention`, `dead_retention`", "1 h to 1 year; a job's `retention`: from 1 min, but a one-shot job is kept for at least 1 h", "the queue's, else the tenant's, else 3 days; `dead_retention`: 30 days", refused},
	{"shares", "`priority_shares.weights`, a tenant's `weight`", "1 to 1,000; give either ten priority weights or none", "priorities: 2, 3, 5, 7, 10, 15, 22, 33, 50, 75; a tenant: 1", refused},
	{"floor", "`priority_shares.floor_percent`", "1 to 10; only with `strict`", "1", refused},
	{"concurrency", "`concurrency`, `key_concurrency` of a queue", "1 to 1,000,000", "no limit", refused},
	{"start_rate", "`start_rate` of a queue or tenant, `key_start_rate` of a queue (rate limits)", "1 to 1,000,000 starts per period of 1 ms to 24 h", "no limit; `per`: 1 s", refused},
	{"quota", "`max_pending_jobs`, `max_ready_executions`, `max_stored_bytes` of a tenant", "1 to 1,125,899,906,842,624 (1 PiB)", "no limit", refused},
	{"batch_items", "`items`", "1 to 10,000 items", "", refused},
	{"batch_bytes", "the request message of a batch call", "at most 32 MiB", "", refused + " if `Content-Length` was sent, otherwise `resource_exhausted`"},
	{"refused_bytes", "the body of an oversized request over HTTP/1.1", "up to 64 MiB are read and discarded within 10 s, so that the client receives the error", "", "the connection is closed"},
	{"other_bytes", "the body of a health check, a reflection stream or a request for metrics", "at most 64 KiB, before and after decompression", "", "`resource_exhausted`; `/healthz`, `/readyz` and `/metrics` ignore the body"},
	{"request_headers", "the request line and HTTP headers", "at most 32 KiB, within 10 s; over HTTP/2 within 35 s", "", "HTTP 431, or the connection is closed"},
	{"slow_body", "sending a request's body", "at most 10 s behind a minimum rate of 64 KiB/s", "", "`unavailable` with a retry hint"},
	{"unread_answer", "reading a response", "at most 30 s behind a minimum rate of 64 KiB/s", "", "the stream or connection is closed, and a claim's leases are released"},
	{"parts", "nested messages and values in one request, at any depth", "at most 200,000 messages, and 2,000,000 values in lists and maps; in JSON, fields count as values", "", refused},
	{"inflight_bytes", "all requests that a node is receiving or processing", "256 MiB in total, counted as the bytes arrive; a compressed request counts at its largest possible size until it is decoded. Heartbeats and completions may use another 64 MiB (32 MiB if the request exceeds 10 MiB), and beyond that evict requests from slow clients", "", "`resource_exhausted` with a retry hint"},
	{"turns", "`schedule` with exclusions or `GAP_SKIP`, previews, and calls that count a job's occurrences", "at most half of the CPUs evaluate schedules at once, a batch's items one at a time; a call waits up to 2 s for a free slot", "", "`resource_exhausted` with a retry hint; the call has no effect"},
	{"dead_letter_ids", "`execution_ids`", "at most 1,000", "", refused},
	{"claim", "`max_executions`", "1 to 1,000", "1", refused},
	{"claim_bytes", "`max_bytes`, the total size of a claim's leases", "at most 32 MiB; the first lease may exceed it", "3 MiB", refused},
	{"claim_queues", "`queues`", "1 to 64", "", refused},
	{"claim_weights", "`weights` of a claim", "1 to 1,000, only for queues listed in the claim", "1", refused},
	{"wait", "`wait`", "0 to 60 s", "0; WaitJob: 30 s", refused},
	{"staleness", "`max_staleness`", "1 ms to 24 h", "no limit with `stale`, and otherwise an up-to-date read", refused},
	{"waiters", "calls that wait for a result", "at most 10,000 per node", "", "`resource_exhausted` with a retry hint"},
	{"identity_share", "one identity, while authentication is enforced", "another waiting call only while it has fewer than remain free, so at most half of a node's: 500 for events, 5,000 for results, 10,000 claims and 2,048 for the audit log. The same rule gives the operator of some tenants at most 500 pause rules. 192 MiB of `inflight_bytes`", "", "`resource_exhausted` with a retry hint; `unavailable` for the audit log; `failed_precondition` for pause rules"},
	{"queue_search", "the search for a job's executions in queues outside the caller's grants", "100,000 unfinished executions per shard", "", "the grant for the job's own queue is enough; running executions are searched first"},
	{"disk_reserve", "new jobs, triggers and backfills", "while every node that stores the job's shard has its [disk reserve](../operations/running.md#disk-space) free; `--disk-reserve-bytes` is 0 to 16 TiB", "2 % of the volume, from 1 to 8 GiB, but at most a tenth of it", "`resource_exhausted` with a retry hint"},
	{"mask_paths", "nested paths in `update_mask`", "at most 300", "", refused},
	{"cancel_tasks", "unfinished CancelExecutions tasks, including dry runs", "at most 16 per tenant", "", "`resource_exhausted`"},
	{"listed_workers", "ListWorkers", "25,000 names per node, counting each worker and each of its queues", "", "further workers are not listed, and `incomplete` is set"},
	{"throughput_window", "GetThroughput's `window`", "1 minute to 24 hours", "15 minutes", refused},
	{"throughput_sources", "GetThroughput", "256 combinations of tenant and queue per node and step", "", "the others count only in the unfiltered total; a filtered response has `incomplete` set"},
	{"view_pages", "the work for one page of a view", "ListUpcomingRuns: 20,000 timers divided among the shards, at least 2,000 each; ListFailures: about 32 MiB of events and 2,000 executions; `with_last_run`: about 20,000 reads per shard", "", "the page is short or empty, and has a token"},
	{"load_horizon", "`horizon` and `bucket_width` of GetUpcomingLoad", "1 min to 14 days; whole minutes up to 24 h, and at least 1/1,440 of the horizon", "24 h; at most about 48 buckets", refused},
	{"load_work", "the work for one GetUpcomingLoad call", "about 700,000 rows or 300 ms; a node runs one call at a time and keeps 16 counts", "", "the response is an estimate, which the next call improves; `resource_exhausted` after waiting 10 s for other calls"},
	{"dead_groups", "GroupDeadLetters", "20,000 dead letters or 32 MiB divided among the shards, unless `count_all` is set; the 100 largest of 1,000 groups are listed, each with 10 queues; a node runs one call with `count_all` at a time", "", "`incomplete` is set; dead letters of other groups are only in `count`; `resource_exhausted` after waiting 10 s for other calls"},
	{"backfill", "`max_occurrences`", "1 to 100,000; 1 to 1,000 with `OVERLAP_QUEUE_ALL`", "1,000", refused + "; a range with more occurrences is also rejected, with their count"},
	{"apply_file", "the files of `carillon apply`", "1 GiB and 1,000,000 jobs in total, 32 MiB per document; see [input limits](cli.md#input-limits)", "", "rejected by the command"},
	{"page_size", "`page_size`", "1 to 1,000", "100", refused},
	{"top_tenants", "`top_tenants`", "0 to 100; at most 200,000 jobs are counted per shard", "0: none are counted", refused},
	{"top_hot", "`top_hot`", "0 to 100; a leader tracks about 1,000 tenants and fairness keys per shard and per ten-second window", "0: none are returned", refused},
}
