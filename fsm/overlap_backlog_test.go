package fsm

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// busyState is a shard that also has the given number of another tenant's leases.
type busyState struct {
	rows.State
	leases int
}

func (s busyState) Scan(start, end []byte, fn func(key, value []byte) bool) {
	manyLeases{s.State, s.leases}.Scan(start, end, fn)
}

func TestAnOverlapChangeThatABacklogPreventsNamesTheBacklog(t *testing.T) {
	// Looking for ready executions costs one more row.
	for leases, isRefused := range map[int]bool{bound.MaxFindRows - 1: false, bound.MaxFindRows: true} {
		r := newRestorable(t, 1, 0)
		r.createJob("a", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: bound.HourMS}}, nil)
		update := &storagev1.UpdateJob{Tenant: "t", JobId: "a", Fields: []string{"overlap"}, Overlap: storagev1.Overlap_OVERLAP_SKIP}
		entry := &storagev1.Entry{Term: r.term, StampMs: r.now, Commands: []*storagev1.Command{{UpdateJob: update}}}
		results, _ := r.m.Apply(busyState{r.s, leases}, uint64(len(r.log)+1), entry)
		refusal := results[0].Refusal
		if (refusal != nil) != isRefused || isRefused && !strings.Contains(refusal.Message, "backlog") {
			t.Errorf("with %d leases: %v", leases, refusal)
		}
	}
}
