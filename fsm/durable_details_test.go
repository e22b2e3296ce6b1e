package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// caughtFailure is what an SDK records for the caught error of a step without a policy.
func caughtFailure(name string, attempt uint32) *storagev1.JournalWrite {
	w := durableFailure(name, attempt, true)
	w.Value, w.RecordsFailures = []byte("details"), true
	return w
}

func TestTheDetailsOfAFailureAreStoredFromLevel6(t *testing.T) {
	for level, want := range map[uint32]string{bound.SafeDefaultsLevel - 1: "", bound.SafeDefaultsLevel: "details"} {
		r := durableShard{orderingShard{restoredShard{newRecorder(1, level), t}}}
		r.createJob("order", &storagev1.Schedule{}, nil)
		r.now, _ = query.FirstTimer(r.s)
		e := r.leaseOnly()
		r.must(writesUnder(e, caughtFailure("ship", 1)))
		found, _, _ := query.Find(r.s, keys.ExecutionID(e))
		entry := query.ReadAwaitedEntries(r.s, found, []string{"ship"}, r.now).Finished[0]
		if string(entry.Value) != want || entry.RecordsFailures != (want != "") {
			t.Errorf("level %d has stored %v", level, entry)
		}
	}
}
