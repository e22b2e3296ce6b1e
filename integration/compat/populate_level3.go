package main

import (
	"encoding/base64"
	"fmt"
)

// This file creates the state that came with level 3. Its functions run in the order in which they appear, after those of level 2.
// The recurring jobs of populateBeforeOutage supply the rows in firing order.

// dueNow is the schedule of this file's jobs. Their leases last beyond fixtureEnd.
const dueNow = `"schedule": {"at": "2025-01-06T09:36:00Z"}, "lease": "3600s"`

// populateLogs creates the logs of an ended attempt and of a running one, in a queue with a retry policy.
func populateLogs(s *server, r *report) {
	s.call("QueueService.CreateQueue", `{"queue": {"name": "logged", "retry": {"maxAttempts": 7}}}`)
	createJob(s, "has-logged", "logged", dueNow)
	createJob(s, "is-logging", "logged", dueNow)
	advance(s, "2025-01-06T09:37:00Z")
	for _, lease := range claimExactly(s, "logged", 2) {
		s.call("WorkerService.HeartbeatExecution", `{"id": %q, "leaseToken": %q, "logs": [{"number": 1, "level": "LOG_LEVEL_WARN", "text": "größer"}]}`,
			lease["executionId"], lease["leaseToken"])
		if lease["jobId"] == "has-logged" {
			complete(s, lease, `"succeeded": {}, "logs": [{"number": 2, "stream": "LOG_STREAM_STDERR", "text": "done"}]`)
		} else {
			r.OpenLeases = append(r.OpenLeases, lease)
		}
		r.remember(s, fmt.Sprint("logs of ", lease["jobId"]), "ExecutionService.GetExecutionLogs", `{"id": %q}`, lease["executionId"])
	}
}

// populateSequences creates a sequence whose head is running, and one that a dead letter blocks.
func populateSequences(s *server, r *report) {
	for _, key := range []string{"moving", "stalled"} {
		for _, name := range []string{"opened", "changed", "closed"} {
			createJob(s, "{"+key+"}"+name, "ordered", fmt.Sprintf(`"lease": "3600s", "sequenceKey": %q, "retry": {"maxAttempts": 1}`, key))
		}
	}
	advance(s, "2025-01-06T09:38:00Z")
	for _, lease := range claimExactly(s, "ordered", 2) {
		if lease["jobId"] == "{stalled}opened" {
			complete(s, lease, `"failed": {"error": "no such account"}`)
		} else {
			r.OpenLeases = append(r.OpenLeases, lease)
		}
	}
}

// populateWorkflows creates a run that has succeeded, one that has failed, and one in the middle of a fan-out.
func populateWorkflows(s *server, r *report) {
	finishStep := func(outcome string) {
		for _, lease := range claimExactly(s, "steps", 1) {
			complete(s, lease, outcome)
		}
	}
	start := func(id, at, laterSteps string) {
		createJob(s, id, "steps", dueNow+`, "retry": {"maxAttempts": 1}, "steps": [{"name": "list"}`+laterSteps+`]`)
		advance(s, at)
		finishStep(fmt.Sprintf(`"succeeded": {"result": %q}`, base64.StdEncoding.EncodeToString([]byte(`["a","b","c"]`))))
		r.remember(s, "steps of "+id, "ExecutionService.ListSteps", `{"id": %q}`, runOf(s, id))
	}
	start("flow-done", "2025-01-06T09:39:00Z", "")
	start("flow-dead", "2025-01-06T09:40:00Z", `, {"name": "charge", "after": ["list"], "payloadFrom": ["list"]}, {"name": "ship", "after": ["charge"]}`)
	finishStep(`"failed": {"error": "declined"}`)
	start("flow-running", "2025-01-06T09:41:00Z", `, {"name": "resize", "after": ["list"], "forEach": "list", "parallelism": 1},
		{"name": "publish", "after": ["resize"], "payloadFrom": ["resize"]}, {"name": "undo", "after": ["resize"], "when": "STEP_CONDITION_FAILED"}`)
	finishStep(`"succeeded": {"result": "MQ=="}`)
	r.OpenLeases = append(r.OpenLeases, claimExactly(s, "steps", 1)...)
}

// runOf returns the id of a workflow's only run.
func runOf(s *server, job string) any {
	for _, execution := range objects(s.call("ExecutionService.ListExecutions", `{"jobId": %q}`, job)["executions"]) {
		if execution["step"] == nil {
			return execution["id"]
		}
	}
	s.fail("job %s has no run", job)
	return ""
}

// populateReusedID leaves the receipt of a deleted job whose id another job has taken.
func populateReusedID(s *server, r *report) {
	const job = `"job": {"id": "reused", "queue": "keyed", "schedule": {"at": "2025-01-06T12:00:00Z"}`
	r.remember(s, "retry of a create whose id was reused", "JobService.CreateJob", `{"idempotencyKey": "reused-1", %s}}`, job)
	s.call("JobService.DeleteJob", `{"id": "reused"}`)
	s.call("JobService.CreateJob", `{"idempotencyKey": "reused-2", %s, "payloadText": "second"}}`, job)
}

// populateSplit splits one of the two shards, so that the leases and cursors so far are older than the slot map.
func populateSplit(s *server, r *report) {
	s.call("SplitService.UpdateAutoSplit", `{"enabled": true, "maxJobs": 123456}`)
	r.remember(s, "automatic splits", "SplitService.GetAutoSplit", `{}`)
	s.call("SplitService.SplitShard", `{"shard": 1, "loosenKeyLimits": true}`)
	s.await("the shard is split", func() bool {
		return field(s.call("SplitService.GetSplit", `{}`), "split", "phase") == "SPLIT_PHASE_DONE"
	})
}
