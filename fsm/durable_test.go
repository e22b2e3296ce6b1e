package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestEarlySignalsFollowARescheduledAndPausedJob(t *testing.T) {
	for _, startsPaused := range []bool{false, true} {
		r := durableShard{newOrderingShard(t)}
		r.createJob("order", &storagev1.Schedule{DelayMs: bound.DayMS}, func(c *storagev1.CreateJob) { c.Paused = startsPaused })
		reschedule := func(ms int64) {
			r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{
				Tenant: "t", JobId: "order", Fields: []string{"schedule"}, Schedule: &storagev1.Schedule{DelayMs: ms},
			}})
		}
		firstID := r.executionOf("order")
		r.signal(firstID, "a", "1")
		reschedule(bound.HourMS)
		r.expectRefusal(hintedSignal(r.s, firstID, "b", "2"), "changed state")
		r.setJobState("order", storagev1.JobState_JOB_STATE_PAUSED)
		r.signal(r.executionOf("order"), "b", "2")
		reschedule(1000)
		r.setJobState("order", storagev1.JobState_JOB_STATE_ACTIVE)
		r.now += 1000
		e := r.leaseOnly()
		r.write(e, durableWait("a", 0), "done a 1")
		r.write(e, durableWait("b", 0), "done b 2")
		r.succeedWith(e, "")
		r.expectNothingOutlivesRetention()
	}
}

func TestEarlySignalsDoNotReachANewJobWithTheSameID(t *testing.T) {
	r := durableShard{newOrderingShard(t)}
	r.createJob("order", &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Paused = true })
	r.signal(r.executionOf("order"), "approved", "")
	r.deleteByID("order")
	r.createJob("order", &storagev1.Schedule{}, nil)
	e := r.leaseOnly()
	r.write(e, durableWait("approved", 0), "pending")
	r.succeedWith(e, "")
	r.expectNothingOutlivesRetention()
}

func TestARepeatedSignalGetsItsFirstResultEvenAfterTheEnd(t *testing.T) {
	r, e := startOrder(t, nil)
	id := keys.ExecutionID(e)
	first := r.signal(id, "approved", "yes")
	r.now += 1000
	r.succeedWith(e, "")
	if again := r.signal(id, "approved", "yes"); first.Duplicate || !again.Duplicate || again.CreatedMS != first.CreatedMS {
		t.Errorf("the signal got %+v, and then %+v", first, again)
	}
	r.expectRefusal(hintedSignal(r.s, id, "approved", "no"), "different payload")
	r.expectRefusal(hintedSignal(r.s, id, "other", ""), "has ended")
}

func TestRetryNowInventsNoTimeoutAndKeepsTheDeadline(t *testing.T) {
	for want, w := range map[string]*storagev1.JournalWrite{"timed_out": durableWait("a", 2000), "done": durableSleep("a", 2000)} {
		r, e := startOrder(t, nil)
		r.suspendOn(e, w)
		r.now += 1999
		_, hint, _ := query.Find(r.s, keys.ExecutionID(e))
		r.must(&storagev1.Command{RetryExecution: &storagev1.RetryExecution{ExecutionId: keys.ExecutionID(e), Hint: hint}})
		r.suspendOn(r.leaseOnly(), w)
		r.expectLeases()
		r.now++
		r.write(r.leaseOnly(), w, want)
	}
}

func TestMaxElapsedCountsFromTheLatestProgress(t *testing.T) {
	for _, isStrict := range []bool{false, true} {
		r, e := startOrder(t, func(c *storagev1.CreateJob) {
			c.Template.Retry = &storagev1.RetryPolicy{MaxAttempts: 9, MaxElapsedMs: bound.MinuteMS, StrictMaxElapsed: isStrict}
		})
		r.suspendOn(e, durableSleep("day", bound.DayMS))
		r.now += bound.DayMS
		r.report(r.leaseOnly(), "failed", 0)

		e = r.leaseOnly()
		r.now += 10 * bound.MinuteMS
		r.write(e, durableRun("slow", "1"), "done")
		r.report(e, "failed", bound.MinuteMS)
		r.now += bound.MinuteMS

		e = r.leaseOnly()
		r.write(e, durableRun("slow", "1"), "done 1") // a replay is no progress
		r.report(e, "failed", 1)
		r.expectState(keys.ExecutionID(e), "dead")
	}
}

func TestARepeatedSuspensionIsAcceptedOnceAndOtherNamesConflict(t *testing.T) {
	r, e := startOrder(t, nil)
	r.suspendOn(e, durableWait("ab", 0))
	r.signal(keys.ExecutionID(e), "ab", "")
	repeat := func(all bool, names ...string) *storagev1.Command {
		c := awaitReport(e, all, names...)
		_, c.Hint, _ = query.Find(r.s, c.ExecutionId)
		return reportCommand(c)
	}
	if got := state(r.must(repeat(false, "ab")).Items[0].State); got != "retrying" {
		t.Errorf("the repetition reports the state %s", got)
	}
	for _, c := range []*storagev1.Command{repeat(true, "ab"), repeat(false, "a", "b"), repeat(false)} {
		r.expectRefusal(c, "different outcome")
	}
	r.expectState(keys.ExecutionID(e), "ready")
}

func TestAwaitingAnUnknownEntryMakesADeadLetter(t *testing.T) {
	r, e := startOrder(t, func(c *storagev1.CreateJob) { c.Template.Retry.MaxAttempts = 5 })
	if e = r.await(e, "dead", "typo"); e.Error != `the handler waits for "typo", which is not in its journal` {
		t.Errorf("the error is %q", e.Error)
	}
}

func TestARequeueKeepsTheJournalExceptForForgottenEntries(t *testing.T) {
	r, e := startOrder(t, nil)
	id := keys.ExecutionID(e)
	forget := func(names ...string) *storagev1.Command {
		return requeueWith(id, &storagev1.DeadLetterOrder{Forget: names})
	}
	r.signal(id, "approved", "no")
	r.must(writesUnder(e, durableRun("charge", "paid"), durableWait("approved", 0), durableChild("ship")))
	r.report(e, "final", 0)
	r.expectRefusal(forget("charge", "typo"), `no entry "typo"`)
	r.expectRefusal(forget("ship"), "has not ended")
	failed := r.leaseOnly() // the child of a dead letter continues
	r.report(failed, "final", 0)

	r.must(forget("approved", "ship", "ship"))
	e = r.leaseOnly()
	r.write(e, durableRun("charge", ""), "done paid")
	r.signal(id, "approved", "yes")
	r.write(e, durableWait("approved", 0), "done approved yes")
	r.suspendOn(e, durableChild("ship"))
	second := r.leaseOnly()
	r.expectRefusal(requeueWith(keys.ExecutionID(failed), nil), "--detach")
	r.detach(keys.ExecutionID(failed))
	r.succeedWith(r.leaseOnly(), "old")
	r.expectLeases()
	r.succeedWith(second, "new")
	r.write(r.leaseOnly(), durableChild("ship"), "done new")
}

func TestAWaitForChildrenRecordsTheFirstToEnd(t *testing.T) {
	r, e := startOrder(t, nil)
	first := &storagev1.JournalWrite{Name: "first", Kind: entryWait, Children: []string{"a", "b"}}
	r.writeEach(e, []string{"a", "b", "other"}, durableChild)
	r.suspendOn(e, first)
	children := r.leaseChildren()
	r.succeedWith(children["other"], "")
	r.expectLeases()
	r.succeedWith(children["b"], "")
	r.expectState(keys.ExecutionID(e), "ready")
	r.succeedWith(children["a"], "")
	r.write(r.leaseOnly(), first, "done b")
}

func TestAChildThatNeverStartsResumesItsParent(t *testing.T) {
	for want, change := range map[string]func(*storagev1.CreateJob){
		"failed it did not start before its start deadline": func(c *storagev1.CreateJob) { c.Template.StartDeadlineMs = 1000 },
		"failed it was skipped":                             func(c *storagev1.CreateJob) { c.CatchUp = storagev1.CatchUp_CATCH_UP_NONE },
		"cancelled cancelled":                               func(c *storagev1.CreateJob) { c.Paused = true },
	} {
		r, e := startOrder(t, nil)
		w := durableChild("ship")
		change(w.Child)
		if entry := r.suspendOn(e, w); w.Child.Paused {
			r.deleteByID(entry.ChildJobId)
		}
		r.now += bound.HourMS
		r.write(r.expectLeases("order")[0], w, want)
	}
}

func TestEachStepOfAWorkflowHasItsOwnJournal(t *testing.T) {
	r, list := startOrder(t, withFanOut)
	run := query.RunID(list)
	r.expectRefusal(hintedSignal(r.s, run, "approved", ""), "workflow run")
	r.write(list, durableRun("charge", "list"), "done")
	r.succeedWith(list, "2")
	items := r.expectLeases("each 0", "each 1")
	r.write(items[0], durableRun("charge", "item"), "done")
	for _, e := range items {
		r.suspendOn(e, durableWait("approved", 0))
	}
	r.signal(keys.ExecutionID(items[1]), "approved", "")
	r.runInOrder("each 1")
	r.signal(keys.ExecutionID(items[0]), "approved", "")
	r.report(r.leaseOnly(), "final", 0)
	report := r.expectLeases("report 2")[0]
	r.write(report, durableRun("send", "first"), "done")
	r.succeedWith(report, "")

	r.expectRefusal(requeueWith(run, &storagev1.DeadLetterOrder{Forget: []string{"charge"}}), "repeat_steps")
	r.resumeKeeping(run, "each")
	retried := r.expectLeases("each 0")[0]
	r.write(retried, durableRun("charge", ""), "done item")
	r.succeedWith(retried, "")
	report = r.expectLeases("report 2")[0]
	r.write(report, durableRun("send", "second"), "done") // a step that starts over has an empty journal
	child := r.suspendOn(report, durableChild("mail"))
	r.cancelByID(run)
	r.expectState(run, "cancelled")
	r.expectState(r.executionOf(child.ChildJobId), "cancelled")
	r.expectNothingOutlivesRetention()
}

func TestAStepThatItsRunsTimeoutCancelledCanStartChildrenAfterARequeue(t *testing.T) {
	r, e := startOrder(t, func(c *storagev1.CreateJob) {
		c.Template.Steps, c.Template.RunTimeoutMs = []*storagev1.Step{{Name: "only"}}, bound.HourMS
	})
	r.suspendOn(e, durableWait("approved", 0))
	r.now += bound.HourMS
	r.expectLeases()
	r.requeueByID(query.RunID(e))
	r.suspendOn(r.leaseOnly(), durableChild("ship"))
	r.succeedWith(r.leaseOnly(), "label")
	r.write(r.leaseOnly(), durableChild("ship"), "done label")
}

func TestAWithdrawnStepLeavesNoSignalsForOneWithTheSameID(t *testing.T) {
	r := durableShard{newOrderingShard(t)}
	steps := []*storagev1.Step{{Name: "only"}}
	r.createJob("order", &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Template.Steps = steps })
	r.fireAfter(0, 0)
	id := keys.ExecutionID(r.dependents(keys.KindReady, 1)[0])
	r.signal(id, "approved", "old")
	for _, template := range []*storagev1.Template{{}, {Steps: steps}} {
		r.must(&storagev1.Command{UpdateJob: &storagev1.UpdateJob{Tenant: "t", JobId: "order", Fields: []string{"steps"}, Template: template}})
	}
	r.signal(id, "other", "")
	r.write(r.leaseOnly(), durableWait("approved", 0), "pending")
}

func TestAWorkflowCanBeAChild(t *testing.T) {
	r, e := startOrder(t, nil)
	w := durableChild("bill")
	withFanOut(w.Child)
	r.suspendOn(e, w)
	r.succeedWith(r.expectLeases("list bill")[0], "0")
	r.succeedWith(r.expectLeases("report 0")[0], "sent")
	e = r.expectLeases("order")[0]
	r.write(e, w, "done sent")

	w.Name = "abandoned"
	abandoned := r.write(e, w, "pending")
	step := r.leaseOnly()
	r.suspendOn(step, durableWait("approved", 0))
	r.succeedWithout(e, abandoned.Position)
	r.expectLeases()
	r.expectState(query.RunID(step), "cancelled")
	r.expectNothingOutlivesRetention()
}

func TestASuspendedJobKeepsItsPositionInItsSequence(t *testing.T) {
	r := durableShard{newOrderingShard(t)}
	for _, id := range []string{"{a}1", "{a}2"} {
		r.createJob(id, &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Template.Sequence = &storagev1.Sequence{Key: "a"} })
	}
	r.suspendOn(r.leaseOnly(), durableChild("ship"))
	r.succeedWith(r.leaseOnly(), "")
	r.runInOrder("{a}1", "{a}2")
}

func TestASuspendedExecutionCountsForOverlap(t *testing.T) {
	r, e := startOrder(t, func(c *storagev1.CreateJob) { c.Schedule, c.Overlap = everyMinute(), storagev1.Overlap_OVERLAP_SKIP })
	r.suspendOn(e, durableWait("approved", 0))
	r.now += bound.MinuteMS
	r.expectLeases()
	r.signal(keys.ExecutionID(e), "approved", "")
	r.runInOrder("order")
	r.now += bound.MinuteMS
	r.write(r.leaseOnly(), durableWait("approved", 0), "pending")
}

func TestTheNextOccurrenceCancelsASuspendedExecutionEvenIfItWasTriggered(t *testing.T) {
	r := durableShard{newOrderingShard(t)}
	r.createJob("order", everyMinute(), func(c *storagev1.CreateJob) {
		c.Overlap, c.StrictOverlap = storagev1.Overlap_OVERLAP_CANCEL_RUNNING, true
	})
	r.must(&storagev1.Command{TriggerJob: &storagev1.TriggerJob{Tenant: "t", JobId: "order", Discriminator: "d", Hash: []byte{1}}})
	for range 2 {
		e := r.leaseOnly()
		r.suspendOn(e, durableWait("approved", 0))
		r.fireAfter(bound.MinuteMS, 0)
		r.expectState(keys.ExecutionID(e), "cancelled")
	}
}

// A replica with an older binary does not see the new commands and fields, and must arrive at the same rows.
func TestDurableStepsHaveNoEffectBelowTheirLevel(t *testing.T) {
	hashAfter := func(isSeen bool) string {
		r := durableShard{orderingShard{restoredShard{newRecorder(1, bound.JournalLevel-1), t}}}
		r.createJob("order", &storagev1.Schedule{}, nil)
		e := r.leaseOnly()
		write, signal, snooze := &storagev1.Command{}, &storagev1.Command{}, awaitReport(e, false)
		if isSeen {
			write, signal, snooze = writesUnder(e, durableChild("a")), hintedSignal(r.s, keys.ExecutionID(e), "a", ""), awaitReport(e, true, "a", "")
		}
		r.expectRefusal(write, "empty command")
		r.expectRefusal(signal, "empty command")
		r.must(reportCommand(snooze))
		r.report(r.leaseOnly(), "final", 0)
		r.expectRefusal(requeueWith(keys.ExecutionID(e), &storagev1.DeadLetterOrder{Forget: []string{"a"}}), "needs level 4")
		return r.s.hash()
	}
	if hashAfter(true) != hashAfter(false) {
		t.Error("the rows differ")
	}
}

func TestADrainingQueueTakesTheChildrenOfAcceptedWork(t *testing.T) {
	r, e := startOrder(t, func(*storagev1.CreateJob) {})
	r.must(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Draining: true}})
	r.suspendOn(e, durableChild("ship"))
	if children := r.leaseChildren(); children["ship"] == nil {
		t.Errorf("leased %v, want the child", children)
	}
}
