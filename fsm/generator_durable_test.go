package fsm

import (
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestDurableStepsInRandomLogs is TestRandomLogs with durable steps throughout, so that they meet every incident. In the end,
// deleting the jobs must stop all work, and retention must remove every journal.
func TestDurableStepsInRandomLogs(t *testing.T) {
	const logs = 4
	used, played := coverage{}, 0
	for _, seed := range seeds(t, logs) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			r := newRecorder(seed, bound.MaxLevel)
			r.hasJournals = true
			r.history(t, storagev1.ReleaseMode(1+seed%3), 80)
			used.addJournals(r.s)
			r.deleteAndExpireAll()
			checkLog(t, r, coverage{})
			requireNoJournalRows(t, r.s)
			played++
		})
	}
	if played >= logs {
		used.requireValues(t, storagev1.JournalKind(0))
	}
}

func (r *recorder) deleteAndExpireAll() {
	jobs, _ := rows.Page(r.s, []byte{keys.KindJob}, []byte{keys.KindJob + 1}, 1<<20)
	var deletes []*storagev1.Command
	for _, row := range jobs {
		tenant, jobID, _ := keys.ParseJob(row.Key, keys.KindJob)
		deletes = append(deletes, &storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: tenant, JobId: jobID}})
	}
	r.entry(deletes...)
	for range 30 {
		dead, _ := rows.Page(r.s, []byte{keys.KindDead}, []byte{keys.KindDead + 1}, 100)
		purge := &storagev1.PurgeDead{}
		for _, row := range dead {
			purge.ExecutionIds = append(purge.ExecutionIds, keys.ExecutionID(rows.ExecutionAt(r.s, row.Key)))
		}
		r.entry(&storagev1.Command{PurgeDead: purge})
		r.now += 2 * bound.DefaultDeadRetentionMS
		r.entry(&storagev1.Command{Advance: &storagev1.Advance{}}, &storagev1.Command{Housekeep: &storagev1.Housekeep{}})
	}
}

// anyExecution draws an execution in a kind of row, preferably one with a journal or a parent. It returns nil if there is none.
func (r *recorder) anyExecution(kind byte) *storagev1.Execution {
	var found []*storagev1.Execution
	rows.ScanKind(r.s, kind, func(key, _ []byte) bool {
		if e := rows.ExecutionAt(r.s, slices.Clone(key)); e.GetHasJournal() || e.GetParent() != nil {
			found = append(found, e, e, e, e, e)
		} else if e != nil {
			found = append(found, e)
		}
		return true
	})
	if len(found) == 0 {
		return nil
	}
	return pick(r, found...)
}

// durableCommand draws what a handler with durable steps does next, or else a signal, a cancellation or a requeue that forgets.
func (r *recorder) durableCommand() *storagev1.Command {
	kind := pick[byte](r, keys.KindLeased, keys.KindLeased, keys.KindLeased, keys.KindLeased, keys.KindTimer, keys.KindReady, keys.KindDead, pick[byte](r, keys.KindHeld, keys.KindStep, keys.KindEnded))
	e := r.anyExecution(kind)
	if e == nil {
		return r.claim()
	}
	id, journal := keys.ExecutionID(e), query.ReadJournal(r.s, e)
	_, hint, _ := query.Find(r.s, id)
	switch {
	case kind == keys.KindLeased && !r.oneIn(8):
		return r.continueHandler(e, journal)
	case kind == keys.KindReady && r.oneIn(2):
		return &storagev1.Command{Claim: &storagev1.Claim{ClaimId: fmt.Sprint("c", r.n), Worker: "w4", Picks: [][]byte{hint}}}
	case kind == keys.KindDead && e.Parent != nil:
		return requeueWith(id, &storagev1.DeadLetterOrder{Detach: rows.ReadMeta(r.s).Level >= bound.SafeDefaultsLevel && r.oneIn(2)})
	case kind == keys.KindDead && len(journal) > 0:
		return requeueWith(id, &storagev1.DeadLetterOrder{Forget: []string{pick(r, journal...).Name}})
	case r.oneIn(6):
		return &storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: id, Hint: hint, SkipCleanup: r.oneIn(4)}}
	}
	return hintedSignal(r.s, id, pick(r, "approved", "rejected", "other"), pick(r, "", "", "yes"))
}

func (r *recorder) continueHandler(e *storagev1.Execution, journal []*storagev1.JournalEntry) *storagev1.Command {
	var pending []string
	for _, entry := range journal {
		if rows.IsPendingEntry(entry) && !r.oneIn(3) {
			pending = append(pending, entry.Name)
		}
	}
	if len(pending) > 0 && !r.oneIn(3) {
		return reportCommand(awaitReport(e, r.oneIn(2), pending...))
	}
	if rows.ReadMeta(r.s).Level >= bound.SafeDefaultsLevel && len(pending) > 0 && r.oneIn(3) {
		return reportCommand(&storagev1.Completion{
			ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED,
			LostChildren: []uint32{pick(r, journal...).Position},
		})
	}
	if rows.ReadMeta(r.s).Level >= bound.StepOutcomeLevel && r.oneIn(3) {
		return r.stepOutcome(e)
	}
	writes := []*storagev1.JournalWrite{
		durableRun("charge", "paid"), durableSleep("settle", 30_000), durableWait("approved", pick[int64](r, 0, 20_000), "rejected"),
		r.anyChild("a"), r.anyChild("b"), {Name: "first", Kind: entryWait, Children: []string{"a", "b"}},
	}
	return writesUnder(e, slices.DeleteFunc(writes, func(*storagev1.JournalWrite) bool { return r.oneIn(2) })...)
}

// stepOutcome draws one of the commands that need StepOutcomeLevel.
func (r *recorder) stepOutcome(e *storagev1.Execution) *storagev1.Command {
	suspension := awaitReport(e, false, "ship")
	suspension.ReceivedOrder = new(uint32(1))
	failure := func(attempt uint32) *storagev1.JournalWrite { return durableFailure("ship", attempt, r.oneIn(3)) }
	return pick(r,
		writesUnder(e, caughtFailure("ship", 1)),
		writesUnder(e, failure(1)), writesUnder(e, failure(1), failure(2)), writesUnder(e, failure(1), durableRun("ship", "sent")),
		writesUnder(e, durableFinish("settle", "approved", "first", "ship"), &storagev1.JournalWrite{Interrupted: []string{"ship"}}),
		reportCommand(failedStepReport(e, "ship")), reportCommand(suspension))
}

func (r *recorder) anyChild(name string) *storagev1.JournalWrite {
	w, c := durableChild(name), r.create()
	w.WithKeyScope = r.oneIn(2)
	w.Child.Template, w.Child.Labels, w.Child.Paused, w.Child.CatchUp = c.Template, c.Labels, c.Paused, c.CatchUp
	if r.oneIn(4) {
		c.Template.Steps = r.workflow()
	}
	return w
}
