package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

// This file creates the state that came with level 4.
// The recorder runs the connector before the outage, and the other functions in the order in which they appear, before the split.
// The recurring jobs of populateBeforeOutage supply the index of recurring jobs.

// wakeTime is when the sleeps and waits end that are pending in the fixture, and when its delayed jobs are due.
const wakeTime = "2025-01-06T12:00:00Z"

// startJob creates a job that is due at once in a queue without ready executions, and returns its lease, which lasts beyond fixtureEnd.
func startJob(s *server, id, queue, fields string) object {
	createJob(s, id, queue, `"lease": "3600s", `+fields)
	return claimOne(s, queue)
}

// tick advances the clock by a second. Until it moves, a job that was created without a schedule is not ready.
func tick(s *server) {
	advance(s, fmt.Sprint(s.call("ClusterService.AdvanceClock", `{"by": "1s"}`)["goal"]))
}

// claimOne leases the only execution of a queue that is due.
func claimOne(s *server, queue string) object {
	tick(s)
	if leases := claimExactly(s, queue, 1); len(leases) > 0 {
		return leases[0]
	}
	return object{}
}

// recordEntry adds an entry to the journal of a leased execution, and returns the result, with the stored entry.
func recordEntry(s *server, lease object, name, entry string) object {
	const request = `{"payloadFormat": "PAYLOAD_FORMAT_TEXT", "items": [{"executionId": %q, "leaseToken": %q, "name": %q, %s}]}`
	results := objects(s.call("JournalService.RecordJournal", request, lease["executionId"], lease["leaseToken"], name, entry)["results"])
	if len(results) != 1 || results[0]["entry"] == nil {
		s.fail("the entry %s of job %s was not recorded: %v", name, lease["jobId"], results)
		return object{}
	}
	return results[0]
}

// suspend ends an attempt until all the named entries of its journal can finish.
func suspend(s *server, lease object, names ...string) {
	if complete(s, lease, fmt.Sprintf(`"snoozed": {"awaits": ["%s"], "awaitsAll": true}`, strings.Join(names, `", "`))) == nil {
		s.fail("job %s was not suspended", lease["jobId"])
	}
}

// The entries that stay pending in the fixture. A handler that resumes sends them again.
const (
	sleepEntry     = `"sleep": {"until": "` + wakeTime + `"}`
	approvalEntry  = `"wait": {"signals": ["approved"]}`
	timedWaitEntry = `"wait": {"signals": ["approved"], "timeout": "7200s"}`
)

// startDurableJob starts a job in the queue "durable", whose handler records the step "charge" with the job's id as its result.
func startDurableJob(s *server, r *report, id string) object {
	lease := startJob(s, id, "durable", `"retry": {"maxAttempts": 1}`)
	recordEntry(s, lease, "charge", fmt.Sprintf(`"run": {"resultText": %q}`, id))
	r.remember(s, "journal of "+id, "JournalService.GetJournal", `{"id": %q}`, lease["executionId"])
	return lease
}

// populateJournals creates journals of executions that have succeeded, have failed, are running, and are suspended in each way.
func populateJournals(s *server, r *report) {
	complete(s, startDurableJob(s, r, "charged"), `"succeeded": {}`)
	complete(s, startDurableJob(s, r, "declined"), `"failed": {"error": "out of stock"}`)
	r.OpenLeases = append(r.OpenLeases, startDurableJob(s, r, "charging"))
	suspendAt := func(id, name, entry string) {
		lease := startDurableJob(s, r, id)
		recordEntry(s, lease, name, entry)
		suspend(s, lease, name)
	}
	suspendAt("sleeper", "settle", sleepEntry)
	suspendAt("waiter", "approval", approvalEntry)
	suspendAt("timed-waiter", "approval", timedWaitEntry)
}

// signalFormat sends the signal "approved" to a job, with a payload.
const signalFormat = `{"id": %q, "name": "approved", "payloadText": %q}`

// populateSignals leaves signals that no wait has received: one for a sleeping execution, and one for a job that has not started.
func populateSignals(s *server, r *report) {
	createJob(s, "signalled-early", "durable", `"schedule": {"at": "`+wakeTime+`"}`)
	for _, id := range []string{"sleeper", "signalled-early"} {
		r.remember(s, "retry of the signal for "+id, "JournalService.SignalJob", signalFormat, id, "for "+id)
	}
}

// populateChildren suspends a parent until three children have ended. One has succeeded, one is running, and one is not due yet.
func populateChildren(s *server, r *report) {
	parent := startDurableJob(s, r, "parent")
	const child = `"child": {"queue": "children", "lease": "3600s"}`
	recordEntry(s, parent, "pack", child)
	complete(s, claimOne(s, "children"), `"succeeded": {"resultText": "packed"}`)
	recordEntry(s, parent, "ship", child)
	r.OpenLeases = append(r.OpenLeases, claimOne(s, "children"))
	recordEntry(s, parent, "invoice", `"child": {"queue": "children", "schedule": {"at": "`+wakeTime+`"}}`)
	suspend(s, parent, "pack", "ship", "invoice")
}

// exactKeyJobFormat creates a job with a generated id from an idempotency key and a fairness key.
const exactKeyJobFormat = `{"idempotencyKey": %q, "job": {"queue": "exact", "fairnessKey": %q, "lease": "3600s"}}`

// populateExactKeyLimits creates a fairness key that is at its limit of one running execution, and has another that is ready.
func populateExactKeyLimits(s *server, r *report) {
	s.call("QueueService.CreateQueue", `{"queue": {"name": "exact", "keyConcurrency": 1, "exactKeyLimits": true}}`)
	r.remember(s, "retry of a create with an exact key", "JobService.CreateJob", exactKeyJobFormat, "exact-1", "busy")
	r.OpenLeases = append(r.OpenLeases, claimOne(s, "exact"))
	s.call("JobService.CreateJob", exactKeyJobFormat, "exact-2", "busy")
}

// populateCleanupAndUpgradeWait creates a run with a time limit and a cleanup step, and an execution that waits for a newer worker.
func populateCleanupAndUpgradeWait(s *server, r *report) {
	r.OpenLeases = append(r.OpenLeases, startJob(s, "flow-limited", "cleanup",
		`"runTimeout": "86400s", "steps": [{"name": "lock"}, {"name": "unlock", "after": ["lock"], "when": "STEP_CONDITION_CLEANUP"}]`))
	r.remember(s, "steps of flow-limited", "ExecutionService.ListSteps", `{"id": %q}`, runOf(s, "flow-limited"))
	lease := startJob(s, "too-new", "upgrading", `"retry": {"maxAttempts": 1}`)
	complete(s, lease, `"failed": {"error": "unknown task", "waitForUpgrade": "86400s"}`)
}

// scheduleSetVersion is the version at which the fixture's schedule set declares the jobs set-kept and set-dropped.
const scheduleSetVersion = 7

// populateScheduleSet uses the Go client of the working tree, which must be the release's when the fixture is recorded.
func populateScheduleSet(s *server) {
	if !syncSchedules(s, scheduleSetVersion, "set-kept", "set-dropped") {
		s.fail("the schedule set was not applied")
	}
}

// syncSchedules declares the jobs of the fixture's schedule set, and reports whether that was applied.
func syncSchedules(s *server, version int64, ids ...string) bool {
	c, err := client.New(s.url(), client.WithToken(s.token), client.WithWarningHandler(func(client.Warning) {}))
	if err != nil {
		s.fail("%w", err)
		return false
	}
	defer c.Close()
	set := client.ScheduleSet{Name: "shop", Version: version}
	for _, id := range ids {
		set.Jobs = append(set.Jobs, client.Job{ID: id, Queue: "scheduled", Schedule: client.Every(12 * time.Hour)})
	}
	applied, err := c.SyncSchedules(s.ctx, set)
	if err != nil {
		s.fail("%w", err)
	}
	return applied
}

// A notifier is a connector that appends the id of each failed job of the queue "watched" to a file.
// It is the only kind of connector with state of its own in the cluster: an event consumer, and a job with its incidents.
type notifier struct {
	// serveFlag makes a server run the connector.
	serveFlag string
	output    string
}

const notifierConsumer = "ops-command"

// newNotifier writes the connector's configuration to a file in dir.
func newNotifier(dir string) (*notifier, error) {
	config, output := filepath.Join(dir, "connectors.yaml"), filepath.Join(dir, "notifications")
	command := fmt.Sprintf(`echo "$CARILLON_JOB_ID" >> '%s'`, output)
	text := fmt.Sprintf("notifications: [{name: ops, tenant: default, queue: watched, notify-command: %q}]\n", command)
	return &notifier{serveFlag: "--config=" + config, output: output}, os.WriteFile(config, []byte(text), 0o600)
}

// expectReports waits until the last of the jobs has been reported, and fails unless the connector has reported exactly these.
func (n *notifier) expectReports(s *server, want ...string) {
	var got []string
	last := want[len(want)-1]
	s.await("the connector has reported "+last, func() bool {
		text, _ := os.ReadFile(n.output) // The first report creates it.
		got = strings.Fields(string(text))
		return slices.Contains(got, last)
	})
	if !slices.Equal(got, want) {
		s.fail("the connector has reported %q, want %q", got, want)
	}
}

func failWatchedJob(s *server, id string) {
	complete(s, startJob(s, id, "watched", `"retry": {"maxAttempts": 1}`), `"failed": {"error": "out of stock"}`)
}

// connectorStart is when the connector first runs. It is after populateBeforeOutage.
const connectorStart = "2025-01-06T03:02:00Z"

// populateConnector has a running connector report a failure.
func populateConnector(s *server, n *notifier) {
	s.await("the connector has created its consumer", func() bool {
		return s.try("EventService.GetEventConsumer", `{"name": %q}`, notifierConsumer)["consumer"] != nil
	})
	failWatchedJob(s, "reported")
	n.expectReports(s, "reported")
}

// populateStoppedConnector leaves the connector as if it had crashed between saving its incidents and committing its checkpoint.
// Only the incidents then say that the job "reported" has been reported. Another job fails afterwards.
func populateStoppedConnector(s *server, r *report) {
	s.call("EventService.ResetEventConsumer", `{"name": %q, "start": {"time": %q}}`, notifierConsumer, connectorStart)
	failWatchedJob(s, "unreported")
	r.remember(s, "connector consumer", "EventService.GetEventConsumer", `{"name": %q}`, notifierConsumer)
}
