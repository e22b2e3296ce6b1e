package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// TestStaleTerm: an entry of another leadership changes nothing at all.
func TestStaleTerm(t *testing.T) {
	r := recordLog(3, 100)
	before := r.s.hash()
	for _, term := range []uint64{0, r.term - 1, r.term + 1} {
		e := &storagev1.Entry{Term: term, StampMs: r.now + bound.DayMS, Commands: []*storagev1.Command{r.command(), r.command()}}
		results, effects := r.m.Apply(r.s, 1000, e)
		for _, res := range results {
			if res.Refusal == nil || res.Refusal.Code != result.StaleTerm {
				t.Fatalf("term %d: %+v", term, res.Refusal)
			}
		}
		if len(effects.Timers)+len(effects.Ready)+len(effects.Ended) > 0 {
			t.Fatalf("term %d: effects %+v", term, effects)
		}
	}
	for _, start := range []*storagev1.LeaderStart{{Term: r.term}, {Term: r.term - 1}, {Term: r.term + 2}} {
		e := &storagev1.Entry{Term: r.term + 1, StampMs: r.now, Commands: []*storagev1.Command{{LeaderStart: start}}}
		if res, _ := r.m.Apply(r.s, 1001, e); res[0].Refusal == nil || res[0].Refusal.Code != result.StaleTerm {
			t.Fatalf("start %v: %+v", start, res[0].Refusal)
		}
	}
	if r.s.hash() != before {
		t.Fatal("a stale entry changed rows")
	}
}
