package main

import (
	"slices"
	"syscall"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
)

func unpackContinuousBackup(t *testing.T, f *fixture) *continuousBackup {
	t.Helper()
	backup, err := f.continuousBackup(unpackFixture(t, f, continuousArchive), t.TempDir())
	must(t, err)
	return backup
}

func TestContinuousArchiveRestoresWhole(t *testing.T) {
	withCurrentBinary(t, 3, func(t *testing.T, f *fixture) {
		dir := t.TempDir()
		must(t, unpackContinuousBackup(t, f).restore(t.Context(), "latest", dir))
		expectRestored(t, f, dir)
	})
}

func TestUpgradedNodeContinuesTheHistoryOfItsArchive(t *testing.T) {
	withCurrentBinary(t, 3, func(t *testing.T, f *fixture) {
		const later = "2025-01-06T10:16:00Z"
		backup, restored := unpackContinuousBackup(t, f), t.TempDir()
		must(t, f.serve(t.Context(), unpackFixture(t, f, killedArchive), fixtureEnd, syscall.SIGTERM, func(s *server) {
			awaitLevel(s, bound.MaxLevel)
			createJob(s, "after-upgrade", "mail", `"schedule": {"delay": "3600s"}`)
			advance(s, later)
			if history := awaitArchived(s); history != f.ArchiveHistory {
				s.fail("the archive's history is %s, want %s", history, f.ArchiveHistory)
			}
		}, append(backup.serveFlags, raiseLevel)...))

		must(t, backup.restore(t.Context(), "latest", restored))
		must(t, f.serve(t.Context(), restored, later, syscall.SIGTERM, func(s *server) {
			s.call("JobService.GetJob", `{"id": "future"}`)
			s.call("JobService.GetJob", `{"id": "after-upgrade"}`)
		}))
	})
}

func TestStalledSequenceAndFailedWorkflowResumeInOrder(t *testing.T) {
	withCurrentBinary(t, 3, func(t *testing.T, f *fixture) {
		afterUpgrade(t, f, func(s *server) {
			resume := func(deadLetter any, queue, nameField string, want ...any) {
				s.call("ExecutionService.RequeueDeadLetters", `{"requestId": %q, "executionIds": [%q]}`, "resume-"+queue, deadLetter)
				var got []any
				for range want {
					for _, lease := range claimExactly(s, queue, 1) {
						got = append(got, field(s.call("ExecutionService.GetExecution", `{"id": %q}`, lease["executionId"]), "execution", nameField))
						deliver(s, object{}, lease)
					}
				}
				if !slices.Equal(got, want) {
					s.fail("queue %s ran %q, want %q", queue, got, want)
				}
			}
			resume(executionOf(s, "{stalled}opened"), "ordered", "jobId", "{stalled}opened", "{stalled}changed", "{stalled}closed")
			resume(runOf(s, "flow-dead"), "steps", "step", "charge", "ship")
		})
	})
}
