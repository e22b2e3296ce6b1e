package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// schedule creates a job whose missed occurrences are skipped.
func (s *auditShard) schedule(id string, schedule *storagev1.Schedule) {
	c := createWithID(id)
	c.CreateJobs.Items[0].Schedule, c.CreateJobs.Items[0].CatchUp = schedule, storagev1.CatchUp_CATCH_UP_NONE
	s.do(c)
}

// deferFor defers the timers for some minutes, with as few entries as that takes.
func (s *auditShard) deferFor(minutes int) {
	c := &storagev1.Command{Advance: &storagev1.Advance{Defers: true}}
	s.do(c)
	for range minutes {
		s.nowMS += bound.MissedAfterMS
		s.do(c)
	}
}

// expectFiring fires the due timers one at a time, and checks the totals.
func (s *auditShard) expectFiring(ready, skipped uint64) {
	s.t.Helper()
	for more := true; more; {
		more = s.do(&storagev1.Command{Advance: &storagev1.Advance{Limit: 1}}).MoreDue
	}
	if m := s.m.Meta(); m.Ready != ready || m.SkippedTotal != skipped || m.LateTotal > 0 || m.Deferral != nil {
		s.t.Errorf("want %d ready and %d skipped, none late and no deferral; got %v", ready, skipped, m)
	}
}

func TestDeferredJobsAreNotMissed(t *testing.T) {
	for name, c := range map[string]struct {
		outageMS       int64
		ready, skipped uint64
	}{
		"deferred":        {bound.MissedAfterMS, 7, 1},
		"after an outage": {bound.MissedAfterMS + 1, 1, 7},
	} {
		t.Run(name, func(t *testing.T) {
			s := newAuditShard(t, bound.FireAheadLevel)
			s.schedule("earlier", &storagev1.Schedule{AtMs: s.nowMS - bound.MissedAfterMS - 1})
			s.schedule("once", &storagev1.Schedule{DelayMs: 1000})
			s.schedule("minutely", &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: 60_000, AnchorMs: s.nowMS + 2000}})
			s.deferFor(5)
			s.nowMS += 1000
			s.schedule("future", &storagev1.Schedule{DelayMs: 3_600_000}) // only an advance renews the deferral
			s.nowMS += c.outageMS - 1000
			s.expectFiring(c.ready, c.skipped)
		})
	}
}

func TestAJobThatIsScheduledInThePastIsMissedDuringADeferral(t *testing.T) {
	s := newAuditShard(t, bound.FireAheadLevel)
	update := func(id, field string, c *storagev1.UpdateJob) {
		c.Tenant, c.JobId, c.Fields = "t", id, []string{field}
		if r := s.do(&storagev1.Command{UpdateJob: c}); r.Refusal != nil {
			t.Fatal(r.Refusal)
		}
	}
	for _, id := range []string{"resumed", "moved", "edited"} {
		s.schedule(id, &storagev1.Schedule{DelayMs: 1000})
	}
	update("resumed", "state", &storagev1.UpdateJob{State: storagev1.JobState_JOB_STATE_PAUSED})
	s.deferFor(5)
	missed, recent := &storagev1.Schedule{AtMs: s.nowMS - bound.MissedAfterMS - 1}, &storagev1.Schedule{AtMs: s.nowMS - bound.MissedAfterMS}
	s.schedule("created", missed)
	update("resumed", "state", &storagev1.UpdateJob{State: storagev1.JobState_JOB_STATE_ACTIVE})
	update("moved", "schedule", &storagev1.UpdateJob{Schedule: missed})
	// These three run.
	update("edited", "payload", &storagev1.UpdateJob{Template: &storagev1.Template{Payload: []byte("new")}})
	s.schedule("recent", recent)
	s.schedule("corrected", missed)
	update("corrected", "schedule", &storagev1.UpdateJob{Schedule: recent})
	s.expectFiring(3, 3)
}

func TestLevel2IgnoresADeferral(t *testing.T) {
	s := newAuditShard(t, bound.FireAheadLevel-1)
	s.schedule("due", &storagev1.Schedule{AtMs: s.nowMS})
	if s.deferFor(0); s.m.Meta().Ready != 1 || s.m.Meta().Deferral != nil {
		t.Error(s.m.Meta())
	}
}

func TestTheCatchUpWindowDoesNotMoveDuringADeferral(t *testing.T) {
	s := newAuditShard(t, bound.FireAheadLevel)
	for id, schedule := range map[string]*storagev1.Schedule{
		"once": {DelayMs: 1000}, "hourly": {Every: &storagev1.Every{IntervalMs: 3_600_000, AnchorMs: s.nowMS + 1000}},
	} {
		c := createWithID(id)
		c.CreateJobs.Items[0].Schedule, c.CreateJobs.Items[0].CatchUpWindowMs = schedule, 180_000
		s.do(c)
	}
	s.nowMS += 120_000
	s.deferFor(5)
	if s.do(&storagev1.Command{Advance: &storagev1.Advance{}}); s.m.Meta().LateTotal != 2 {
		t.Error(s.m.Meta())
	}
}
