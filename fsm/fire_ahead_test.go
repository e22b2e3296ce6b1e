package fsm

import (
	"bytes"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// timerKeys returns the keys of the timers that keep accepts.
func timerKeys(r rows.Reader, keep func(keys.Timer) bool) (found [][]byte) {
	r.Scan([]byte{keys.KindTimer}, []byte{keys.KindTimer + 1}, func(key, _ []byte) bool {
		if keep(keys.MustTimer(key)) {
			found = append(found, bytes.Clone(key))
		}
		return true
	})
	return found
}

func TestAnAdvanceFiresTheDueTimersThatItNames(t *testing.T) {
	for level, wantReady := range map[uint32]uint64{bound.FireAheadLevel - 1: 3, bound.FireAheadLevel: 1} {
		s := newAuditShard(t, level)
		for _, id := range []string{"a", "b", "c"} {
			s.do(createWithID(id))
		}
		s.nowMS += 1000
		s.do(createWithID("later"))
		all := timerKeys(s.rows, func(keys.Timer) bool { return true })
		named := [][]byte{all[1], all[1], all[3], nil, []byte("t"), keys.Job("t", "a")}
		r := s.do(&storagev1.Command{Advance: &storagev1.Advance{Timers: named}})
		if ready := s.m.Meta().Ready; ready != wantReady || r.Fired != int(wantReady) || r.MoreDue {
			t.Errorf("level %d: %d are ready after %+v", level, ready, r)
		}
		if s.do(&storagev1.Command{Advance: &storagev1.Advance{}}); s.m.Meta().Ready != 3 {
			t.Errorf("level %d: %d are ready after an ordinary advance", level, s.m.Meta().Ready)
		}
	}
}

func TestAnAdvanceFiresNoMoreNamedTimersThanItsLimit(t *testing.T) {
	s := newAuditShard(t, bound.FireAheadLevel)
	s.do(createWithID("a"))
	s.do(createWithID("b"))
	s.nowMS += 1000
	named := timerKeys(s.rows, func(keys.Timer) bool { return true })
	if r := s.do(&storagev1.Command{Advance: &storagev1.Advance{Limit: 1, Timers: named}}); r.Fired != 1 || !r.MoreDue {
		t.Errorf("got %+v", r)
	}
}

func TestAnAdvanceDoesNotLeaseTheJobsOfBackloggedFlows(t *testing.T) {
	for level, want := range map[uint32]string{bound.BypassLevel - 1: "abcde", bound.BypassLevel: "bd"} {
		s := newAuditShard(t, level)
		for i, flow := range []rows.TimerFlow{
			{Tenant: "t", FairnessKey: "k"}, {Tenant: "t", FairnessKey: "k2"}, {Tenant: "t", Priority: 9}, {Tenant: "u"}, {Tenant: "u", Priority: 9},
		} {
			c := createWithID(string(rune('a' + i)))
			job := c.CreateJobs.Items[0]
			job.Tenant, job.Template.Priority, job.Template.FairnessKey = flow.Tenant, flow.Priority, flow.FairnessKey
			s.do(c)
		}
		s.nowMS += 1000
		leased := ""
		for _, e := range s.do(&storagev1.Command{Advance: &storagev1.Advance{
			Demand:     []*storagev1.Demand{{ClaimId: "c", Worker: "w", Queues: []string{"q"}, Max: 5}},
			Backlogged: [][]byte{keys.ReadyPriorityPrefix("q", 9), keys.ReadyStreamPrefix("q", 0, "t", "k")},
		}}).Leases {
			leased += e.JobId
		}
		if ready := int(s.m.Meta().Ready); leased != want || ready != 5-len(want) {
			t.Errorf("level %d: %q were leased, and %d are ready", level, leased, ready)
		}
	}
}
