package fsm

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// purchase is a shard with the job "order", whose handler has recorded the step "charge".
type purchase struct {
	orderingShard
	id string
	// lease is the job's first.
	lease *storagev1.Execution
}

func newPurchase(t *testing.T, change func(*storagev1.CreateJob)) purchase {
	r := newOrderingShard(t)
	r.createJob("order", &storagev1.Schedule{}, change)
	lease := r.leaseAll()[0]
	p := purchase{r, keys.ExecutionID(lease), lease}
	p.runStep("charge", 10)
	return p
}

func (p purchase) writeCommand(w *storagev1.JournalWrite) *storagev1.Command {
	w.ExecutionId, w.Fencing = p.id, p.lease.Fencing
	return &storagev1.Command{JournalWrites: &storagev1.JournalWrites{Items: []*storagev1.JournalWrite{w}}}
}

func (p purchase) runStep(name string, size int) {
	p.must(p.writeCommand(&storagev1.JournalWrite{Name: name, Kind: storagev1.JournalKind_JOURNAL_KIND_RUN, Value: make([]byte, size)}))
}

func (p purchase) suspendFor(w *storagev1.JournalWrite) *storagev1.JournalEntry {
	entry := p.must(p.writeCommand(w)).Items[0].Entry
	p.must(reportCommand(&storagev1.Completion{
		ExecutionId: p.id, Fencing: p.lease.Fencing, Outcome: storagev1.Outcome_OUTCOME_SNOOZED, Awaits: []string{w.Name},
	}))
	return entry
}

// awaitApproval waits a day for the signal "approved".
func (p purchase) awaitApproval() purchase {
	p.suspendFor(&storagev1.JournalWrite{
		Name: "approval", Kind: storagev1.JournalKind_JOURNAL_KIND_WAIT, Signals: []string{"approved"}, DelayMs: bound.DayMS, HasDelay: true,
	})
	return p
}

func (p purchase) awaitShipment() (childJobID string) {
	return p.suspendFor(&storagev1.JournalWrite{
		Name: "ship", Kind: storagev1.JournalKind_JOURNAL_KIND_CHILD,
		Child: &storagev1.CreateJob{Schedule: &storagev1.Schedule{}, Template: &storagev1.Template{Queue: "q"}},
	}).ChildJobId
}

func (p purchase) approval() *storagev1.Command {
	_, key, _ := query.Find(p.s, p.id)
	return &storagev1.Command{Signal: &storagev1.Signal{ExecutionId: p.id, Hint: key, Name: "approved"}}
}

// expectReplay leases the execution, which must be the only one, and compares its journal.
func (p purchase) expectReplay(want string) *storagev1.Execution {
	p.t.Helper()
	leases := p.leaseAll()
	if len(leases) != 1 || keys.ExecutionID(leases[0]) != p.id {
		p.t.Fatalf("leased %v, want %s", leases, p.id)
	}
	var got []string
	for _, entry := range query.ReadJournal(p.s, leases[0]) {
		got = append(got, strings.TrimSuffix(entry.Name+":"+strings.TrimPrefix(entry.State.String(), "JOURNAL_STATE_"), ":DONE"))
	}
	if strings.Join(got, " ") != want {
		p.t.Fatalf("the journal is %q, want %q", got, want)
	}
	return leases[0]
}

const approvedPurchase = "charge approval:PENDING approved"

func TestSuspendedExecutionsAreNeitherRetriesNorDemand(t *testing.T) {
	p := newPurchase(t, nil).awaitApproval()
	p.createJob("flaky", &storagev1.Schedule{}, func(c *storagev1.CreateJob) { c.Template.Queue, c.Template.Retry.MaxAttempts = "other", 2 })
	p.report(p.expectLeases("flaky")[0], "failed", bound.HourMS)
	for counted, queue := range map[query.CountedState]string{query.CountedSuspended: "q", query.CountedRetrying: "other"} {
		got := query.CountByQueue(p.s, p.m.Meta(), counted, query.CountLimits{Executions: 10, Bytes: 1 << 20, Queues: 10})
		if got.More || len(got.ByQueue) != 1 || got.ByQueue[queue] != 1 {
			t.Errorf("state %d: counted %+v", counted, got)
		}
		found, _ := query.ListExecutions(p.s, &storagev1.Selection{Suspended: new(counted == query.CountedSuspended)}, nil, 10, 100)
		if len(found) != 1 || found[0].Template.Queue != queue {
			t.Errorf("state %d: listed %v", counted, found)
		}
	}
	if runs, _ := query.ListUpcoming(p.s, query.UpcomingFilter{Tenant: "t"}, nil, 10, 100); len(runs) != 1 || runs[0].JobID != "flaky" {
		t.Errorf("the upcoming runs are %v", runs)
	}
	failures := query.ScanFailures(p.s, query.FailureQuery{Tenant: "t", Before: query.EventPosition{AtMS: p.now + 1}, MaxEvents: 10, MaxBytes: 1 << 20}).Events
	if len(failures) != 1 || failures[0].ID.JobID != "flaky" {
		t.Errorf("the failures are %v", failures)
	}
	for afterMS, want := range map[int64]int{bound.DayMS - 1: 0, bound.DayMS: 1} {
		if demand, _ := query.CountDemand(p.s, "q", p.now+afterMS, 100, 10); demand["q"].Startable() != want {
			t.Errorf("after %d ms, the demand is %d", afterMS, demand["q"].Startable())
		}
	}
}

func TestJournalRowsCountAsStoredBytes(t *testing.T) {
	p := newPurchase(t, nil)
	measure := func() int64 {
		return rows.MeasureUsage(p.s, map[string]*storagev1.Usage{"t": {}}, func() bool { return true })["t"].StoredBytes
	}
	before := measure()
	if p.runStep("large", 5000); measure() < before+5000 {
		t.Errorf("the usage grew from %d to %d", before, measure())
	}
}

func TestRepairDerivesTheIndexOfAJournal(t *testing.T) {
	for name, plant := range map[string]func(*memState) bool{
		"lost": without(keys.KindExtended, anyRow),
		"unreadable": func(s *memState) bool {
			return firstRow(s, keys.KindExtended, func(key, _ []byte) bool { return added(key, []byte{0xFF})(s) })
		},
		"miscounted": changed(keys.KindExtended, func(index *storagev1.JournalIndex) bool { index.Entries--; return true }),
		"forgetful":  changed(keys.KindExtended, func(index *storagev1.JournalIndex) bool { index.Awaited = nil; return true }),
	} {
		t.Run(name, func(t *testing.T) {
			p := newPurchase(t, nil)
			child := p.expectLeases(p.awaitShipment())[0]
			plant(p.s)
			if d, applied := (repairShard{p.recorder}).repair(t); len(d.Losses) > 0 || len(applied) == 0 {
				t.Fatalf("after %v, the losses are %v", applied, d.Losses)
			}
			p.succeedWith(child, "")
			p.expectReplay("charge ship")
		})
	}
}

func TestALostJournalEntryIsALossThatNoRepairHides(t *testing.T) {
	for _, lost := range [][]string{{"ncharge"}, {"ncharge", ""}, {"ncharge", "napproval", ""}} {
		p := newPurchase(t, nil).awaitApproval()
		for _, suffix := range lost {
			p.s.Delete(append(keys.Journal(p.lease), suffix...))
		}
		sh := repairShard{p.recorder}
		if d, _ := sh.repair(t); len(d.Losses) != 1 || d.Losses[0].ExecutionId != p.id || d.Losses[0].Remedy != storagev1.Remedy_REMEDY_CANCEL_EXECUTION {
			t.Fatalf("without %q, the losses are %v", lost, d.Losses)
		}
		sh.resolve(t)
		p.expectNoRowsAfter(10*bound.DayMS, keys.KindExtended)
	}
}

func TestNoParentHangsAndNoJournalLeaksAfterAnyRowIsLost(t *testing.T) {
	start := func(t *testing.T) purchase {
		p := newPurchase(t, nil)
		p.awaitShipment()
		p.fireAfter(0, 0)
		return p
	}
	for i, key := range start(t).s.keys {
		if !slices.Contains([]byte{keys.KindExtended, keys.KindReady, keys.KindTimer, keys.KindRetrying}, key[0]) {
			continue
		}
		for _, how := range []string{"lost", "unreadable"} {
			t.Run(fmt.Sprintf("row %d of kind %c %s", i, key[0], how), func(t *testing.T) {
				p := start(t)
				if p.s.Delete([]byte(key)); how == "unreadable" {
					p.s.Set([]byte(key), []byte{0xFF})
				}
				found := 0
				if check.Within(p.s, 1, func(check.Violation) { found++ }); found != len(violationsOf(p.s)) {
					t.Errorf("with little memory, the check finds %d of %v", found, violationsOf(p.s))
				}
				repairShard{p.recorder}.resolve(t)
				for leases := p.leaseAll(); len(leases) > 0; leases = p.leaseAll() {
					p.must(completeAll(leases, storagev1.Outcome_OUTCOME_SUCCEEDED))
				}
				p.expectNoRowsAfter(100*bound.DayMS, keys.KindExtended, keys.KindRetrying, keys.KindReady)
			})
		}
	}
}

func TestRepairRestoresAMissedSignalAndTheExpiryOfAJournal(t *testing.T) {
	p := newPurchase(t, nil).awaitApproval()
	signal := &storagev1.JournalEntry{
		Name: "approved", Kind: storagev1.JournalKind_JOURNAL_KIND_SIGNAL, State: storagev1.JournalState_JOURNAL_STATE_DONE, Position: 3,
	}
	p.s.Set(keys.OfJournalEntry(keys.Journal(p.lease), signal), rows.MustEncode(signal.MarshalVT()))
	metaChanged(func(m *storagev1.Meta) { m.Suspended++ })(p.s)
	p.m = Open(1, p.s)
	sh := repairShard{p.recorder}
	sh.repair(t)
	p.succeedWith(p.expectReplay(approvedPurchase), "")
	without(keys.KindExpiry, expiryOf(keys.ExpireJournal))(p.s)
	sh.repair(t)
	p.expectNoRowsAfter(10*bound.DayMS, keys.KindExtended)
}

func TestALeaseThatOutlivesItsTenantCannotBeginAPartialJournal(t *testing.T) {
	p := newPurchase(t, nil)
	p.wipeTenant()
	p.expectRefusal(p.writeCommand(&storagev1.JournalWrite{Name: "next", Kind: storagev1.JournalKind_JOURNAL_KIND_RUN}), "the lease has ended")
	p.expectRows(keys.KindExtended, 0)
}

func TestALeaseThatOutlivesItsTenantAcceptsNoSignal(t *testing.T) {
	r := newOrderingShard(t)
	r.createJob("order", &storagev1.Schedule{}, nil)
	id := keys.ExecutionID(r.leaseAll()[0])
	r.wipeTenant()
	r.expectRefusal(hintedSignal(r.s, id, "approved", ""), "job was deleted")
	r.expectRows(keys.KindExtended, 0)
}

func TestADeadLetterOfADeletedJobAcceptsNoSignal(t *testing.T) {
	p := newPurchase(t, nil)
	p.report(p.lease, "final", 0)
	p.deleteAllJobs()
	p.expectRefusal(p.approval(), "job was deleted")
}

func TestASplitFollowsASuspensionThatEndsDuringTheCopy(t *testing.T) {
	p := newPurchase(t, nil).awaitApproval()
	p.must(beginSplit(splitInto(1, 2, uint32(keys.Slot("t", "order")))))
	var c copier
	for !c.isDone() {
		c.step(t, p.s, 3)
	}
	c.verify(t, p.s)
	p.m.Apply(c.mirror(p.s), uint64(len(p.log)+1), &storagev1.Entry{Term: p.term, StampMs: p.now, Commands: []*storagev1.Command{p.approval()}})
	c.verify(t, p.s)
	if !firstRow(c.other, keys.KindExtended, func(key, _ []byte) bool { return bytes.HasSuffix(key, []byte("approved")) }) {
		t.Error("the job's new shard lacks the signal")
	}
	if stored := (&storagev1.SplitCopy{}); stored.UnmarshalVT(c.copy.Encode()) != nil || len(stored.Gauges) != 11 {
		t.Errorf("the previous release cannot continue the copy %v", stored)
	}
}

func TestPartitionKeepsAParentWithItsJournalAndItsChild(t *testing.T) {
	p := newPurchase(t, nil)
	p.must(p.approval())
	child := p.awaitShipment()
	c := newTestCluster(1, 1)
	*c.shardOf("t", "order") = *p.recorder
	p.recorder = c.restore(t, 3).shardOf("t", "order")
	if m := p.m.Meta(); m.Suspended != 1 {
		t.Errorf("the meta row is %v", m)
	}
	p.succeedWith(p.expectLeases(child)[0], "")
	p.expectReplay("charge approved ship")
}

func TestAReleaseLeavesAnExecutionSuspendedUntilItsDeadline(t *testing.T) {
	for mode, overdue := range map[storagev1.ReleaseMode]string{asDeadLetters: "dead", asSkip: "skipped", asRun: "retrying"} {
		p := newPurchase(t, nil).awaitApproval()
		p.restore(bound.HourMS)
		preview := quarantine.ReleasePreview{UntilMS: p.now, MaxRows: 100, MaxQueues: 10}
		if preview.Add(p.s); preview.Suspended != 1 || preview.Total != (quarantine.DueWork{}) {
			t.Errorf("the preview is %+v", preview)
		}
		p.release(mode, p.now, 1)
		p.expectLeases()
		p.must(p.approval())
		p.expectReplay(approvedPurchase)

		p = newPurchase(t, nil).awaitApproval()
		p.restore(bound.DayMS)
		p.release(mode, p.now, 1)
		p.expectState(p.id, overdue)
	}
}

func TestAReleaseNeverResumesAParentWithAnInventedOutcome(t *testing.T) {
	for _, mode := range []storagev1.ReleaseMode{asDeadLetters, asSkip, asRun} {
		p := newPurchase(t, nil)
		child := p.awaitShipment()
		p.expectLeases(child)
		p.restore(bound.HourMS)
		if p.release(mode, p.now, 100); mode == asSkip {
			p.expectState(p.id, "skipped")
			continue
		}
		if mode == asDeadLetters {
			p.expectLeases()
			p.requeueByID(p.executionOf(child))
		}
		p.succeedWith(p.expectLeases(child)[0], "")
		p.expectReplay("charge ship")
	}
}
