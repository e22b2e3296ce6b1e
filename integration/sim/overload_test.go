package sim

import (
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Without faults, the checks D1 and D2 allow no missed job and no late timer.
func TestOverloadAloneMissesNoJobAndDelaysNoOtherTimer(t *testing.T) {
	testtier.Slow(t)
	var total Report
	// About one seed in eight has a job that waits long enough.
	for seed := uint64(0); seed < 4 || seed < 60 && total.Count(keptFromMissing) == 0; seed++ {
		r, err := Run(Config{Seed: seed, Steps: 15_000, Quiet: true, Saturated: true, SmallLimits: seed%2 == 0, Workflows: seed >= 2})
		if err != nil {
			t.Errorf("seed %d: %v", seed, err)
		}
		total.add(r)
	}
	if total.Count(keptFromMissing) == 0 {
		t.Error("no job waited long enough to be missed")
	}
}

// One tenant's jobs fall due faster than workers take them, so that leaders postpone their spill. A leader crashes meanwhile.
func TestASmallTenantIsOnTimeBesideABacklogOfTimers(t *testing.T) {
	testtier.Slow(t)
	for seed := range uint64(2) {
		playOn(t, 3, Config{Seed: seed, Quiet: true, Saturated: true}, func(s *script) {
			const large, small = 8000, 40
			first := s.trueMS() + 5000
			s.createMany(large, func(i int, item *storagev1.CreateJob) { item.Schedule.AtMs = first + int64(i*2000/large) })
			s.createMany(small, func(i int, item *storagev1.CreateJob) {
				item.Tenant, item.Schedule.AtMs = "small", first+int64(i*2000/small)
			})
			g := s.gang(30/len(s.shardIDs()), storagev1.Outcome_OUTCOME_SUCCEEDED)
			s.until("the last job is due", func() bool { return s.trueMS() > first+2200 })
			started := 0
			for i, e := range g.got {
				if e.Tenant == "small" && g.lateMS[i] < 300 {
					started++
				}
			}
			if picked := s.report.Count(timerPicked); started != small || picked < len(g.got) || len(g.got) > large/2 {
				s.t.Fatalf("seed %d: of %d leases, %d are the small tenant's and on time; %d had no ready row", seed, len(g.got), started, picked)
			}
			s.crashLeader(s.shardIDs()[0])
			s.until("nearly all jobs have started", func() bool { return len(g.got) > large-100 }) // the crash may keep some leases
		})
	}
}

// One tenant's backlog is ready before the workers arrive, and another tenant's jobs need no ready rows. A leader crashes meanwhile.
func TestASmallTenantIsLeasedFromTimersBesideAReadyBacklog(t *testing.T) {
	testtier.Slow(t)
	playOn(t, 3, Config{Seed: 1, Quiet: true, Saturated: true}, func(s *script) {
		const large, small = 8000, 200
		first := s.trueMS() + 5000
		s.createMany(large, func(_ int, item *storagev1.CreateJob) { item.Schedule.AtMs = first - 40_000 })
		s.createMany(small, func(i int, item *storagev1.CreateJob) {
			item.Tenant, item.Schedule.AtMs = "small", first+int64(i*2000/small)
		})
		s.until("the small tenant's first job is due", func() bool { return s.trueMS() > first })
		g := s.gang(30/len(s.shardIDs()), storagev1.Outcome_OUTCOME_SUCCEEDED)
		s.until("half of its jobs are leased from timers", func() bool { return s.report.Count(timerPicked) > small/2 })
		if len(g.got) > large/2 {
			s.t.Fatalf("the small tenant has waited for %d leases", len(g.got))
		}
		s.crashLeader(s.shardIDs()[0])
		s.until("nearly all jobs have started", func() bool { return len(g.got) > large+small-100 }) // the crash may keep some leases
	})
}

// The jobs would be skipped if they counted as missed. A leader crashes when they are over a minute late.
func TestJobsInTheDueSetAreNotMissedAcrossAFailover(t *testing.T) {
	testtier.Slow(t)
	playOn(t, 3, Config{Seed: 1, Quiet: true, Saturated: true}, func(s *script) {
		const jobs = 20_000
		g := s.gang(30/len(s.shardIDs()), storagev1.Outcome_OUTCOME_SUCCEEDED)
		first := s.trueMS() + 10_000
		s.createMany(jobs/2, func(_ int, item *storagev1.CreateJob) { item.Schedule.AtMs = first })
		s.until("the spill is postponed", func() bool { return s.trueMS() > first+1000 })
		oldMS := s.trueMS() - 57_000
		s.createMany(jobs/2, func(_ int, item *storagev1.CreateJob) {
			item.JobId, item.Schedule.AtMs, item.CatchUp = "old"+item.JobId, oldMS, storagev1.CatchUp_CATCH_UP_NONE
		})
		s.until("they are a minute late", func() bool { return s.trueMS() > oldMS+60_500 })
		deferred := int64(0)
		for _, n := range s.nodes {
			deferred += n.dispatcher.real.Deferred()[s.shardIDs()[0]]
		}
		if int(deferred) <= jobs/2/len(s.shardIDs()) {
			s.t.Fatalf("only %d jobs are in the due set, after %d leases", deferred, len(g.got))
		}
		s.crashLeader(s.shardIDs()[0])
		s.until("nearly all jobs have started", func() bool { return len(g.got) > jobs-100 }) // the crash may keep some leases
	})
}
