package fsm

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// debounce creates or replaces the job of a key, superseding its retries, and returns the id of its execution.
func (r durableShard) debounce(delayMS int64, changes ...func(*storagev1.CreateJob)) string {
	r.t.Helper()
	cmd := uniqueCreates(1)
	c := cmd.CreateJobs.Items[0]
	c.UniqueKey, c.DebounceKey, c.IdempotencyKey, c.SupersedeRetries = "", "k", fmt.Sprint(len(r.log)), true
	c.Schedule = &storagev1.Schedule{DelayMs: delayMS}
	for _, change := range changes {
		change(c)
	}
	return r.executionOf(r.must(cmd).Items[0].JobID)
}

// expectSignals compares the signals of an execution, each as name=payload.
func (r durableShard) expectSignals(executionID string, want ...string) {
	r.t.Helper()
	e, _, _ := query.Find(r.s, executionID)
	var got []string
	for _, entry := range query.ReadJournal(r.s, e) {
		if entry.Kind == entrySignal {
			got = append(got, entry.Name+"="+string(entry.Value))
		}
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("the signals are %.200q, want %.200q", got, want)
	}
}

func TestTheReplacementOfAnUnstartedJobGetsItsSignalsInOrder(t *testing.T) {
	for _, hasFired := range []bool{false, true} {
		r := durableShard{newOrderingShard(t)}
		old := r.debounce(1000)
		r.signal(old, "b", "1")
		r.signal(old, "a", "2")
		if hasFired {
			r.fireAfter(1000, 0)
		}
		r.expectSignals(r.debounce(1000), "b=1", "a=2")
		r.now += 1000
		r.write(r.leaseOnly(), durableWait("a", 0), "done a 2")
	}
}

func TestASuccessorGetsOnlyTheSignalsThatNoWaitHasReceived(t *testing.T) {
	r := durableShard{newOrderingShard(t)}
	old := r.debounce(0)
	r.signal(old, "received", "")
	r.signal(old, "later", "1")
	e := r.leaseOnly()
	r.write(e, durableWait("received", 0), "done received")
	r.suspendOn(e, durableSleep("day", bound.DayMS))
	r.expectSignals(r.debounce(1000), "later=1")
}

func TestTheSignalsOfARunningJobReachItsLatestSuccessorWhenItIsCancelled(t *testing.T) {
	r := durableShard{newOrderingShard(t)}
	old := r.debounce(0)
	e := r.leaseOnly()
	r.debounce(0)
	waiter := r.leaseOnly()
	r.suspendOn(waiter, durableWait("approved", 0))
	latest := r.debounce(0)
	r.suspendOn(r.leaseOnly(), durableWait("approved", 0))
	r.signal(latest, "note", "new")
	r.signal(old, "note", "old")
	r.signal(old, "approved", "yes")

	r.report(e, "snoozed", 1000)
	r.expectSignals(latest, "note=new", "approved=yes")
	r.write(r.leaseOnly(), durableWait("approved", 0), "done approved yes")
}

func TestASupersededJobCleansUpBeforeItPassesOnItsSignals(t *testing.T) {
	r := durableShard{newOrderingShard(t)}
	old := r.debounce(0, withCleanupTimeout)
	r.suspendOn(r.leaseOnly(), durableSleep("day", bound.DayMS))
	r.signal(old, "approved", "yes")
	next := r.debounce(bound.HourMS)
	r.succeedWith(r.leaseCleanup(), "")
	if e := r.expectState(old, "cancelled"); !strings.HasPrefix(e.Error, "replaced by job "+e.ReplacedBy+",") {
		t.Errorf("the error is %q", e.Error)
	}
	r.expectSignals(next, "approved=yes")
}

func TestManySignalsArePassedOnInBoundedSteps(t *testing.T) {
	r := durableShard{newOrderingShard(t)}
	old := r.debounce(0)
	r.fireAfter(0, 0)
	var signals []*storagev1.Command
	var want []string
	for _, name := range entryNames("s", bound.MaxJournalEntries) {
		signals, want = append(signals, hintedSignal(r.s, old, name, "")), append(want, name+"=")
	}
	r.entry(signals...)
	next := r.debounce(bound.DayMS)
	if e, _, _ := query.Find(r.s, next); query.JournalLength(r.s, e) > bound.MaxBatch {
		t.Errorf("one log entry has copied %d signals", query.JournalLength(r.s, e))
	}
	for range 3 {
		r.housekeepAfter(1)
	}
	r.expectSignals(next, want...)
}
