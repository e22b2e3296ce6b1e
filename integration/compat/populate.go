package main

import (
	"encoding/base64"
	"fmt"
	"strings"
)

// The fixture is written on a virtual clock, in a week that has passed, so neither retention nor new time zone rules affect it.
const (
	fixtureStart = "2025-01-06T00:00:00Z"
	// fixtureOutageEnd is when the server comes back after it was down for some hours.
	fixtureOutageEnd = "2025-01-06T09:30:00Z"
	// fixtureEnd is the time at which the directory was saved.
	fixtureEnd = "2025-01-06T10:15:00Z"
)

var (
	fixtureTenants = []string{"default", "acme", "dormant", "closed", "carillon.connectors"}
	fixtureQueues  = []string{
		"mail", "reports", "limited", "frozen", "failures", "running", "history", "audited", "keyed", "timed", "bulk",
		"logged", "ordered", "steps", "durable", "children", "exact", "cleanup", "upgrading", "scheduled", "outcomes",
		"five-attempts", "long-delays", "lenient-elapsed", "step-retry", "lenient-overlap", "quartz-like", "ends-at-midnight",
		"triggered-early", "batched", "only-attempt", "expiring", "with-child", "debounced", "refunded", "caught",
	}
)

// A request is one call in JSON.
type request struct {
	Procedure string `json:"procedure"`
	Body      string `json:"body"`
}

// identifiedRequests have an identity. A retry must get the same result after an upgrade. Every release's fixture
// has them, so new requests belong in report.Requests instead.
var identifiedRequests = []request{
	{"JobService.CreateJob", `{"idempotencyKey": "invoice-17", "job": {"queue": "mail", "schedule": {"at": "2025-01-06T12:00:00Z"}}}`},
	{"JobService.UpdateJob", `{"id": "large", "idempotencyKey": "update-1", "job": {"payload": "` + largePayload("second") + `"}}`},
	{"JobService.PutJob", `{"id": "declared", "idempotencyKey": "put-1", "job": {"queue": "reports", "schedule": {"every": {"interval": "21600s"}}}}`},
	{"JobService.TriggerJob", `{"id": "nightly", "idempotencyKey": "trigger-1"}`},
	{"JobService.DeleteJob", `{"id": "deleted", "idempotencyKey": "delete-1"}`},
	{"JobService.PauseJob", `{"id": "held", "idempotencyKey": "pause-1", "reason": "audit", "pausedBy": "ada", "until": "2025-01-06T14:00:00Z"}`},
	{"JobService.BackfillJob", `{"id": "nightly", "backfillId": "backfill-1", "from": "2025-01-01T00:00:00Z", "to": "2025-01-04T00:00:00Z"}`},
	{"ExecutionService.RequeueDeadLetters", `{"requestId": "requeue-1", "filter": {"jobId": "requeued-by-filter"}, "toQueue": "mail"}`},
	{"ExecutionService.PurgeDeadLetters", `{"requestId": "purge-1", "filter": {"jobId": "purged-by-filter"}}`},
}

// largePayload is over 1 KiB, so it is stored in a row of its own.
func largePayload(word string) string {
	return base64.StdEncoding.EncodeToString([]byte(strings.Repeat(word+" ", 400)))
}

// populateBeforeOutage creates the settings, the recurring jobs, and executions that have ended in every way.
func populateBeforeOutage(s *server) {
	s.call("QueueService.CreateQueue", `{"queue": {"name": "mail", "retention": "604800s", "deadRetention": "2592000s",
		"labels": {"team": "growth"}, "priorityShares": {"strict": true, "floorPercent": 5}}}`)
	s.call("QueueService.CreateQueue", `{"queue": {"name": "limited", "concurrency": 8, "startRate": {"starts": 100, "per": "1s"},
		"keyConcurrency": 4, "keyStartRate": {"starts": 4, "per": "60s"}}}`)
	s.call("QueueService.CreateQueue", `{"queue": {"name": "frozen", "paused": true, "pauseReason": "migration", "pausedBy": "ada",
		"pauseUntil": "2025-01-06T13:00:00Z", "resumeRule": "CATCH_UP_LATEST"}}`)
	s.call("QueueService.CreateQueue", `{"queue": {"name": "retired", "draining": true}}`)
	s.call("TenantService.CreateTenant", `{"tenant": {"name": "acme", "weight": 3, "retention": "172800s", "labels": {"plan": "gold"},
		"maxPendingJobs": 1000, "maxReadyExecutions": 500, "maxStoredBytes": 10000000}}`)
	// This tenant has no jobs: while the clock stands still, a rate could hold them back indefinitely.
	s.call("TenantService.CreateTenant", `{"tenant": {"name": "throttled", "startRate": {"starts": 100, "per": "1s"}}}`)
	s.call("TenantService.CreateTenant", `{"tenant": {"name": "dormant", "paused": true, "pauseReason": "unpaid"}}`)
	s.call("TenantService.CreateTenant", `{"tenant": {"name": "closed"}}`)
	s.call("PauseService.CreatePauseRule", `{"rule": {"id": "legacy", "tenant": "default", "label": ["system=legacy"], "reason": "incident"}}`)

	const hourly = `"schedule": {"every": {"interval": "3600s", "anchor": "2025-01-06T00:00:00Z"}}`
	createJob(s, "hourly", "history", hourly+`, "catchUp": "CATCH_UP_LATEST", "payload": "dGljaw=="`)
	createJob(s, "no-overlap", "reports", hourly+`, "overlap": "OVERLAP_SKIP"`)
	createJob(s, "queue-one", "reports", hourly+`, "overlap": "OVERLAP_QUEUE_ONE"`)
	createJob(s, "parked", "frozen", hourly)
	createJob(s, "by-rule", "reports", hourly+`, "labels": {"system": "legacy"}`)
	createJob(s, "of-dormant", "reports", hourly+`, "tenant": "dormant"`)
	createJob(s, "of-closed", "reports", hourly+`, "tenant": "closed"`)
	createJob(s, "paused", "reports", hourly)
	s.call("JobService.PauseJob", `{"id": "paused", "reason": "by hand"}`)
	createJob(s, "deleted", "reports", hourly)
	createJob(s, "large", "reports", fmt.Sprintf(`"schedule": {"every": {"interval": "28800s", "maxRuns": 4}}, "payload": %q`, largePayload("first")))
	createJob(s, "nightly", "reports", `"schedule": {"cron": {"lines": ["30 2 * * *"], "zone": "Europe/Berlin", "gap": "GAP_SKIP",
		"repeat": "REPEAT_LAST", "exclude": {"dates": ["2025-01-08"], "weekdays": "SUN"}}, "spread": "60s"}, "pauseAfterFailures": 3`)
	// Cron jobs stay out of the tenant with a quota: newer time zone data rewrites them, which changes its stored bytes.
	createJob(s, "office-hours", "history", `"schedule": {"cron": {"lines": ["0 */2 * * MON-FRI"]}},
		"catchUp": "CATCH_UP_ALL", "catchUpWindow": "86400s"`)

	for _, id := range []string{"dead", "requeued-by-id", "requeued-by-filter", "purged-by-id", "purged-by-filter"} {
		createJob(s, id, "failures", `"schedule": {"delay": "60s"}, "payload": "ZmFpbA==", "retry": {"maxAttempts": 1}`)
	}
	createJob(s, "succeeded", "history", `"schedule": {"delay": "60s"}`)
	createJob(s, "expired", "mail", `"schedule": {"delay": "60s"}, "startDeadline": "60s"`)
	advance(s, "2025-01-06T00:01:00Z")
	for _, lease := range claimExactly(s, "failures", 5) {
		complete(s, lease, `"failed": {"error": "no such mailbox"}`)
	}
	// The worker loses its lease and reports late, which is recorded. The next attempt succeeds.
	for _, lease := range claimExactly(s, "history", 1) {
		advance(s, "2025-01-06T00:30:00Z")
		complete(s, lease, `"succeeded": {}`)
	}
	advance(s, "2025-01-06T03:00:00Z")
	s.call("JobService.TriggerJob", `{"id": "hourly"}`)
	s.call("JobService.BackfillJob", `{"id": "hourly", "from": "2025-01-05T22:00:00Z", "to": "2025-01-05T22:30:00Z"}`)
	advance(s, "2025-01-06T03:01:00Z")
	for _, lease := range claimExactly(s, "history", 7) {
		complete(s, lease, `"succeeded": {"result": "ZG9uZQ=="}`)
	}
}

// populateAfterOutage creates the work that is pending when the directory is saved. It returns the open leases.
func populateAfterOutage(s *server) []object {
	const soon = `"schedule": {"at": "` + fixtureEnd + `"}`
	createJob(s, "ready", "mail", soon+`, "payload": "aGVsbG8=", "contentType": "text/plain", "headers": {"trace": "1"}, "priority": 9`)
	createJob(s, "ready", "mail", soon+`, "tenant": "acme", "payloadRef": "archive/17", "fairnessKey": "customer-1"`)
	createJob(s, "deadline", "mail", soon+`, "startDeadline": "86400s"`)
	createJob(s, "future", "mail", `"schedule": {"at": "2025-01-06T18:00:00Z"}, "payload": "bGF0ZXI="`)
	createJob(s, "held", "audited", soon)
	createJob(s, "canceled", "mail", soon)
	createJob(s, "behind-pause", "frozen", soon)
	createJob(s, "rate-limited", "limited", soon+`, "tenant": "acme", "fairnessKey": "customer-2"`)
	for _, id := range []string{"leased", "abandoned", "retrying", "snoozed"} {
		createJob(s, id, "running", soon+`, "lease": "600s", "retry": {"firstDelay": "1800s", "jitterThousandths": 0}`)
	}
	advance(s, fixtureEnd)

	open := claimExactly(s, "limited", 1)
	for _, lease := range claimExactly(s, "running", 4) {
		switch lease["jobId"] {
		case "leased":
			open = append(open, lease)
		case "abandoned":
			s.call("WorkerService.HeartbeatExecution", `{"id": %q, "leaseToken": %q, "progress": "NDIl"}`, lease["executionId"], lease["leaseToken"])
		case "retrying":
			complete(s, lease, `"failed": {"error": "timeout"}`)
		case "snoozed":
			complete(s, lease, `"snoozed": {"delay": "7200s"}`)
		}
	}
	s.call("ExecutionService.CancelExecution", `{"id": %q, "reason": "not needed"}`, executionOf(s, "canceled"))
	s.call("ExecutionService.RequeueDeadLetters", `{"requestId": "requeue-2", "executionIds": [%q]}`, executionOf(s, "requeued-by-id"))
	// A triggered run keeps a one-shot job from being removed with its dead letter.
	purged := executionOf(s, "purged-by-id")
	s.call("JobService.TriggerJob", `{"id": "purged-by-id"}`)
	s.call("ExecutionService.PurgeDeadLetters", `{"requestId": "purge-2", "executionIds": [%q]}`, purged)
	s.call("TenantService.DeleteTenant", `{"name": "closed"}`)
	for _, r := range identifiedRequests {
		s.call(r.Procedure, "%s", r.Body)
	}
	// The ready execution of a paused job is set aside when a claim comes across it.
	claimExactly(s, "audited", 0)
	return open
}

func createJob(s *server, id, queue, fields string) {
	s.call("JobService.CreateJob", `{"job": {"id": %q, "queue": %q, %s}}`, id, queue, fields)
}

// executionOf returns the id of a job's only execution.
func executionOf(s *server, job string) any {
	executions := objects(s.call("ExecutionService.ListExecutions", `{"jobId": %q}`, job)["executions"])
	if len(executions) != 1 {
		s.fail("job %s has %d executions, want 1", job, len(executions))
		return ""
	}
	return executions[0]["id"]
}

func advance(s *server, to string) {
	s.await("the clock is at "+to, func() bool { return s.call("ClusterService.AdvanceClock", `{"to": %q}`, to)["done"] == true })
}

// claim leases what is ready in the queues.
func claim(s *server, queues ...string) []object {
	return objects(s.call("WorkerService.Claim", `{"worker": "w1", "queues": ["%s"], "maxExecutions": 100, "wait": "0.02s"}`,
		strings.Join(queues, `", "`))["leases"])
}

func claimExactly(s *server, queue string, n int) []object {
	var leases []object
	s.await(fmt.Sprintf("%d executions of queue %s are leased", n, queue), func() bool {
		leases = append(leases, claim(s, queue)...)
		return len(leases) >= n
	})
	if len(leases) != n {
		s.fail("leased %d executions of queue %s, want %d", len(leases), queue, n)
	}
	return leases
}

// complete reports the outcome of an attempt and returns the execution's new state, or nil if the report was rejected.
func complete(s *server, lease object, outcome string) any {
	return s.try("WorkerService.CompleteExecution", `{"worker": "w1", "id": %q, "leaseToken": %q, %s}`,
		lease["executionId"], lease["leaseToken"], outcome)["state"]
}
