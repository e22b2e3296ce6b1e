package fsm

import (
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/undelete"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// largeJournals fill the journal of a lease beyond one log entry, and return the names of their steps.
var largeJournals = map[string]func(durableShard, *storagev1.Execution) []string{
	"entries": func(r durableShard, e *storagev1.Execution) []string {
		names := entryNames("step", bound.MaxJournalEntries-1)
		for chunk := range slices.Chunk(names, bound.MaxBatch) {
			r.writeEach(e, chunk, func(name string) *storagev1.JournalWrite { return durableRun(name, "") })
		}
		return names
	},
	"bytes": fillWithValues,
}

func fillWithValues(r durableShard, e *storagev1.Execution) []string {
	names := entryNames("step", 5)
	for _, name := range names {
		r.write(e, durableRun(name, strings.Repeat("x", bound.MaxResultBytes)), "done")
	}
	return names
}

// waitingWithLargeJournal fills the journal of a lease and suspends it. It also returns what expectReplay must find.
func waitingWithLargeJournal(
	r durableShard, e *storagev1.Execution, fill func(durableShard, *storagev1.Execution) []string,
) (purchase, string) {
	replay := strings.Join(append(fill(r, e), "approval:PENDING"), " ")
	return purchase{r.orderingShard, keys.ExecutionID(e), e}.awaitApproval(), replay
}

func TestUndeleteRestoresAJournalThatExceedsALogEntry(t *testing.T) {
	for size, fill := range largeJournals {
		for kind, change := range kindsOfParent {
			t.Run(size+"/"+kind, func(t *testing.T) {
				r, e := startOrder(t, change)
				p, replay := waitingWithLargeJournal(r, e, fill)
				parts := p.backUp()
				p.wipeTenant()
				for _, part := range parts {
					if got := outcomeOf(undelete.Preview(p.s, undeleteCommand(part).UndeleteJobs, p.now).Items[0]); got != "RESTORED" {
						t.Fatalf("a dry run reports %s", got)
					}
				}
				p.undelete("RESTORED", parts[0]) // a command that was interrupted
				p.undelete("RESTORED", parts...)
				p.undelete("PRESENT", parts[0])
				if kind == "recurring" {
					r.setJobState("order", storagev1.JobState_JOB_STATE_PAUSED)
				}
				p.housekeepAfter(2 * bound.DayMS)
				if found, _, _ := query.Find(p.s, p.id); query.JournalLength(p.s, found) != strings.Count(replay, " ")+1 {
					t.Fatalf("the journal has %d entries", query.JournalLength(p.s, found))
				}
				if kind != "recurring" {
					p.requeueByID(p.executionOf("order"))
					p.expectReplay(replay)
				}
			})
		}
	}
}

func TestUndeletePrefersTheLargeJournalThatTheShardStillHas(t *testing.T) {
	r, e := startOrder(t, nil)
	p, replay := waitingWithLargeJournal(r, e, fillWithValues)
	parts := p.backUp()
	p.must(p.approval())
	p.deleteAllJobs()
	p.undelete("RESTORED", parts...)
	p.expectReplay(replay + " approved")
}

func TestUndeleteNeverRestoresPartOfAJournal(t *testing.T) {
	r, e := startOrder(t, nil)
	p, replay := waitingWithLargeJournal(r, e, fillWithValues)
	earlier := p.backUp()
	p.must(p.approval())
	later := p.backUp()
	p.wipeTenant()
	p.undelete("RESTORED", later[:len(later)-1]...)
	p.undelete("RESTORED", earlier[0])
	for _, last := range []*storagev1.SavedJob{earlier[len(earlier)-1], later[len(later)-1]} {
		if got := outcomeOf(p.must(undeleteCommand(last)).Items[0]); got != "REFUSED" {
			t.Fatalf("the job is %s without all pages of its journal", got)
		}
	}
	p.expectNoRowsAfter(2*bound.DayMS, keys.KindExtended)
	p.undelete("RESTORED", earlier...)
	p.requeueByID(p.id)
	p.expectReplay(replay)
}

func TestALargeJournalInABackupOfLevel4ReturnsWhole(t *testing.T) {
	r := durableShard{orderingShard{restoredShard{newRecorder(1, bound.UndeleteLevel), t}}}
	r.createJob("order", everyMinute(), nil)
	p, replay := waitingWithLargeJournal(r, r.fireAfter(bound.MinuteMS, 1)[0], fillWithValues)
	parts := p.backUp()
	p.must(raiseTo(bound.BaseLevel))
	p.wipeTenant()
	p.undelete("RESTORED", parts...)
	if found, _, _ := query.Find(p.s, p.id); query.JournalLength(p.s, found) != strings.Count(replay, " ")+1 {
		t.Errorf("the journal has %d entries", query.JournalLength(p.s, found))
	}
}

func TestAnUndeletedCleanupKeepsItsCancellation(t *testing.T) {
	r, e := cleaningOrder(t)
	r.suspendOn(e, durableWait("refunded", 0))
	parts := r.backUp()
	r.wipeTenant()
	r.undelete("RESTORED", parts...)
	r.requeueByID(keys.ExecutionID(e))
	r.leaseCleanup()
}
