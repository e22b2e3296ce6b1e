package fsm

import (
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const cleanupTimeoutMS = 10 * bound.MinuteMS

const unfinishedCleanup = "its cleanup did not finish"

func withCleanupTimeout(c *storagev1.CreateJob) { c.Template.CleanupTimeoutMs = cleanupTimeoutMS }

// chargedOrder returns a shard whose job has a cleanup timeout, and a lease that has recorded a step.
func chargedOrder(t *testing.T, changes ...func(*storagev1.CreateJob)) (durableShard, *storagev1.Execution) {
	t.Helper()
	r, e := startOrder(t, func(c *storagev1.CreateJob) {
		for _, change := range append(changes, withCleanupTimeout) {
			change(c)
		}
	})
	r.write(e, durableRun("charge", "paid"), "done")
	return r, e
}

// cleaningOrder is chargedOrder with the first lease of the cleanup.
func cleaningOrder(t *testing.T, changes ...func(*storagev1.CreateJob)) (durableShard, *storagev1.Execution) {
	t.Helper()
	r, e := chargedOrder(t, changes...)
	r.suspendOn(e, durableWait("approved", 0))
	r.cancelByID(keys.ExecutionID(e))
	return r, r.leaseCleanup()
}

func asOnlyStep(c *storagev1.CreateJob) { c.Template.Steps = []*storagev1.Step{{Name: "only"}} }

func (r durableShard) cancelWith(executionID, reason string, skipsCleanup bool) {
	r.t.Helper()
	_, hint, _ := query.Find(r.s, executionID)
	r.must(&storagev1.Command{CancelExecution: &storagev1.CancelExecution{
		ExecutionId: executionID, Hint: hint, Reason: reason, SkipCleanup: skipsCleanup,
	}})
}

// expectCancellation returns the one entry that notifies e's handler.
func (r durableShard) expectCancellation(e *storagev1.Execution) *storagev1.JournalEntry {
	r.t.Helper()
	e, _, _ = query.Find(r.s, keys.ExecutionID(e))
	entries := slices.DeleteFunc(query.ReadJournal(r.s, e), func(entry *storagev1.JournalEntry) bool {
		return entry.Kind != storagev1.JournalKind_JOURNAL_KIND_CANCELLATION
	})
	if len(entries) != 1 || entries[0].DeadlineMs != e.Cleanup.GetDeadlineMs() {
		r.t.Fatalf("the cleanup is %v, and the journal's cancellations are %v", e.Cleanup, entries)
	}
	return entries[0]
}

// leaseCleanup leases the one execution that can start, which must be cleaning up.
func (r durableShard) leaseCleanup() *storagev1.Execution {
	r.t.Helper()
	e := r.leaseOnly()
	r.expectCancellation(e)
	r.expectStopRequest(e, false)
	return e
}

// expectStopRequest sends a heartbeat.
func (r durableShard) expectStopRequest(e *storagev1.Execution, want bool) {
	r.t.Helper()
	beat := &storagev1.Heartbeats{Items: []*storagev1.Heartbeat{{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing}}}
	if got := r.must(&storagev1.Command{Heartbeats: beat}).Items[0].CancelRequested; got != want {
		r.t.Fatalf("the worker is asked to stop: %t, want %t", got, want)
	}
}

// pendingStates leave a leased execution in each state in which it has no worker.
var pendingStates = map[string]func(durableShard, *storagev1.Execution){
	"suspended": func(r durableShard, e *storagev1.Execution) { r.suspendOn(e, durableWait("other", 0)) },
	"sleeping":  func(r durableShard, e *storagev1.Execution) { r.suspendOn(e, durableSleep("day", bound.DayMS)) },
	"snoozed":   func(r durableShard, e *storagev1.Execution) { r.report(e, "snoozed", bound.DayMS) },
	"ready":     func(r durableShard, e *storagev1.Execution) { r.report(e, "released", 0) },
	"held": func(r durableShard, e *storagev1.Execution) {
		r.setJobState("order", storagev1.JobState_JOB_STATE_PAUSED)
		r.report(e, "released", 0)
	},
}

func TestACancelledExecutionResumesToCleanUpAndEndsAsCancelled(t *testing.T) {
	for name, leave := range pendingStates {
		for _, outcome := range []string{"succeeded", "final"} {
			t.Run(name+"/"+outcome, func(t *testing.T) {
				r, e := chargedOrder(t)
				leave(r, e)
				r.cancelWith(keys.ExecutionID(e), "fraud", false)
				deadlineMS := r.now + cleanupTimeoutMS
				r.now += 1000
				r.cancelWith(keys.ExecutionID(e), "again", false)
				r.setJobState("order", storagev1.JobState_JOB_STATE_ACTIVE)
				e = r.leaseCleanup()
				entry := r.expectCancellation(e)
				if entry.DeadlineMs != deadlineMS || entry.FinishOrder != entry.Position || entry.Name != "" {
					t.Errorf("the entry is %v, want the deadline %d", entry, deadlineMS)
				}
				r.suspendOn(e, durableSleep("settle", 5000))
				r.now += 4999
				r.expectLeases()
				r.now++
				e = r.leaseCleanup()
				r.write(e, durableRun("refund", ""), "done")
				r.report(e, outcome, 0)
				r.expectEnd(keys.ExecutionID(e), "cancelled", "fraud")
				r.expectNothingOutlivesRetention()
			})
		}
	}
}

func TestACleanupEndsAtItsDeadlineInEveryState(t *testing.T) {
	for name, leave := range pendingStates {
		for _, isCancelledFirst := range []bool{false, true} {
			r, e := chargedOrder(t)
			if isCancelledFirst {
				r, e = cleaningOrder(t)
			}
			leave(r, e)
			r.cancelByID(keys.ExecutionID(e))
			r.fireAfter(cleanupTimeoutMS-1, 0)
			if found, _, _ := query.Find(r.s, keys.ExecutionID(e)); found.FinishedMs != 0 {
				t.Fatalf("%s: it ended early", name)
			}
			r.fireAfter(1, 0)
			r.expectEnd(keys.ExecutionID(e), "cancelled", unfinishedCleanup)
		}
	}
}

func TestAWorkerIsAskedToStopOnlyAtTheCleanupDeadline(t *testing.T) {
	r, e := chargedOrder(t)
	r.cancelWith(keys.ExecutionID(e), "fraud", false)
	r.now += cleanupTimeoutMS - 1
	r.expectStopRequest(e, false)
	r.now++
	r.expectStopRequest(e, true)
	r.report(e, "failed", 0)
	r.expectEnd(keys.ExecutionID(e), "cancelled", "fraud; "+unfinishedCleanup)
}

func TestAWaitThatCrossesTheCancellationDoesNotSuspend(t *testing.T) {
	r, e := chargedOrder(t)
	r.write(e, durableWait("approved", 0), "pending")
	r.cancelByID(keys.ExecutionID(e))
	r.await(e, "ready", "approved")
	r.suspendOn(r.leaseCleanup(), durableWait("refunded", 0))
}

func TestACleanupIsRetriedBeyondTheRetryPolicy(t *testing.T) {
	r, e := cleaningOrder(t, func(c *storagev1.CreateJob) {
		c.Template.Retry = &storagev1.RetryPolicy{MaxAttempts: 1, MaxElapsedMs: 1, StrictMaxElapsed: true}
	})
	for range 3 {
		r.report(e, "failed", 0)
		r.expectLeases()
		r.now += 1000
		e = r.leaseCleanup()
	}
	r.report(e, "failed", bound.DayMS)
	r.fireAfter(cleanupTimeoutMS, 0)
	r.expectEnd(keys.ExecutionID(e), "cancelled", unfinishedCleanup)
}

func TestACleanupSurvivesLostLeasesUntilItIsPoisoned(t *testing.T) {
	r, e := startOrder(t, func(c *storagev1.CreateJob) { c.Template.CleanupTimeoutMs, c.Template.Retry.MaxLost = bound.DayMS, 2 })
	r.write(e, durableRun("charge", ""), "done")
	r.cancelByID(keys.ExecutionID(e))
	r.now += bound.HourMS
	r.leaseCleanup()
	r.fireAfter(bound.HourMS, 0)
	r.expectEnd(keys.ExecutionID(e), "cancelled", unfinishedCleanup)
}

func TestSkippingOrDeletingStopsACleanup(t *testing.T) {
	type beginning = func(*testing.T, ...func(*storagev1.CreateJob)) (durableShard, *storagev1.Execution)
	for name, stop := range map[string]func(r durableShard, id string){
		"skip":   func(r durableShard, id string) { r.cancelWith(id, "", true) },
		"filter": func(r durableShard, _ string) { r.deleteAllJobs() },
		"tenant": func(r durableShard, _ string) { r.wipeTenant() },
		"delete": func(r durableShard, _ string) {
			hints, _ := query.LiveExecutionKeys(r.s, "t", "order", 10)
			r.must(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: "t", JobId: "order", Hints: hints}})
		},
	} {
		for _, begin := range []beginning{chargedOrder, cleaningOrder} {
			t.Run(name, func(t *testing.T) {
				r, e := begin(t)
				r.suspendOn(e, durableWait("other", 0))
				stop(r, keys.ExecutionID(e))
				r.expectLeases()
				if meta := r.m.Meta(); meta.Retrying+meta.Ready != 0 {
					t.Error("the execution is still pending")
				}

				r, e = begin(t)
				stop(r, keys.ExecutionID(e))
				r.expectStopRequest(e, true)
			})
		}
	}
}

func TestAnExecutionWithNothingToUndoIsCancelledAtOnce(t *testing.T) {
	r := durableShard{newOrderingShard(t)}
	r.createJob("early", &storagev1.Schedule{DelayMs: bound.DayMS}, withCleanupTimeout)
	r.signal(r.executionOf("early"), "approved", "")
	r.cancelByID(r.executionOf("early"))
	r.expectEnd(r.executionOf("early"), "cancelled", "")

	r, e := startOrder(t, withCleanupTimeout)
	r.report(e, "snoozed", bound.DayMS)
	r.cancelByID(keys.ExecutionID(e))
	r.expectEnd(keys.ExecutionID(e), "cancelled", "")

	r, e = startOrder(t, func(c *storagev1.CreateJob) { withCleanupTimeout(c); asOnlyStep(c) })
	r.cancelByID(query.RunID(e))
	r.expectStopRequest(e, true)
}

func TestAHandlerCanUndoAFirstStepThatWasRunningWhenItWasCancelled(t *testing.T) {
	r, e := startOrder(t, withCleanupTimeout)
	r.cancelByID(keys.ExecutionID(e))
	r.expectStopRequest(e, false)
	r.write(e, durableRun("charge", "paid"), "done")
	r.report(e, "failed", 0)
	r.leaseCleanup()
}

func TestACleanupThatHasRecordedNothingGetsOnlyThePolicysAttempts(t *testing.T) {
	r, e := startOrder(t, func(c *storagev1.CreateJob) {
		c.Template.CleanupTimeoutMs, c.Template.Retry = bound.DayMS, &storagev1.RetryPolicy{MaxAttempts: 2}
	})
	r.cancelByID(keys.ExecutionID(e))
	r.now += bound.HourMS // the worker has crashed between the effect of the first step and its recording
	e = r.leaseCleanup()
	r.report(e, "failed", 0)
	r.expectEnd(keys.ExecutionID(e), "cancelled", unfinishedCleanup)
}

func TestTheCancellationAndItsInterruptionFitIntoAFullJournal(t *testing.T) {
	r, e := startOrder(t, withCleanupTimeout)
	for names := range slices.Chunk(entryNames("step", bound.MaxJournalEntries), bound.MaxBatch) {
		r.writeEach(e, names, func(name string) *storagev1.JournalWrite { return durableRun(name, "") })
	}
	r.cancelByID(keys.ExecutionID(e))
	r.write(e, &storagev1.JournalWrite{Interrupted: entryNames("call", bound.MaxJournalEntries)}, "done")
	if entry := r.expectCancellation(e); len(entry.Interrupted) != bound.MaxJournalEntries || entry.FinishOrder != entry.Position+1 {
		t.Errorf("the entry is %.200v", entry)
	}
}

func TestAChildThatIsStartedBeforeTheHandlerLearnsOfItsCancellationIsCancelled(t *testing.T) {
	r, e := chargedOrder(t)
	r.cancelByID(keys.ExecutionID(e))
	r.write(e, durableChild("ship"), "pending")
	r.write(e, &storagev1.JournalWrite{Interrupted: []string{"ship"}}, "done")
	r.write(e, durableChild("refund"), "pending")
	if children := r.leaseChildren(); len(children) != 1 || children["refund"] == nil {
		t.Errorf("the children that run are %v", children)
	}
}

func TestACleanupOfAnInterruptedFirstStepIsRetriedBeyondThePolicy(t *testing.T) {
	r, e := startOrder(t, func(c *storagev1.CreateJob) {
		c.Template.CleanupTimeoutMs, c.Template.Retry = bound.DayMS, &storagev1.RetryPolicy{MaxAttempts: 1}
	})
	r.cancelByID(keys.ExecutionID(e))
	r.write(e, &storagev1.JournalWrite{Interrupted: []string{"charge"}}, "done")
	r.report(e, "failed", 0)
	r.now += bound.HourMS
	r.leaseCleanup()
}

func TestABulkCancelCountsACleanupOnceAndLetsItRun(t *testing.T) {
	for name, leave := range pendingStates {
		r, e := chargedOrder(t)
		leave(r, e)
		task := r.runTask(storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS, &storagev1.Filter{Tenant: "t"})
		if task.DoneCount != 1 {
			t.Errorf("%s: the task counts %d", name, task.DoneCount)
		}
		r.setJobState("order", storagev1.JobState_JOB_STATE_ACTIVE)
		r.leaseCleanup()
	}

	r, e := chargedOrder(t) // the task does not reach it before it resumes
	r.suspendOn(e, durableWait("approved", 0))
	r.must(&storagev1.Command{StartTask: &storagev1.StartTask{
		Id: "c", Kind: storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS, Filter: &storagev1.Filter{Tenant: "t"}, Reason: "fraud",
	}})
	r.signal(keys.ExecutionID(e), "approved", "")
	r.succeedWith(r.leaseCleanup(), "")
	r.expectEnd(keys.ExecutionID(e), "cancelled", "fraud")
}

func TestACancelStopsPendingChildrenButNotThoseOfTheCleanup(t *testing.T) {
	r, e := chargedOrder(t)
	careful := durableChild("careful")
	withCleanupTimeout(careful.Child)
	r.must(writesUnder(e, careful, durableChild("running")))
	children := r.leaseChildren()
	r.suspendOn(children["careful"], durableWait("approved", 0))
	r.write(e, durableChild("waiting"), "pending")

	r.cancelByID(keys.ExecutionID(e))
	r.write(e, durableChild("waiting"), "cancelled its parent was cancelled")
	r.expectStopRequest(children["running"], true)
	r.succeedWith(r.leaseCleanup(), "")
	r.write(e, careful, "cancelled its parent was cancelled")

	r.write(e, durableChild("refund"), "pending")
	refund := r.leaseOnly()
	r.expectStopRequest(refund, false)
	r.succeedWith(e, "")
	r.expectStopRequest(refund, false)
}

func TestALeasedChildCleansUpWhenItsParentHasEnded(t *testing.T) {
	r, parent := startOrder(t, nil)
	w := durableChild("ship")
	withCleanupTimeout(w.Child)
	entry := r.write(parent, w, "pending")
	child := r.leaseOnly()
	r.write(child, durableWait("approved", 0), "pending")
	r.succeedWithout(parent, entry.Position)
	r.await(child, "ready", "approved")
	r.succeedWith(r.leaseCleanup(), "")
	r.expectEnd(keys.ExecutionID(child), "cancelled", "its parent has ended")
}

func TestTheNextOccurrenceWaitsForTheCleanupOfTheOneItReplaces(t *testing.T) {
	r, e := chargedOrder(t, func(c *storagev1.CreateJob) {
		c.Schedule, c.Overlap = everyMinute(), storagev1.Overlap_OVERLAP_CANCEL_RUNNING
	})
	r.suspendOn(e, durableWait("approved", 0))
	r.now += bound.MinuteMS
	r.suspendOn(r.leaseCleanup(), durableWait("refunded", 0))
	r.now += bound.MinuteMS
	r.expectLeases()
	r.signal(keys.ExecutionID(e), "refunded", "")
	r.succeedWith(r.leaseCleanup(), "")
	if next := r.leaseOnly(); next.NominalMs != e.NominalMs+2*bound.MinuteMS || next.Cleanup != nil {
		t.Errorf("the next lease is %v", next)
	}
}

func TestARunWaitsForTheCleanupOfItsStepsUnlessThatIsSkipped(t *testing.T) {
	for _, skips := range []bool{false, true} {
		r, step := chargedOrder(t, func(c *storagev1.CreateJob) {
			c.Template.Steps = []*storagev1.Step{{Name: "work"}, {Name: "unlock", After: []string{"work"}, When: whenCleanup}}
		})
		r.suspendOn(step, durableWait("approved", 0))
		r.cancelByID(query.RunID(step))
		r.suspendOn(r.leaseCleanup(), durableWait("refunded", 0))
		if skips {
			r.cancelWith(query.RunID(step), "", true)
			r.expectEnd(keys.ExecutionID(step), "cancelled", unfinishedCleanup)
		} else {
			r.signal(keys.ExecutionID(step), "refunded", "")
			r.runInOrder("work", "unlock")
		}
		r.expectState(query.RunID(step), "cancelled")
	}
}

func TestARequeueDoesNotContinueAStepThatHasCleanedUp(t *testing.T) {
	r, step := chargedOrder(t, asOnlyStep, func(c *storagev1.CreateJob) { c.Template.RunTimeoutMs = bound.HourMS })
	r.suspendOn(step, durableWait("approved", 0))
	r.now += bound.HourMS
	r.succeedWith(r.leaseCleanup(), "")
	r.expectEnd(keys.ExecutionID(step), "cancelled", "the run timed out")

	r.requeueByID(query.RunID(step))
	r.expectLeases()
	r.expectEnd(query.RunID(step), "dead", "step only failed: cancelled: "+
		"its handler has begun to clean up after a cancellation, so it cannot continue; repeat the step with repeat_steps (--repeat-step)")
	r.must(requeueWith(query.RunID(step), &storagev1.DeadLetterOrder{RepeatSteps: []string{"only"}}))
	r.write(r.leaseOnly(), durableRun("charge", "again"), "done")
}

func TestARestoredCleanupContinuesOnlyIfWorkRuns(t *testing.T) {
	for _, mode := range []storagev1.ReleaseMode{asRun, asSkip, asDeadLetters} {
		r, e := cleaningOrder(t)
		r.restore(1000)
		r.release(mode, r.now, 10)
		if mode == asRun {
			r.leaseCleanup()
		} else {
			r.expectEnd(keys.ExecutionID(e), "cancelled", unfinishedCleanup)
		}
	}
}

func TestUndeleteDoesNotReviveAnExecutionThatWasCancelledFirst(t *testing.T) {
	r, e := chargedOrder(t)
	r.suspendOn(e, durableWait("approved", 0))
	parts := r.backUp()
	r.cancelByID(keys.ExecutionID(e))
	r.deleteAllJobs()
	r.undelete("RESTORED", parts...)
	r.expectEnd(keys.ExecutionID(e), "cancelled", unfinishedCleanup)
}

func TestACleanupTimeoutNeedsItsLevel(t *testing.T) {
	r := durableShard{orderingShard{restoredShard{newRecorder(1, joboption.CleanupTimeout.Level-1), t}}}
	template := &storagev1.Template{Queue: "q", CleanupTimeoutMs: cleanupTimeoutMS}
	create := &storagev1.CreateJob{Tenant: "t", JobId: "order", Hash: []byte{1}, Schedule: &storagev1.Schedule{}, Template: template}
	r.expectRefusal(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{create}}}, "level 5")
	r.createJob("order", &storagev1.Schedule{}, nil)
	update := &storagev1.UpdateJob{Tenant: "t", JobId: "order", Fields: []string{"cleanup_timeout"}, Template: template}
	r.expectRefusal(&storagev1.Command{UpdateJob: update}, "unknown field")
}
