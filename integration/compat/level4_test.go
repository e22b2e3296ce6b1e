package main

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

func expectEqual(s *server, what string, got, want any) {
	if got != want {
		s.fail("%s is %v, want %v", what, got, want)
	}
}

// expectClaims leases the ready executions of a queue, which must be those of the given jobs, and returns the leases in that order.
func expectClaims(s *server, queue string, jobs ...string) []object {
	tick(s)
	leases := make([]object, len(jobs))
	for _, lease := range claimExactly(s, queue, len(jobs)) {
		if i := slices.Index(jobs, fmt.Sprint(lease["jobId"])); i >= 0 {
			leases[i] = lease
		} else {
			s.fail("job %s was leased, want only %q", lease["jobId"], jobs)
		}
	}
	return leases
}

// openLease returns the lease that a worker of the release still holds in a queue.
func openLease(f *fixture, queue string) object {
	return f.OpenLeases[slices.IndexFunc(f.OpenLeases, func(lease object) bool { return lease["queue"] == queue })]
}

// describeEntry returns NAME=RESULT for a journal entry that is done, and NAME:STATE for any other.
func describeEntry(entry any) string {
	if state := fmt.Sprint(field(entry, "state")); state != "JOURNAL_STATE_DONE" {
		return fmt.Sprint(field(entry, "name"), ":", strings.TrimPrefix(state, "JOURNAL_STATE_"))
	}
	result, _ := field(entry, "resultText").(string)
	return fmt.Sprint(field(entry, "name"), "=", result)
}

// expectJournal compares the journal that a handler would replay.
func expectJournal(s *server, lease object, want ...string) {
	const request = `{"id": %q, "leaseToken": %q, "payloadFormat": "PAYLOAD_FORMAT_TEXT"}`
	var got []string
	for _, entry := range objects(s.call("JournalService.LoadJournal", request, lease["executionId"], lease["leaseToken"])["entries"]) {
		got = append(got, describeEntry(entry))
	}
	if lease["hasJournal"] != true || !slices.Equal(got, want) {
		s.fail("job %s has the journal %q (hasJournal: %v), want %q", lease["jobId"], got, lease["hasJournal"], want)
	}
}

// expectEntry sends an entry as a handler does that reaches it, and compares the stored one.
func expectEntry(s *server, lease object, name, entry, want string) {
	expectEqual(s, fmt.Sprint("an entry of job ", lease["jobId"]), describeEntry(recordEntry(s, lease, name, entry)["entry"]), want)
}

// The parts share one server, because starting it takes most of the time.
func TestDurableExecutionsContinueWithTheirJournals(t *testing.T) {
	withCurrentBinary(t, 4, func(t *testing.T, f *fixture) {
		afterUpgrade(t, f, func(s *server) {
			expectRunningExecutionKeepsItsStep(s, openLease(f, "durable"))
			expectDeadLetterContinuesAfterItsStep(s)
			expectSignalResumesTheWaiter(s)
			expectEqual(s, "the running child", complete(s, openLease(f, "children"), `"succeeded": {"resultText": "shipped"}`), succeeded)

			advance(s, "2025-01-06T11:30:00Z")
			expectClaims(s, "durable")
			advance(s, wakeTime)
			woken := expectClaims(s, "durable", "sleeper", "signalled-early", "timed-waiter")
			expectJournal(s, woken[0], "charge=sleeper", "settle:PENDING")
			expectEntry(s, woken[0], "settle", sleepEntry, "settle=")
			expectStoredSignalIsReceivedOnce(s, woken[0])
			expectStoredSignalIsReceivedOnce(s, woken[1])
			expectEntry(s, woken[2], "approval", timedWaitEntry, "approval:TIMED_OUT")
			expectLastChildResumesItsParent(s)
		})
	})
}

const succeeded = "EXECUTION_STATE_SUCCEEDED"

func expectRunningExecutionKeepsItsStep(s *server, lease object) {
	expectEntry(s, lease, "charge", `"run": {"resultText": "repeated"}`, "charge=charging")
	deliver(s, object{}, lease)
}

func expectDeadLetterContinuesAfterItsStep(s *server) {
	s.call("ExecutionService.RequeueDeadLetters", `{"requestId": "continue", "executionIds": [%q]}`, executionOf(s, "declined"))
	lease := expectClaims(s, "durable", "declined")[0]
	expectJournal(s, lease, "charge=declined")
	deliver(s, object{}, lease)
}

func expectSignalResumesTheWaiter(s *server) {
	s.call("JournalService.SignalJob", signalFormat, "waiter", "after the upgrade")
	lease := expectClaims(s, "durable", "waiter")[0]
	expectJournal(s, lease, "charge=waiter", "approval:PENDING")
	expectEntry(s, lease, "approval", approvalEntry, "approval=after the upgrade")
	deliver(s, object{}, lease)
}

// expectStoredSignalIsReceivedOnce waits for the signal that the release stored, while its sender repeats it.
func expectStoredSignalIsReceivedOnce(s *server, lease object) {
	payload := fmt.Sprint("for ", lease["jobId"])
	expectEntry(s, lease, "approval", approvalEntry, "approval="+payload)
	s.call("JournalService.SignalJob", signalFormat, lease["jobId"], payload)
	conflict := s.try("JournalService.SignalJob", signalFormat, lease["jobId"], "another payload")
	expectEqual(s, "the error for another payload", conflict["errorCode"], "already_exists")
	entries := objects(s.call("JournalService.GetJournal", `{"id": %q}`, lease["executionId"])["entries"])
	signals := slices.DeleteFunc(entries, func(entry object) bool { return entry["kind"] != "JOURNAL_KIND_SIGNAL" })
	expectEqual(s, "the number of signals", len(signals), 1)
}

func expectLastChildResumesItsParent(s *server) {
	complete(s, claimOne(s, "children"), `"succeeded": {"resultText": "invoiced"}`)
	lease := expectClaims(s, "durable", "parent")[0]
	expectJournal(s, lease, "charge=parent", "pack=packed", "ship=shipped", "invoice=invoiced")
	deliver(s, object{}, lease)
}

func TestKeyLimitIsStillExact(t *testing.T) {
	withCurrentBinary(t, 4, func(t *testing.T, f *fixture) {
		afterUpgrade(t, f, func(s *server) {
			// Without their tag, the ids of these jobs would spread over the shards, each of which would start one.
			const added = 8
			for i := range added {
				s.call("JobService.CreateJob", exactKeyJobFormat, fmt.Sprint("added-", i), "busy")
			}
			untagged := s.try("JobService.CreateJob", `{"job": {"id": "untagged", "queue": "exact", "fairnessKey": "busy"}}`)
			expectEqual(s, "the error for an id without the tag", untagged["errorCode"], "invalid_argument")
			changed := s.try("JobService.CreateJob", exactKeyJobFormat, "exact-1", "idle")
			expectEqual(s, "the error for a retry with another fairness key", changed["errorCode"], "already_exists")

			other := s.call("JobService.CreateJob", exactKeyJobFormat, "of-another-key", "idle")
			expectClaims(s, "exact", fmt.Sprint(other["id"]))
			running := openLease(f, "exact")
			for range 1 + added {
				expectClaims(s, "exact")
				deliver(s, object{}, running)
				running = claimOne(s, "exact")
			}
		})
	})
}

func TestScheduleSetKeepsItsVersionAndItsMembers(t *testing.T) {
	withCurrentBinary(t, 4, func(t *testing.T, f *fixture) {
		afterUpgrade(t, f, func(s *server) {
			members := func() string {
				var all []string
				for _, job := range list(s, "JobService.ListJobs", "jobs", `"recurring": true, "label": ["carillon/schedule-set=shop"],`) {
					all = append(all, fmt.Sprint(job["id"], "@", job["version"]))
				}
				slices.Sort(all)
				return strings.Join(all, " ")
			}
			expectEqual(s, "the result of an older sync", syncSchedules(s, scheduleSetVersion-1, "set-old"), false)
			expectEqual(s, "the result of the same sync", syncSchedules(s, scheduleSetVersion, "set-kept", "set-dropped"), true)
			expectEqual(s, "the unchanged set", members(), "set-dropped@1 set-kept@1")
			expectEqual(s, "the result of a newer sync", syncSchedules(s, scheduleSetVersion+1, "set-kept", "set-added"), true)
			expectEqual(s, "the changed set", members(), "set-added@1 set-kept@2")
		})
	})
}

// Without its checkpoint the connector would miss "unreported" or report "before-the-connector".
// Without its incidents it would repeat "reported".
func TestConnectorResumesFromItsPosition(t *testing.T) {
	withCurrentBinary(t, 4, func(t *testing.T, f *fixture) {
		n, err := newNotifier(t.TempDir())
		must(t, err)
		afterUpgrade(t, f, func(s *server) {
			n.expectReports(s, "unreported")
			failWatchedJob(s, "after-upgrade")
			n.expectReports(s, "unreported", "after-upgrade")
		}, n.serveFlag)
	})
}
