package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func emptyRun(name string) *storagev1.JournalWrite { return durableRun(name, "") }

func largestRun(name string) *storagev1.JournalWrite {
	return durableRun(name, strings.Repeat("x", bound.MaxResultBytes))
}

func TestInvalidJournalWritesAndSignalsStoreNothing(t *testing.T) {
	r, e := startOrder(t, nil)
	id, name, value := keys.ExecutionID(e), strings.Repeat("n", bound.MaxJournalNameBytes), strings.Repeat("x", bound.MaxResultBytes)
	child := func(change func(*storagev1.CreateJob)) *storagev1.JournalWrite {
		w := durableChild("a")
		change(w.Child)
		return w
	}
	for want, writes := range map[string][]*storagev1.JournalWrite{
		"malformed":            {emptyRun(""), emptyRun(name + "n"), durableWait("a", 0, name+"n")},
		"the limit is 262144":  {durableRun("a", value+"x")},
		"not a kind":           {{Name: "a"}, {Name: "a", Kind: entrySignal}},
		"out of range":         {durableSleep("a", -1), durableSleep("a", bound.MaxDurationMS+1)},
		"a duration or a time": {{Name: "a", Kind: entrySleep}},
		"needs 1 to 100":       {{Name: "a", Kind: entryWait}, durableWait("a", 0, entryNames("s", bound.MaxWaitSources)...)},
		"not a child":          {{Name: "a", Kind: entryWait, Children: []string{"b"}}},
		"missing":              {{Name: "a", Kind: entryChild}},
		"one-shot":             {child(func(c *storagev1.CreateJob) { c.Schedule = everyMinute() })},
		"unique, debounce or sequence": {
			child(func(c *storagev1.CreateJob) { c.UniqueKey = "k" }),
			child(func(c *storagev1.CreateJob) { c.DebounceKey = "k" }),
			child(func(c *storagev1.CreateJob) { c.Template.Sequence = &storagev1.Sequence{Key: "k"} }),
		},
	} {
		for _, w := range writes {
			r.expectRefusal(writesUnder(e, w), want)
		}
	}
	r.expectRefusal(hintedSignal(r.s, id, name+"n", ""), "malformed")
	r.expectRefusal(hintedSignal(r.s, id, name, value+"x"), "more than 262144")
	r.expectRefusal(reportCommand(awaitReport(e, false, entryNames("a", bound.MaxBatch+1)...)), "more than 1000")
	requireNoJournalRows(t, r.s)

	r.write(e, durableRun(name, value), "done")
	r.write(e, emptyRun(name), "done "+value)
	r.expectRefusal(writesUnder(e, durableSleep(name, 1)), "is recorded as a run")
	r.signal(id, name, value)
	r.write(e, durableWait("a", 0, name), "done "+name+" "+value)
	r.suspendOn(e, durableSleep("longest", bound.MaxDurationMS))
}

func TestAJournalHasALimitOfEntries(t *testing.T) {
	r, e := startOrder(t, nil)
	id, names := keys.ExecutionID(e), entryNames("step", bound.MaxJournalEntries-1)
	for batch := range slices.Chunk(names, bound.MaxBatch) {
		r.writeEach(e, batch, emptyRun)
	}
	r.signal(id, "last", "")
	r.expectRefusal(writesUnder(e, durableChild("more")), "limit of 2000 entries")
	r.expectRefusal(hintedSignal(r.s, id, "more", ""), "limit of 2000 entries")
	r.signal(id, "last", "")
	r.write(e, emptyRun(names[0]), "done")

	r.report(e, "final", 0)
	r.expectRefusal(requeueWith(id, &storagev1.DeadLetterOrder{Forget: names[:bound.MaxForgotten+1]}), "more than 100 names")
	r.must(requeueWith(id, &storagev1.DeadLetterOrder{Forget: names[:bound.MaxForgotten]}))
	r.writeEach(r.leaseOnly(), entryNames("new", bound.MaxForgotten), emptyRun)
}

func TestAJournalHasALimitOfBytesAndTruncatesNothing(t *testing.T) {
	r, e := startOrder(t, nil)
	r.writeEach(e, []string{"fits", "exceeds"}, durableChild)
	children := r.leaseChildren()
	r.write(e, durableWait("s", 0), "pending")
	r.signal(keys.ExecutionID(e), "s", strings.Repeat("x", bound.MaxResultBytes-len("s")-1))
	r.writeEach(e, entryNames("step", bound.MaxJournalBytes/bound.MaxResultBytes-1), largestRun)

	r.expectRefusal(writesUnder(e, durableRun("more", "12")), "do not fit")
	r.expectRefusal(writesUnder(e, durableWait("s", 0)), "do not fit")
	r.expectRefusal(hintedSignal(r.s, keys.ExecutionID(e), "more", "12"), "do not fit")
	r.succeedWith(children["exceeds"], "12")
	r.succeedWith(children["fits"], "1")
	r.write(e, durableChild("exceeds"), `too_large the 2 bytes of "exceeds" do not fit into the journal, which has 8388607 of at most 8388608`)
	r.write(e, durableChild("fits"), "done 1")
}

func TestConcurrentWaitsHaveALimitOfSignals(t *testing.T) {
	r, e := startOrder(t, nil)
	names := entryNames("wait", bound.MaxBatch/bound.MaxWaitSources)
	r.writeEach(e, names, func(name string) *storagev1.JournalWrite {
		return durableWait(name, 0, entryNames(name, bound.MaxWaitSources-1)...)
	})
	if s := r.await(e, "retrying", names...).Suspension; len(s.Signals) != bound.MaxWaitSources || !s.MoreSignals {
		t.Errorf("the suspension is %v", s)
	}
	r.signal(keys.ExecutionID(e), "wait9", "") // it is not among those that the suspension lists
	e = r.leaseOnly()
	r.write(e, durableWait("more", 0), "pending")
	if e = r.await(e, "dead", append(names, "more")...); e.Error != "the handler's concurrent waits name 1001 signals and children; the limit is 1000" {
		t.Errorf("the error is %q", e.Error)
	}
}

func TestChildrenNestEightDeepEvenThroughWorkflows(t *testing.T) {
	r, root := startOrder(t, nil)
	e := root
	for depth := range bound.MaxChildDepth {
		w := durableChild("next")
		if depth%3 == 1 {
			withFanOut(w.Child)
		}
		r.suspendOn(e, w)
		e = r.leaseOnly()
	}
	r.expectRefusal(writesUnder(e, durableChild("next")), "at most 8 deep")
	r.suspendOn(e, durableWait("approved", 0))
	r.cancelByID(keys.ExecutionID(root))
	r.expectLeases()
	r.expectNothingOutlivesRetention()
}

func TestAChildSharesItsParentsSlotOrIsRefused(t *testing.T) {
	tag := strings.Repeat("x", bound.MaxParentTagBytes)
	for id, isValid := range map[string]bool{tag: true, "a{" + tag + "}b": true, "a{b": true, tag + "x": false, "a}b": false, "{}a": false} {
		r, e := startOrder(t, func(c *storagev1.CreateJob) { c.JobId = id })
		if !isValid {
			r.expectRefusal(writesUnder(e, durableChild("a")), "cannot have children")
		} else if child := r.write(e, durableChild("a"), "pending").ChildJobId; keys.Slot("t", child) != keys.Slot("t", id) || len(child) > 128 {
			t.Errorf("job %s has the child %s", id, child)
		}
	}
}

func TestEntriesStayBoundedWhenTheLargestFamilyEnds(t *testing.T) {
	r, e := startOrder(t, nil)
	var positions []uint32
	for batch := range slices.Chunk(entryNames("child", bound.MaxJournalEntries), bound.MaxBatch) {
		for _, item := range r.writeEach(e, batch, durableChild) {
			positions = append(positions, item.Entry.Position)
		}
	}
	r.succeedWithout(e, positions...)
	left := r.m.Meta().Waiting
	if left < bound.MaxJournalEntries-bound.MaxBatch {
		t.Fatalf("only %d children are left after one entry", left)
	}
	few := &storagev1.Advance{Limit: 10, Demand: []*storagev1.Demand{{ClaimId: "c", Queues: []string{"q"}, Max: 10}}}
	if leases := r.must(&storagev1.Command{Advance: few}).Leases; len(leases) > 0 {
		t.Errorf("%d children started after their parent had ended", len(leases))
	}
	for rows.HousekeepDue(r.s, r.now, 0) {
		r.m, left = Open(1, r.s), r.m.Meta().Waiting
		if r.housekeepAfter(0); left-r.m.Meta().Waiting > bound.MaxBatch {
			t.Fatalf("one entry cancelled %d children", left-r.m.Meta().Waiting)
		}
	}
	if left = r.m.Meta().Waiting; left > 0 {
		t.Fatalf("%d children were never cancelled", left)
	}
	for r.now += 5 * bound.DayMS; rows.HousekeepDue(r.s, r.now, 0); {
		r.s.resetCounts()
		if r.housekeepAfter(0); r.s.dels[keys.KindExtended] > bound.MaxBatch+1 { // with the index
			t.Fatalf("one entry removed %d journal rows", r.s.dels[keys.KindExtended])
		}
	}
	requireNoJournalRows(t, r.s)
}

func TestOneEntryReturnsABoundedSizeOfStoredValues(t *testing.T) {
	r, e := startOrder(t, nil)
	r.write(e, largestRun("large"), "done")
	size := 0
	for _, item := range r.do(writesUnder(e, slices.Repeat([]*storagev1.JournalWrite{emptyRun("large")}, bound.MaxBatch)...)).Items {
		if size += len(item.Entry.GetValue()); item.Entry == nil && codeOf(item.Refusal) != result.Moved {
			t.Fatalf("refused: %+v", item.Refusal)
		}
	}
	if size == 0 || size > 3<<20 {
		t.Errorf("the entry returned %d bytes", size)
	}
}

func TestKeyBudgetOfDurableSteps(t *testing.T) {
	const journal = string(rune(keys.KindExtended))
	b := newBudget(t)
	b.apply(createMany(0, 1, epochMS))
	e := b.apply(demandFor(1)).Leases[0]
	b.s.resetCounts()
	b.apply(writesUnder(e, durableRun("first", "1")))
	b.spends("the first step: its entry, the index and the lease", map[string]int{"get l": 1, "+l": 1, "+" + journal: 2, "+m": 1})
	b.apply(writesUnder(e, durableSleep("second", 1000)))
	b.spends("a later step: 2", map[string]int{"get l": 1, "get " + journal: 1, "miss " + journal: 1, "+" + journal: 2, "+m": 1})
	b.apply(writesUnder(e, durableRun("first", "1")))
	b.spends("a repetition: none", map[string]int{"get l": 1, "get " + journal: 2, "+m": 1})
	b.apply(reportCommand(awaitReport(e, false, "second")))
	b.spends("a suspension: 3, like a retry", map[string]int{"get l": 1, "get " + journal: 2, "-l": 1, "+t": 1, "+a": 1, "+m": 1, "+e": 1})
}
