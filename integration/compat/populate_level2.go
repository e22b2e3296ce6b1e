package main

import (
	"fmt"
	"strings"
)

// This file creates the state that came with level 2. Its functions run in the order in which they appear: populateAccess on a new
// cluster, and the others from fixtureOutageEnd on.

// remember makes a call and adds it to those that observe repeats.
func (r *report) remember(s *server, name, procedure, body string, args ...any) {
	r.Requests[name] = request{procedure, fmt.Sprintf(body, args...)}
	s.call(procedure, body, args...)
}

// populateAccess creates tokens and bindings, and enforces authentication.
func populateAccess(s *server, r *report) {
	const everything = `"tenants": ["*"], "queues": ["*"], "readPayloads": true`
	r.Token = "crl_" + strings.Repeat("A", 43)
	// Without the producer grant, every read of a payload would add an audit record.
	s.call("AccessService.CreateToken", `{"name": "fixture", "secret": %q, "neverExpires": true,
		"grants": [{"role": "ROLE_ADMIN", %s}, {"role": "ROLE_PRODUCER", %[2]s}]}`, r.Token, everything)
	s.token = r.Token
	const viewer = `"grants": [{"role": "ROLE_VIEWER", "tenants": ["acme"], "queues": ["mail", "acme.*"]}]`
	s.call("AccessService.CreateToken", `{"name": "expiring", "ttl": "86400s", %s}`, viewer)
	s.call("AccessService.CreateToken", `{"name": "revoked", %s}`, viewer)
	s.call("AccessService.RevokeToken", `{"name": "revoked"}`)
	s.call("AccessService.PutBinding", `{"name": "by-claim", "binding": {"claim": "groups", "value": "sre", %s}}`, viewer)
	s.call("AccessService.PutBinding", `{"name": "by-certificate", "binding": {"certificate": "mailer", %s}}`, viewer)
	s.call("AccessService.SetAuthMode", `{"mode": "AUTH_MODE_ENFORCE"}`)

	s.token = ""
	s.await("an anonymous call is denied", func() bool { return s.try("JobService.ListJobs", `{}`)["errorCode"] != nil })
	s.token = r.Token

	r.remember(s, "identity", "AccessService.WhoAmI", `{}`)
	r.remember(s, "tokens", "AccessService.ListTokens", `{}`)
	r.remember(s, "bindings", "AccessService.ListBindings", `{}`)
	// Observing adds records at fixtureEnd, which this leaves out.
	r.remember(s, "audit log", "AuditService.ListAuditRecords", `{"since": %q, "until": %q, "pageSize": 1000}`, fixtureStart, fixtureEnd)
}

// populateKeyedJobs creates jobs with unique and debounce keys, and changes a job that is already due.
func populateKeyedJobs(s *server, r *report) {
	const create, job = "JobService.CreateJob", `"job": {"queue": "keyed", "schedule": {"at": "2025-01-06T12:00:00Z"}`
	r.remember(s, "retry of a unique job", create, `{"idempotencyKey": "unique-1", %s, "uniqueKey": "order-1", "payloadText": "first"}}`, job)
	r.remember(s, "retry with a unique key that is taken", create, `{%s, "uniqueKey": "order-1", "payloadText": "second"}}`, job)
	r.remember(s, "retry of a debounced job", create, `{"idempotencyKey": "debounce-1", %s, "debounceKey": "index", "payloadText": "first"}}`, job)
	r.remember(s, "retry of its replacement", create, `{"idempotencyKey": "debounce-2", %s, "debounceKey": "index", "payloadText": "second"}}`, job)
	createJob(s, "tagged", "keyed", `"schedule": {"delay": "60s"}, "fairnessKey": "customer-3", "tagId": true, "payloadJson": "[1]"`)
	createJob(s, "changed-when-due", "keyed", `"schedule": {"delay": "60s"}`)
	advance(s, "2025-01-06T09:31:00Z")
	s.call("JobService.UpdateJob", `{"id": "changed-when-due", "job": {"payloadText": "changed"}}`)
}

// populateTimeouts creates attempts that have timed out, one that times out after fixtureEnd, and an early retry.
func populateTimeouts(s *server, r *report) {
	s.call("QueueService.CreateQueue", `{"queue": {"name": "timed", "attemptTimeout": "60s"}}`)
	const job = `"schedule": {"delay": "60s"}, "lease": "3600s", "retry": {"firstDelay": "3600s", "jitterThousandths": 0`
	createJob(s, "timed-out", "timed", job+`, "maxElapsed": "86400s"}`)
	createJob(s, "out-of-time", "timed", job+`, "maxElapsed": "600s"}`)
	createJob(s, "retried-early", "timed", job+`}`)
	createJob(s, "will-time-out", "timed", job+`}, "attemptTimeout": "3000s"`)
	advance(s, "2025-01-06T09:32:00Z")
	claimExactly(s, "timed", 4)
	advance(s, "2025-01-06T09:35:00Z")
	r.remember(s, "retry of an early retry", "BacklogService.RetryExecution", `{"id": %q, "idempotencyKey": "now-1"}`, executionOf(s, "retried-early"))
	r.remember(s, "dead letter groups", "BacklogService.GroupDeadLetters", `{}`)
}

// populateBulkTasks cancels executions and deletes jobs by filter.
func populateBulkTasks(s *server, r *report) {
	for _, id := range []string{"cancel-1", "cancel-2", "delete-1", "delete-2", "spared"} {
		createJob(s, id, "bulk", `"schedule": {"delay": "60s"}, "labels": {"batch": "7"}`)
	}
	advance(s, "2025-01-06T09:36:00Z")
	r.remember(s, "retry of a dry run", "BacklogService.CancelExecutions", `{"requestId": "count-1", "filter": {"queue": "bulk"}, "dryRun": true}`)
	r.remember(s, "retry of a cancellation by filter", "BacklogService.CancelExecutions",
		`{"requestId": "cancel-1", "filter": {"queue": "bulk", "idPrefix": "cancel-"}, "reason": "wrong batch"}`)
	r.remember(s, "retry of a deletion by filter", "BacklogService.DeleteJobs",
		`{"requestId": "delete-2", "filter": {"label": ["batch=7"], "idPrefix": "delete-"}}`)
}

// populateRecurringFeatures creates jobs with strict overlap, a success monitor and a cron dialect.
func populateRecurringFeatures(s *server) {
	const hourly = `"schedule": {"every": {"interval": "3600s", "anchor": "2025-01-06T00:00:00Z"}}`
	createJob(s, "strict", "reports", hourly+`, "overlap": "OVERLAP_SKIP", "strictOverlap": true`)
	s.call("JobService.TriggerJob", `{"id": "strict"}`)
	createJob(s, "monitored", "reports", `"schedule": {"cron": {"lines": ["0 0 12 ? * 2"], "dialect": "CRON_DIALECT_QUARTZ"}},
		"labels": {"carillon/expect-success": "24h"}`)
}

// populateConsumers creates an event consumer with a checkpoint in the middle of its events, and one that has read nothing.
func populateConsumers(s *server, r *report) {
	const filter = `"filter": {"queue": "timed"}`
	s.call("EventService.CreateEventConsumer", `{"name": "idle"}`)
	created := s.call("EventService.CreateEventConsumer", `{"name": "billing", %s, "start": {"oldest": true}}`, filter)
	cursor := s.call("EventService.ReadEvents", `{%s, "cursor": %q, "pageSize": 3}`, filter, field(created, "consumer", "cursor"))["cursor"]
	s.call("EventService.CommitEventConsumer", `{"name": "billing", "cursor": %q, "expectedVersion": %q}`, cursor, field(created, "consumer", "version"))
	r.remember(s, "idle consumer", "EventService.GetEventConsumer", `{"name": "idle"}`)
	r.remember(s, "billing consumer", "EventService.GetEventConsumer", `{"name": "billing"}`)
	r.remember(s, "events after the checkpoint", "EventService.ReadEvents", `{%s, "cursor": %q, "pageSize": 1000}`, filter, cursor)
}
