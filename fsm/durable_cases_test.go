package fsm

import (
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestD1AWorkerKilledAfterEachStepRepeatsNone(t *testing.T) {
	r, e := startOrder(t, func(c *storagev1.CreateJob) { c.Template.Retry = &storagev1.RetryPolicy{MaxAttempts: 5, MaxLost: 3} })
	names := entryNames("step", 10)
	for _, name := range names {
		r.write(e, durableRun(name, name), "done")
		r.now += bound.HourMS
		e = r.leaseOnly()
	}
	journal := query.ReadJournal(r.s, e)
	if len(journal) != len(names) {
		t.Fatalf("the journal is %v", journal)
	}
	for i, name := range names {
		if r.write(e, durableRun(name, "again"), "done "+name); journal[i].Name != name || int(journal[i].Attempt) != i+1 {
			t.Errorf("entry %d is %v", i, journal[i])
		}
	}
	r.succeedWith(e, "")
	r.expectState(keys.ExecutionID(e), "succeeded")
}

func TestD2AFrozenWorkerCannotRecord(t *testing.T) {
	r, frozen := startOrder(t, func(c *storagev1.CreateJob) { c.Template.Retry = &storagev1.RetryPolicy{MaxAttempts: 5} })
	r.fireAfter(bound.HourMS, 0)
	r.expectRefusal(writesUnder(frozen, durableChild("ship")), "the lease has ended")
	e := r.leaseOnly()
	r.expectRefusal(writesUnder(frozen, durableRun("charge", "stale")), "the lease has ended")
	requireNoJournalRows(t, r.s)

	r.write(e, durableRun("charge", "current"), "done")
	r.expectRefusal(writesUnder(frozen, durableRun("charge", "stale")), "the lease has ended")
	r.write(e, durableRun("charge", ""), "done current")
	if meta := r.m.Meta(); meta.StaleTotal != 3 || meta.JournalEntriesTotal != 1 {
		t.Errorf("%d stale writes and %d entries were counted", meta.StaleTotal, meta.JournalEntriesTotal)
	}
}

func TestD3SignalsBeforeTheWaitAreNotLost(t *testing.T) {
	r := durableShard{newOrderingShard(t)}
	r.createJob("order", &storagev1.Schedule{DelayMs: 1000}, nil)
	id := r.executionOf("order")
	r.signal(id, "waiting", "1")
	r.fireAfter(1000, 0)
	r.signal(id, "ready", "2")
	e := r.leaseOnly()
	r.signal(id, "leased", "3")
	r.write(e, durableWait("waiting", 0), "done waiting 1")
	r.write(e, durableWait("ready", 0), "done ready 2")
	r.write(e, durableWait("leased", 0), "done leased 3")
	r.write(e, durableWait("first", 0, "leased", "ready"), "done ready 2")

	r.write(e, durableWait("racing", 0), "pending")
	r.signal(id, "racing", "4")
	r.await(e, "ready", "racing")
	r.write(r.leaseOnly(), durableWait("racing", 0), "done racing 4")
}

func TestD3EveryReplayTakesTheSameBranchAtTheDeadline(t *testing.T) {
	for afterMS, want := range map[int64]string{999: "done approved yes", 1000: "timed_out", 1001: "timed_out"} {
		for _, timerIsFirst := range []bool{false, true} {
			r, e := startOrder(t, nil)
			wait := durableWait("approved", 1000)
			r.suspendOn(e, wait)
			if r.now += afterMS; timerIsFirst {
				r.fireAfter(0, 0)
			}
			r.signal(keys.ExecutionID(e), "approved", "yes")
			for range 2 {
				r.now += bound.DayMS
				e = r.leaseOnly()
				r.write(e, wait, want)
				r.report(e, "released", 0)
			}
			r.write(r.leaseOnly(), durableWait("later", 0, "approved"), "done approved yes")
		}
	}
}

// sleeperShard is a shard with too many rows for a verification after every command.
type sleeperShard struct {
	t           *testing.T
	s           stateByKind
	m           *Machine
	term, index uint64
	now         int64
}

// takeOver returns another replica of a shard, which has become its leader.
func (sh *sleeperShard) takeOver(shard uint32, from rows.Reader) *sleeperShard {
	next := *sh
	next.s, next.term = copyByKind(from), sh.term+1
	next.m = Open(shard, next.s)
	next.must(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: next.term}})
	check.Shard(next.s, func(v check.Violation) { sh.t.Fatal(v) })
	return &next
}

func (sh *sleeperShard) must(c *storagev1.Command) result.Result {
	sh.index++
	results, _ := sh.m.Apply(sh.s, sh.index, &storagev1.Entry{Term: sh.term, StampMs: sh.now, Commands: []*storagev1.Command{c}})
	if r := results[0].Refusal; r != nil {
		sh.t.Fatalf("refused: %+v", r)
	}
	return results[0]
}

// work runs all due executions with a handler that sleeps, and returns their number.
func (sh *sleeperShard) work(sleepMS int64) (n int) {
	for more := true; more; {
		fired := sh.must(demandFor(bound.MaxBatch))
		writes, reports := &storagev1.JournalWrites{}, completeAll(fired.Leases, storagev1.Outcome_OUTCOME_SUCCEEDED)
		for _, e := range fired.Leases {
			writes.Items = append(writes.Items, writesUnder(e, durableSleep("month", sleepMS)).JournalWrites.Items...)
		}
		for i, item := range sh.must(&storagev1.Command{JournalWrites: writes}).Items {
			if item.Entry.GetState() != storagev1.JournalState_JOURNAL_STATE_DONE {
				reports.Completions.Items[i] = awaitReport(fired.Leases[i], false, "month")
			}
		}
		sh.must(reports)
		n, more = n+len(fired.Leases), fired.MoreDue
	}
	return n
}

func TestD4JobsSleepForAMonthAcrossAFailoverAndASplit(t *testing.T) {
	const monthMS = 30 * bound.DayMS
	jobs := testtier.Size(3000, 100_000)
	parent := (&sleeperShard{t: t, now: epochMS}).takeOver(1, newMemState())
	parent.must(raiseTo(bound.MaxLevel))
	for from := 0; from < jobs; from += bound.MaxBatch {
		parent.must(createMany(from, bound.MaxBatch, epochMS))
		parent.work(monthMS)
	}
	parent.now += monthMS / 2
	parent = parent.takeOver(1, parent.s)
	if early, meta := parent.work(monthMS), parent.m.Meta(); early != 0 || meta.Leased != 0 || int(meta.Suspended) != jobs {
		t.Fatalf("%d jobs continued after the failover: %v", early, meta)
	}
	s := splitInto(1, 2, keys.Slots/2)
	parent.must(beginSplit(s))
	parent.must(sealSplit(s))
	heir, other := childrenOf(t, parent.s)
	for _, child := range []*sleeperShard{parent.takeOver(s.Heir, heir), parent.takeOver(s.Other, other)} {
		child.now = epochMS + monthMS - 1
		if early := child.work(monthMS); early != 0 {
			t.Errorf("%d jobs continued early", early)
		}
		child.now++
		n := child.work(monthMS)
		if meta := child.m.Meta(); n == 0 || int(meta.SucceededTotal) != n || meta.Suspended != 0 {
			t.Errorf("%d jobs continued: %v", n, meta)
		}
		jobs -= n
	}
	if jobs != 0 {
		t.Errorf("%d jobs never continued", jobs)
	}
}

func TestD5AParentResumesOnceWithTheOutcomesOfAThousandChildren(t *testing.T) {
	r, parent := startOrder(t, nil)
	names := entryNames("child", bound.MaxBatch)
	r.writeEach(parent, names, durableChild)
	r.must(reportCommand(awaitReport(parent, true, names...)))
	for i := range names { // one worker slot, without a verification after each command
		r.entry(&storagev1.Command{Advance: &storagev1.Advance{Limit: 1, Demand: []*storagev1.Demand{{ClaimId: "c", Queues: []string{"q"}, Max: 1}}}})
		var child *storagev1.Execution
		search.ScanLeases(r.s, func(e *storagev1.Execution) bool { child = e.CloneVT(); return false })
		if meta := r.m.Meta(); meta.Leased != 1 || meta.Suspended != 1 {
			t.Fatalf("after %d children: %v", i, meta)
		}
		c := &storagev1.Completion{ExecutionId: keys.ExecutionID(child), Fencing: child.Fencing, Outcome: outcomes["succeeded"], Result: child.Template.Payload}
		if child.Parent.Name == "child7" {
			c.Outcome, c.Error = outcomes["final"], "out of stock"
		}
		r.entry(reportCommand(c))
	}
	parent = r.expectLeases("order")[0]
	journal := query.ReadJournal(r.s, parent)
	if parent.Attempt != 2 || len(journal) != len(names) {
		t.Fatalf("attempt %d has %d entries", parent.Attempt, len(journal))
	}
	for i, name := range names {
		want := "done " + name
		if name == "child7" {
			want = "failed out of stock"
		}
		if got := entryOutcome(journal[i]); got != want {
			t.Errorf("%s is %q, want %q", name, got, want)
		}
	}
}

func TestD6CancellingAParentStopsItsDescendantsAndLeavesNoRows(t *testing.T) {
	r, parent := startOrder(t, nil)
	names := []string{"running", "failing", "retrying", "suspended", "ready", "waiting", "paused"}
	started := r.writeEach(parent, names, func(name string) *storagev1.JournalWrite {
		w := durableChild(name)
		w.Child.Template.Retry, w.Child.Paused = &storagev1.RetryPolicy{MaxAttempts: 5}, name == "paused"
		if name == "waiting" {
			w.Child.Schedule.DelayMs = bound.DayMS
		}
		return w
	})
	r.await(parent, "retrying", names...)
	children := r.leaseChildren()
	r.report(children["retrying"], "failed", bound.DayMS)
	r.report(children["ready"], "released", 0)
	grandchild := r.suspendOn(children["suspended"], durableChild("grandchild"))

	r.cancelByID(keys.ExecutionID(parent))
	running := children["running"]
	if r.beatWithLogs(running, nil); !r.expectState(keys.ExecutionID(running), "leased").CancelRequested {
		t.Error("the worker was not asked to stop")
	}
	r.report(running, "failed", 0)
	r.report(children["failing"], "failed", bound.DayMS)
	for _, item := range slices.Concat(started, []result.Item{{Entry: grandchild}}) {
		if e := r.expectState(r.executionOf(item.Entry.ChildJobId), "cancelled"); e.Error != "its parent has ended" {
			t.Errorf("child %s has the error %q", item.Entry.Name, e.Error)
		}
	}
	r.expectLeases()
	r.expectNothingOutlivesRetention()
}
