package main

// This file creates the state that came with level 5, and jobs and receipts that rely on the defaults of version 0.5.0.
// Its functions run after those of level 4, before the split.

// populateStepOutcomes creates a journal with a failed step, one whose handler is cleaning up, and a running at-most-once job.
// The figures per task and a short log follow from the other jobs.
func populateStepOutcomes(s *server, r *report) {
	lease := startJob(s, "step-failed", "outcomes", `"priority": 5`)
	recordEntry(s, lease, "ship", `"failure": {"attempt": 1, "error": "no stock", "errorType": "OutOfStock", "policy": {"maxAttempts": 1}}`)
	recordEntry(s, lease, "approval", approvalEntry)
	suspend(s, lease, "approval")
	r.remember(s, "journal of step-failed", "JournalService.GetJournal", `{"id": %q}`, lease["executionId"])

	lease = startJob(s, "cleaning-up", "outcomes", `"cleanupTimeout": "604800s"`)
	recordEntry(s, lease, "reserve", `"run": {"resultText": "reserved"}`)
	s.call("ExecutionService.CancelExecution", `{"id": %q}`, lease["executionId"])
	recordEntry(s, lease, "", `"interruption": {"names": ["charge"]}`)
	recordEntry(s, lease, "approval", approvalEntry)
	suspend(s, lease, "approval")
	suspend(s, claimOne(s, "outcomes"), "approval") // The attempt during which the cleanup begins cannot stay suspended.
	r.remember(s, "journal of cleaning-up", "JournalService.GetJournal", `{"id": %q}`, lease["executionId"])

	r.OpenLeases = append(r.OpenLeases, startJob(s, "only-once", "outcomes", `"atMostOnce": true`))
}

// Each job that relies on a default has a queue with its own name.
const defaultsJobFormat = `{"idempotencyKey": "default-%[1]s", "job": {"id": %[1]q, "queue": %[1]q, "lease": "3600s", %[2]s}}`

// populateDefaults stores jobs and receipts with each default that 0.6.0 has changed.
func populateDefaults(s *server, r *report) {
	create := func(id, fields string) {
		r.remember(s, "retry of the create of "+id, "JobService.CreateJob", defaultsJobFormat, id, fields)
	}
	const atWakeTime = `"schedule": {"at": "` + wakeTime + `"}`
	create("five-attempts", atWakeTime)
	create("long-delays", atWakeTime+`, "retry": {"maxAttempts": 20, "firstDelay": "1200s", "jitterThousandths": 0}`)
	create("lenient-elapsed", atWakeTime+`, "retry": {"maxElapsed": "60s"}`)
	create("step-retry", atWakeTime+`, "retry": {"maxAttempts": 1}, "steps": [{"name": "only", "retry": {"firstDelay": "2s"}}]`)
	create("lenient-overlap", `"schedule": {"every": {"interval": "86400s", "anchor": "`+wakeTime+`"}}, "overlap": "OVERLAP_SKIP"`)
	create("quartz-like", `"schedule": {"cron": {"lines": ["0 15 10 ? * 2-6"]}}`)
	create("ends-at-midnight", `"schedule": {"cron": {"lines": ["0 12 * * *"], "zone": "Europe/Berlin", "end": "2025-01-08T00:00:00Z"}}`)
	r.remember(s, "retry of a patch that reset the zone", "JobService.UpdateJob",
		`{"id": "ends-at-midnight", "idempotencyKey": "patch-1", "job": {"schedule": {"cron": {"lines": ["0 13 * * *"]}}}}`)
	create("triggered-early", atWakeTime)
	r.remember(s, "retry of the trigger of a waiting job", "JobService.TriggerJob", `{"id": "triggered-early", "idempotencyKey": "early-1"}`)
	r.remember(s, "retry of a batch", "JobService.BatchCreateJobs",
		`{"requestId": "batch-1", "items": [{"job": {"queue": "batched", %s}}, {"job": {"queue": "batched", %[1]s}}]}`, atWakeTime)

	create("only-attempt", `"retry": {"maxAttempts": 1}`)
	r.DefaultLeases = object{"only-attempt": claimOne(s, "only-attempt")}
	create("expiring", `"retry": {"maxAttempts": 1}`)
	complete(s, claimOne(s, "expiring"), `"failed": {"error": "out of stock"}`)

	create("with-child", `"priority": 5`)
	r.DefaultLeases["with-child"] = claimOne(s, "with-child")
	recordEntry(s, r.DefaultLeases["with-child"].(object), "mail", `"child": {"queue": "with-child", `+atWakeTime+`}`)

	const debounced = `{"idempotencyKey": %q, "job": {"queue": "debounced", "debounceKey": "index", "lease": "3600s", %s}}`
	r.remember(s, "retry of a running debounced job", "JobService.CreateJob", debounced, "first", `"priority": 5`)
	r.DefaultLeases["debounced"] = claimOne(s, "debounced")
	r.remember(s, "retry of its successor", "JobService.CreateJob", debounced, "second", atWakeTime)

	populateCompensations(s, r)
	s.call("AccessService.PutBinding", `{"name": "open-prefix", "binding": {
		"jwt": {"claim": "sub", "value": "acme", "match": "CLAIM_MATCH_PREFIX"},
		"grants": [{"role": "ROLE_VIEWER", "tenants": ["acme"], "queues": ["*"]}]}}`)
}

// populateCompensations creates a workflow that was requeued after its refund, and a journal that has a refund but not the failure of
// the step without a policy that caused it.
func populateCompensations(s *server, r *report) {
	failed := func() { complete(s, claimOne(s, "refunded"), `"failed": {"error": "no stock"}`) }
	createJob(s, "refunded", "refunded", `"retry": {"maxAttempts": 1},
		"steps": [{"name": "ship"}, {"name": "refund", "after": ["ship"], "when": "STEP_CONDITION_FAILED"}]`)
	failed()
	complete(s, claimOne(s, "refunded"), `"succeeded": {}`)
	r.remember(s, "retry of a requeue after a refund", "ExecutionService.RequeueDeadLetters",
		`{"requestId": "after-refund", "executionIds": [%q]}`, runOf(s, "refunded"))

	lease := startJob(s, "caught", "caught", `"priority": 5`)
	recordEntry(s, lease, "charge", `"run": {"resultText": "charged"}`)
	recordEntry(s, lease, "refund", `"run": {"resultText": "refunded"}`)
	recordEntry(s, lease, "settle", sleepEntry)
	suspend(s, lease, "settle")
}
