package limits

import (
	"fmt"
	"regexp"

	"github.com/carillon-scheduler/carillon/internal/api/joboption"
)

// Limit is one row of the table of limits.
type Limit struct {
	// Name is stable: tests refer to it.
	Name string
	// Fields lists the fields that the limit applies to, as error details name them.
	Fields string
	// Range describes the accepted values, with their unit.
	Range string
	// Default is the value used for an unset field. It is empty if there is none.
	Default string
	// Beyond describes what happens when the limit is exceeded. It is empty if the call just fails with invalid_argument.
	Beyond string
}

// Section holds the limits of one subject.
type Section struct {
	Title  string
	Limits []Limit
}

// optionLimits returns a row for each job option that is declared with a range.
func optionLimits() (rows []Limit) {
	for _, o := range joboption.All {
		row := Limit{Name: o.Name, Fields: "`" + o.Name + "`", Default: o.Unset}
		switch {
		case o.Duration.IsSet():
			row.Range = durationRange(o)
		case o.Number.IsSet():
			row.Range = fmt.Sprintf("%d to %d", o.Number.Min, o.Number.Max)
		default:
			continue
		}
		if o.Note != "" {
			row.Range += "; " + o.Note
		}
		rows = append(rows, row)
	}
	return rows
}

var numberAndUnit = regexp.MustCompile(`(\d)([a-z])`)

func durationRange(o *joboption.Option) string {
	return numberAndUnit.ReplaceAllString(ShowSpan(o.Duration.Min)+" to "+ShowSpan(o.Duration.Max), "$1 $2")
}

// Table is the source of docs/reference/limits.md.
var Table = []Section{
	{"Names and text", []Limit{
		{"id", "`id`, `job_id`, `tenant`, `queue`, `worker`, `name`", "1 to 128 characters of `[A-Za-z0-9._:@+{}-]`", "tenant and queue: `default`", ""},
		{"idempotency_key", "`idempotency_key`, `request_id`, `claim_id`", "128 printable ASCII characters", "", ""},
		{"execution_id", "`execution_id`, `id` of an execution", "512 characters", "", ""},
		{"job_key", "`unique_key`, `debounce_key`, `sequence_key`", "128 bytes of text", "", ""},
		{"fairness_key", "`fairness_key`", "128 bytes of text", "", ""},
		{"reason", "`reason`, `pause_reason`, `error_contains`", "1,024 bytes of text", "", ""},
		{"paused_by", "`paused_by`, `requested_by`", "256 bytes of text", "", ""},
	}},
	{"Job contents", []Limit{
		{"payload", "`payload`", "256 KiB; an operator can allow 1 MiB", "", ""},
		{"content_type", "`content_type`", "256 printable ASCII characters", "", ""},
		{"payload_ref", "`payload_ref`", "2,048 bytes of text", "", ""},
		{"labels", "`labels`", "64 labels", "", ""},
		{"label_key", "a label's key", "1 to 63 bytes of text without `=`", "", ""},
		{"label_value", "a label's value", "256 bytes of text", "", ""},
		{"headers", "`headers`", "64 headers", "", ""},
		{"header_key", "a header's key", "1 to 128 bytes of text", "", ""},
		{"header_value", "a header's value", "4,096 bytes of text", "", ""},
		{"headers_total", "all header keys and values", "16 KiB", "", ""},
	}},
	{"Job options", optionLimits()},
	{"Schedules", []Limit{
		{"instant", "`schedule.at`, `every.anchor`, `every.start`, `every.end`, `cron.start`, `cron.end`, `snoozed.until`, `from`, `to`", "from 1970 to 100 years ahead", "", ""},
		{"delay", "`schedule.delay`, `snoozed.delay`", "0 to 100 years", "", ""},
		{"interval", "`every.interval`", "1 s to 100 years, in whole milliseconds", "", ""},
		{"cron_lines", "`cron.lines`", "1 to 16 cron expressions", "", ""},
		{"cron_line", "`cron.lines`, `cron.exclude.lines`", "2,048 bytes, and 160 items per list; must match a time between 1970 and 2199", "", ""},
		{"cron_zone", "`cron.zone`", "an IANA time zone name, such as `Europe/Berlin`", "UTC", ""},
		{"exclude_dates", "`cron.exclude.dates`", "400, years 1970 to 2199", "", ""},
		{"exclude_lines", "`cron.exclude.lines`", "4 cron expressions", "", ""},
		{"cron_bytes", "`schedule.cron`", "32 KiB in total", "", ""},
		{"spread", "`schedule.spread` (jitter)", "0 to 24 h", "0", ""},
		{"max_fires_per_day", "`schedule.max_fires_per_day`, `--max-fires-per-day`", "at least the occurrences on the busiest day of the next year", "no limit", ""},
		{"catch_up_per_minute", "`catch_up_per_minute`", "1 to 60,000", "60", ""},
		{"catch_up_window", "`catch_up_window`", "more than 0, at most 1 year", "no limit", ""},
		{"pause_after_failures", "`pause_after_failures`", "1,000", "never", ""},
		{"pause_until", "`until` and `pause_until` of a pause", "in the future, at most 100 years ahead", "paused until resumed", ""},
		{"debounce_max_wait", "`debounce_max_wait`", "1 s to 1 year", "no limit", ""},
		{"backfill", "a backfill's `max_occurrences`", "1 to 100,000; 1 to 1,000 with `OVERLAP_QUEUE_ALL`", "1,000", ""},
		{"preview", "`count` of PreviewSchedule", "1 to 1,000; fewer are returned if more than 100,000 times are skipped in between", "10", ""},
	}},
	{"Retries, timeouts and retention", []Limit{
		{"max_attempts", "`retry.max_attempts`", "1 to 1,000", "20", ""},
		{"max_lost", "`retry.max_lost`", "1 to 20", "3", ""},
		{"first_delay", "`retry.first_delay`", "0 to 24 h", "1 s", ""},
		{"factor", "`retry.factor_thousandths`", "1,000 to 10,000", "2,000: doubling", ""},
		{"max_delay", "`retry.max_delay`", "0 to 7 days; 0 lets delays grow to 366 days", "10 min, or `first_delay` if that is longer", ""},
		{"max_elapsed", "`retry.max_elapsed`", "1 s to 1 year", "no limit", ""},
		{"jitter", "`retry.jitter_thousandths`", "0 to 1,000", "100", ""},
		{"retry_after", "`failed.retry_after`", "0 to 7 days", "the retry policy's backoff", ""},
		{"wait_for_upgrade", "`failed.wait_for_upgrade`", "0 to 7 days", "no wait", ""},
		{
			"claim_lease", "`lease` of a claim, `extend`", durationRange(joboption.Lease),
			"claim: each job's own lease; heartbeat: the duration originally granted", "",
		},
		{"queue_attempt_timeout", "`attempt_timeout` of a queue", durationRange(joboption.AttemptTimeout), "no limit", ""},
		{
			"queue_retention", "`retention` of a queue or tenant, `dead_retention`", "1 h to 1 year",
			"the tenant's, else 3 days; `dead_retention`: until purged", "",
		},
	}},
	{"Priorities, queues and tenants", []Limit{
		{"shares", "`priority_shares.weights`, a tenant's `weight`", "1 to 1,000; give either ten priority weights or none", "priorities: 2, 3, 5, 7, 10, 15, 22, 33, 50, 75; a tenant: 1", ""},
		{"floor", "`priority_shares.floor_percent`", "1 to 10; only with `strict`", "1", ""},
		{"concurrency", "`concurrency`, `key_concurrency` of a queue", "1 to 1,000,000", "no limit", ""},
		{"start_rate", "`start_rate` of a queue or tenant, `key_start_rate` of a queue (rate limits)", "1 to 1,000,000 starts per period of 1 ms to 24 h", "no limit; `per`: 1 s", ""},
		{"shed_after", "`shed_after` of a queue", "1 s to 30 days", "never", ""},
		{"quota", "`max_pending_jobs`, `max_ready_executions`, `max_stored_bytes` of a tenant", "1 to 2^50 (1 PiB)", "no limit", ""},
	}},
	{"Claims", []Limit{
		{"claim", "`max_executions`", "1 to 1,000", "1", ""},
		{"claim_prefetch", "`prefetch`", "`max_executions`; `wait` must be 0", "0", ""},
		{"claim_bytes", "`max_bytes`, the total size of a claim's leases", "32 MiB; the first lease may exceed it", "3 MiB", ""},
		{"claim_queues", "`queues`", "1 to 64", "", ""},
		{"claim_weights", "`weights` of a claim", "1 to 1,000, only for queues listed in the claim", "1", ""},
		{"wait", "`wait`", "0 to 60 s", "0; WaitJob: 30 s; CreateJob: no wait", ""},
		{"exchange", "an Exchange request", "1,000 `items` and 1 MiB; `claim.wait` must be 0", "", ""},
	}},
	{"Results and logs", []Limit{
		{"result", "`succeeded.result`", "256 KiB", "", "`invalid_argument`, and the attempt is recorded as failed; the SDKs, `work` and `relay` truncate it instead"},
		{"progress", "`progress`", "16 KiB", "", ""},
		{"error", "`failed.error`", "4,096 bytes of UTF-8", "", "truncated; invalid UTF-8 is replaced"},
		{"error_type", "`failed.error_type`", "256 bytes of UTF-8", "", "truncated"},
		{"error_location", "`failed.error_location`", "512 bytes of UTF-8", "", "the end is kept"},
		{"log_line", "`logs.text`", "4,096 bytes of UTF-8", "", "truncated; the SDKs continue a long line in the next one"},
		{"logs", "`logs`, the lines of an attempt", "the first 16 KiB and the last 48 KiB, counting 32 bytes more for each line, of the first four and the last four attempts that logged", "", "the rest is removed, and `omitted_before` or `attempts_omitted` is set"},
	}},
	{"Workflows", []Limit{
		{"steps", "`steps`", "100 steps of 256 KiB in total, and 1 MiB with the job's `payload`; a requeue can repeat as many", "", ""},
		{"step_name", "`steps.name`", "1 to 64 characters of `[A-Za-z0-9_-]`", "", ""},
		{"parallelism", "`steps.parallelism`", "1 to 1,000, and 10,000 over all steps, where a step without `for_each` counts as 1", "100", ""},
		{"step_input", "what `for_each` and `payload_from` read", "100,000 items per run; 256 KiB per payload", "", "the step fails"},
	}},
	{"Durable steps", []Limit{
		{"journal", "an execution's [durable steps](../guides/durable-steps.md) and signals", "2,000 entries and 8 MiB; a name has 128 bytes and a value 256 KiB; children nest 8 deep", "", "`invalid_argument`, which the SDKs turn into a dead letter; a signal to a full journal: `failed_precondition`"},
		{"journal_names", "RecordJournal's `items`, `snoozed.awaits`, a `wait`, an `interruption`, `forget`", "1,000 items or awaited entries; 100 signals and children in a wait, and 1,000 in concurrent waits; 2,000 interrupted calls; 100 names to forget", "", "`invalid_argument`; concurrent waits: a dead letter"},
		{"journal_margin", "the outcome of a function that was called while its journal had room (`had_room`)", "100 entries and 8 MiB beyond the journal's limits", "", "`invalid_argument`"},
		{"awaited_names", "AwaitJournal", "1 to 2,100 `names` and a `wait` of 60 s; 10,000 calls wait per node, and they count towards an identity's share of the waits for results", "no wait", "`invalid_argument`; too many calls: `resource_exhausted`"},
		{"step_policy", "the retry policy of a durable step", "1,000,000 attempts; 7 days for each backoff and for `retry_after`; a `timeout` of 1 ms to 30 days", "3 attempts, a backoff from 1 s to 1 hour, no timeout", "`invalid_argument`"},
		{"step_error", "the error of a durable step, which counts towards the journal's bytes", "4,096 bytes, and 128 for its type", "", "truncated"},
		{"child_rivals", "the sleeps and waits that race a child while the handler is suspended", "16, where each signal or child of a wait counts as one more; 4 KiB for the payload of a signal", "", "the child wins if it ends before the handler has resumed"},
		{"explained_journals", "the journals that ExplainJob reads", "5 journals, and the current state of 10 failed children in each", "", "the advice is less specific; use `carillon executions journal`"},
	}},
	{"Queries", []Limit{
		{"page_size", "`page_size`", "1 to 1,000", "100", ""},
		{"search", "`search`", "256 bytes of text", "", ""},
		{"state_filters", "`where.state`", "16 states", "", ""},
		{"task_filter", "`where.task`, `where.handler`", "4,096 bytes of text", "", ""},
		{"label_filters", "`label`", "16 filters; a pause rule needs at least 1 and cannot repeat a key", "", ""},
		{"staleness", "`max_staleness`", "1 ms to 24 h", "no limit with `stale`, and otherwise an up-to-date read", ""},
		{"throughput_window", "GetThroughput's `window`", "1 minute to 24 hours", "15 minutes", ""},
		{"task_window", "`window` and `limit` of ListTaskFigures and GetTaskFigures", "1 minute to 7 days; 1 to 1,000 tasks", "1 hour; 100 tasks", ""},
		{"load_horizon", "`horizon` and `bucket_width` of GetUpcomingLoad", "1 min to 14 days; whole minutes up to 24 h, and at least 1/1,440 of the horizon", "24 h; at most about 48 buckets", ""},
		{"top_tenants", "`top_tenants`", "0 to 100; counting stops after a second, or at 3,200,000 jobs divided among the shards, at least 200,000 each", "0", ""},
		{"top_hot", "`top_hot`", "0 to 100; a leader tracks about 1,000 tenants and fairness keys per shard and per ten-second window", "0", ""},
	}},
	{"Work per query", []Limit{
		{"payload_page", "ListExecutions with payloads", "16 executions per page", "", "the page is short"},
		{"page_bytes", "one page of any call with a `page_size`, and of a journal", "3 MiB in the binary encoding, or one item", "", "the page is short"},
		{"step_pages", "the work for one page of ListSteps", "64 MiB of executions", "", "the page is short"},
		{"hidden_rows", "the jobs, executions or timers that a page skips because its caller may not read their queues", "100,000 per shard; ListUpcomingRuns: as many divided among the shards, at least 10,000 each; ListFailures and `newest_first`: ten times the work of a page", "", "the page is short"},
		{
			"used_queues", "the search for the queues that a caller's tenants use",
			"16,000 jobs, as many leases and as many combinations of queue, priority and tenant with ready executions, divided among the " +
				"shards, at least 1,000 each; with more jobs, also the runs of the last day", "", "further queues are not shown",
		},
		{"view_pages", "the work for one page of a view", "ListUpcomingRuns: 20,000 timers divided among the shards, at least 2,000 each; ListFailures and `newest_first`: about 32 MiB of events and 2,000 lookups, and for the latter 100 results; `with_last_run`: about 20,000 reads per shard", "", "the page is short"},
		{"listed_workers", "ListWorkers", "25,000 names per node, counting each worker and each of its queues; 80,000 leases divided among the shards, at least 5,000 each", "", "further workers and leases are left out, and `incomplete` is set"},
		{"queue_demand", "GetQueueDemand", "16,000 ready executions and as many due timers, divided among the shards, at least 1,000 each; fewer under pause rules and slow rates; all leases", "", "`incomplete` is set"},
		{"explained_runs", "ExplainJob", "100 unfinished executions of the job, searched for in 10,000 rows; the latest scheduled one is always found; 10,000 leases to count those of a fairness key", "", "`incomplete` is set"},
		{"throughput_sources", "GetThroughput", "256 combinations of tenant and queue per node and step", "", "the others count only in the unfiltered total; a filtered response has `incomplete` set"},
		{"task_names", "the names in the figures per task", "250 combinations of name and queue per shard and hour, for each tenant's handlers, commands and jobs; once all tenants together have 1,000 commands or 1,000 jobs there, a tenant can add names of that kind only until it has 10; 2,000 of each kind in one list", "", "the rest are summed as `(other)`"},
		{"task_rows", "the work for one call of ListTaskFigures or GetTaskFigures", "2,000,000 rows and 8 MiB of uncounted events, divided among the shards", "", "`period.gaps` names what may be missing"},
		{"load_work", "the work for one GetUpcomingLoad call", "about 700,000 rows or 300 ms; a node runs one call at a time and keeps 16 counts", "", "the response is an estimate, which the next call improves; `resource_exhausted` after waiting 10 s for other calls"},
		{"dead_groups", "GroupDeadLetters", "20,000 dead letters or 32 MiB divided among the shards, and with `where` as many unfinished executions, unless `count_all` is set; the 100 largest of 1,000 groups are listed, each with 10 queues and 10 tasks; a node runs one call with `count_all` at a time", "", "`incomplete` is set; dead letters of other groups are only in `count`; `resource_exhausted` after waiting 10 s for other calls"},
	}},
	{"Requests", []Limit{
		{"batch_items", "a batch's `items`", "1 to 10,000", "", ""},
		{"batch_calls", "`calls` of BatchCalls", "1 to 1,000", "", ""},
		{"schedule_set", "SyncSchedules", "a `name` of 109 characters, a `version` of 1 to 2^53-1, 10,000 `jobs`, 100,000 `other_ids`", "", ""},
		{"batch_bytes", "a request message", "batch calls: 32 MiB; others: their service's `max_request_kib` in the schema or, if it has `carries_payloads`, 1 MiB plus 1.5 times the payload limit", "", "`invalid_argument` over REST or if `Content-Length` was sent, otherwise `resource_exhausted`"},
		{"dead_letter_ids", "`execution_ids` of a requeue or purge", "1,000", "", ""},
		{"mask_paths", "nested paths in `update_mask`", "300", "", ""},
		{"parts", "nested messages and values in one request, at any depth, including those in the `jobs` of UndeleteJobs", "2,000,000 values in lists and maps. In JSON, 200,000 messages, and fields count as values. In the binary encoding, 200,000 top-level fields, and messages that take 128 MiB once decoded, at 50 to 500 bytes each", "", ""},
		{"apply_file", "the files of `carillon apply`", "1 GiB and 1,000,000 jobs in total, 32 MiB per document", "", "rejected by the command"},
		{"request_headers", "the request line and HTTP headers", "32 KiB, within 10 s; over HTTP/2 within 35 s", "", "HTTP 431, or the connection is closed"},
		{"other_bytes", "the body of a health check, a reflection stream or a request for metrics", "64 KiB, before and after decompression", "", "`resource_exhausted`; `/healthz`, `/readyz` and `/metrics` ignore the body"},
		{"refused_bytes", "the body of an oversized request over HTTP/1.1", "up to 64 MiB are read and discarded within 10 s, so that the client receives the error", "", "the connection is closed"},
		{"slow_body", "sending a request's body", "10 s behind a minimum rate of 64 KiB/s", "", "`unavailable`"},
		{"unread_answer", "reading a response", "30 s behind a minimum rate of 64 KiB/s", "", "the stream or connection is closed, and a claim's leases are released"},
	}},
	{"Shared resources", []Limit{
		{"inflight_bytes", "the memory of all requests at a node", "256 MiB in total, counted as the bytes arrive; a compressed request counts at its largest possible size until it is decoded. Heartbeats and completions may use another 64 MiB (32 MiB if the request exceeds 10 MiB), and beyond that evict requests from slow clients", "", "`resource_exhausted`"},
		{"page_memory", "the memory of the pages that a node is sending, including those of journals", "a page of more than 64 KiB counts three times its size towards the memory of all requests, and is read only while that stays within 128 MiB, or 192 MiB for a worker", "", "the call waits up to 10 s, and then fails with `resource_exhausted`"},
		{"turns", "`schedule` with exclusions or `GAP_SKIP`, previews, and calls that count a job's occurrences", "half of the CPUs; a call waits up to 2 s for one", "", "`resource_exhausted`"},
		{"waiters", "calls that wait for a result", "10,000 per node", "", "`resource_exhausted`"},
		{"identity_share", "one identity, while authentication is enforced", "half of the long polls that others leave free at a node: up to 500 for events, 5,000 for results, 10,000 claims and 2,048 for the audit log. Likewise 500 pause rules for an operator of some tenants. 192 MiB of request memory", "", "`resource_exhausted`; `unavailable` for the audit log; `failed_precondition` for pause rules"},
		{"pause_rules", "pause rules", "1,000 per cluster, including expired ones", "", "`failed_precondition`"},
		{"cancel_tasks", "unfinished CancelExecutions tasks, including dry runs", "16 per tenant", "", "`resource_exhausted`"},
		{"disk_reserve", "the [disk reserve](../operations/running.md#disk-space) of each of a shard's nodes", "`--disk-reserve-bytes`, 0 to 16 TiB; by default 2 % of the volume, from 1 to 8 GiB, but at most a tenth of it", "", "`resource_exhausted` for new jobs, triggers, backfills and [added data](edge-cases.md#limits-and-quotas)"},
	}},
}
