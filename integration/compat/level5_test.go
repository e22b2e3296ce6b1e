package main

import (
	"fmt"
	"testing"
)

const (
	dead      = "EXECUTION_STATE_DEAD"
	cancelled = "EXECUTION_STATE_CANCELLED"
	failure   = `"failed": {"error": "still down", "retryAfter": "1s"}`
)

func stateOf(s *server, execution any) any {
	return field(s.call("ExecutionService.GetExecution", `{"id": %q}`, execution), "execution", "state")
}

// failUntilDead fails every attempt of the only job in a queue, and returns their number.
func failUntilDead(s *server, queue string) (attempts int) {
	for s.err == nil {
		if attempts++; complete(s, claimOne(s, queue), failure) == dead {
			break
		}
	}
	return attempts
}

// The parts share one server, because starting it takes most of the time. Receipts are compared by every test that opens the data.
func TestStoredJobsKeepTheDefaultsOfTheirRelease(t *testing.T) {
	withCurrentBinary(t, 5, func(t *testing.T, f *fixture) {
		afterUpgrade(t, f, func(s *server) {
			leaseIn := func(queue string) object { return f.DefaultLeases[queue].(object) }
			expectEqual(s, "an interrupted only attempt", complete(s, leaseIn("only-attempt"), `"released": {}`), "EXECUTION_STATE_READY")
			expectEqual(s, "a debounced job with a successor", complete(s, leaseIn("debounced"), failure), "EXECUTION_STATE_RETRYING")
			expectStoredChildIsCancelledWithItsParent(s, leaseIn("with-child"))

			advance(s, wakeTime)
			expectEqual(s, "the attempts of a stored job", failUntilDead(s, "five-attempts"), 5)
			expectEqual(s, "the attempts of a step with its own policy", failUntilDead(s, "step-retry"), 5)
			expectEqual(s, "the first of long delays", claimOne(s, "long-delays")["backoff"], "1200s")
			claimOne(s, "lenient-overlap")
			s.call("JobService.TriggerJob", `{"id": "lenient-overlap"}`)
			complete(s, claimOne(s, "lenient-elapsed"), `"snoozed": {"delay": "120s"}`)
			advance(s, "2025-01-06T12:10:00Z")
			claimOne(s, "lenient-elapsed")

			createJob(s, "new", "new", `"priority": 5`)
			expectEqual(s, "the attempts of a new job", claimOne(s, "new")["maxAttempts"], 20.0)
		})
	})
}

func expectStoredChildIsCancelledWithItsParent(s *server, parent object) {
	entries := objects(s.call("JournalService.GetJournal", `{"id": %q}`, parent["executionId"])["entries"])
	if len(entries) != 1 {
		s.fail("the parent has the journal %v", entries)
		return
	}
	child := executionOf(s, fmt.Sprint(entries[0]["childJobId"]))
	deliver(s, object{}, parent)
	s.await("the child is cancelled", func() bool { return stateOf(s, child) == cancelled })
}

func TestRecordedFailuresAndCleanupsContinue(t *testing.T) {
	withCurrentBinary(t, 5, func(t *testing.T, f *fixture) {
		afterUpgrade(t, f, func(s *server) {
			expectEqual(s, "a failed at-most-once job", complete(s, openLease(f, "outcomes"), failure), dead)
			for job, want := range map[string][2]string{"step-failed": {"ship:FAILED", succeeded}, "cleaning-up": {"reserve=reserved", cancelled}} {
				s.call("JournalService.SignalJob", signalFormat, job, "yes")
				lease := expectClaims(s, "outcomes", job)[0]
				entries := objects(s.call("JournalService.GetJournal", `{"id": %q, "payloadFormat": "PAYLOAD_FORMAT_TEXT"}`,
					lease["executionId"])["entries"])
				expectEqual(s, "the first entry of "+job, describeEntry(append(entries, nil)[0]), want[0])
				expectEqual(s, "the end of "+job, complete(s, lease, `"succeeded": {}`), want[1])
			}
		})
	})
}
