package sim

import (
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testtier"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// One tenant's jobs fall due faster than workers take them, so that leaders defer them. A leader crashes meanwhile.
func TestASmallTenantIsOnTimeBesideDeferredJobs(t *testing.T) {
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
			if ahead := s.report.Count(FiredAhead); started != small || ahead < small/2 || len(g.got) > large/2 {
				s.t.Fatalf("seed %d: of %d leases, %d are the small tenant's and on time; %d timers fired ahead", seed, len(g.got), started, ahead)
			}
			s.crashLeader(s.shardIDs()[0])
			s.until("nearly all jobs have started", func() bool { return len(g.got) > large-100 }) // the crash may keep some leases
		})
	}
}

// One tenant's backlog is ready before the workers arrive, so that another tenant's jobs bypass it. A leader crashes meanwhile.
func TestASmallTenantBypassesAReadyBacklog(t *testing.T) {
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
		s.until("jobs bypass the backlog", func() bool { return s.report.Count(BacklogBypassed) > 10 })
		s.crashLeader(s.shardIDs()[0])
		s.until("nearly all jobs have started", func() bool { return len(g.got) > large+small-100 }) // the crash may keep some leases
	})
}

// The jobs would be skipped if they counted as missed. A leader crashes when they are over a minute late.
func TestDeferredJobsAreNotMissedAcrossAFailover(t *testing.T) {
	testtier.Slow(t)
	playOn(t, 3, Config{Seed: 1, Quiet: true, Saturated: true}, func(s *script) {
		const jobs = 20_000
		g := s.gang(30/len(s.shardIDs()), storagev1.Outcome_OUTCOME_SUCCEEDED)
		first := s.trueMS() + 10_000
		s.createMany(jobs/2, func(_ int, item *storagev1.CreateJob) { item.Schedule.AtMs = first })
		s.until("jobs are deferred", func() bool { return s.trueMS() > first+1000 })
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
			s.t.Fatalf("only %d jobs are deferred, after %d leases", deferred, len(g.got))
		}
		s.crashLeader(s.shardIDs()[0])
		s.until("nearly all jobs have started", func() bool { return len(g.got) > jobs-100 }) // the crash may keep some leases
	})
}
