package reconcile

import (
	"testing"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func keptFor(ms int64) func(*storagev1.CreateJob) {
	return func(c *storagev1.CreateJob) { c.Template.RetentionMs = ms }
}

func TestExpiredHistoryIsUnknownAndNotMissing(t *testing.T) {
	for _, scope := range []string{"job", "queue", "tenant"} {
		forEveryMinute(t, scope, func(s *shard, when *storagev1.Schedule) {
			var ofJob int64
			switch scope {
			case "job":
				ofJob = hour
			case "queue":
				s.must(s.putQueue(&storagev1.QueueSettings{RetentionMs: hour}))
			default:
				s.must(s.putTenant(&storagev1.TenantSettings{RetentionMs: hour}))
			}
			s.create("job", when, keptFor(ofJob))
			s.pass(3*hour + 30*minute)
			s.expect("checked=210") // nothing has been removed yet
			s.housekeep()
			report := s.expect("checked=90 unknown:retention=120")
			if u := report.Unknown[0]; u.JobId != "job" || sinceStart(report.KnownFrom) != 2*time.Hour+time.Millisecond {
				s.t.Errorf("the report is %v", report)
			}

			s.lose("job", start+121*minute)
			known := s.query()
			known.FromMS = report.KnownFrom.AsTime().UnixMilli()
			s.expectOf(known, "checked=90 missing=1", "missing t/job 2h1m0s")
		})
	}
}

func TestHistoryThatExpiredUnderEarlierSettingsIsNotMissing(t *testing.T) {
	s := newShard(t)
	s.must(s.putQueue(&storagev1.QueueSettings{RetentionMs: hour}))
	s.create("job", everyMS(10*minute))
	s.pass(hour)
	s.must(s.putQueue(&storagev1.QueueSettings{RetentionMs: 10 * day}))
	s.pass(4 * hour)
	s.housekeep()
	s.expect("checked=24 unknown:retention=6")
}

func TestPurgedDeadLettersAreUnknownAndNotMissing(t *testing.T) {
	for name, remove := range map[string]func(s *shard){
		"purged": func(s *shard) { s.must(purging(s.executionID("job", start+10*minute))) },
		"expired": func(s *shard) {
			s.pass(2 * hour)
			s.housekeep()
		},
		"moved to a queue with a short retention": func(s *shard) {
			s.must(s.putQueue(&storagev1.QueueSettings{Name: "short", RetentionMs: hour}))
			s.must(requeuing("short", s.executionID("job", start+10*minute)))
			s.pass(3 * hour)
			s.housekeep()
		},
		"purged before a restore": func(s *shard) {
			s.must(purging(s.executionID("job", start+10*minute)))
			s.restore(minute)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newShard(t)
			s.must(s.putQueue(&storagev1.QueueSettings{DeadRetentionMs: hour}))
			s.create("job", everyMS(10*minute), func(c *storagev1.CreateJob) { c.Schedule.Every.MaxRuns = 3 })
			s.worker = fails
			s.pass(10 * minute)
			s.worker = succeeds
			s.pass(20 * minute)
			remove(s)
			s.expect("checked=2 unknown:purged=1")
			s.lose("job", start+20*minute)
			s.expect("checked=2 missing=1 unknown:purged=1", "missing t/job 20m0s")
		})
	}
}

func TestARemovedOneShotJobIsUnknownWithItsReason(t *testing.T) {
	s := newShard(t)
	s.create("expired", at(start), keptFor(hour))
	s.pass(2 * hour)
	s.housekeep()
	s.worker = fails
	s.create("purged", at(s.now))
	s.settle()
	s.must(purging(s.executionID("purged", s.now)))
	s.expect("checked=0 unknown:purged=1 unknown:retention=1")
}

func TestAnExpiredOneShotJobThatLeftNoRowIsUnknown(t *testing.T) {
	s := newShard(t)
	const dueMS = 2 * day
	s.create("job", at(start+dueMS), keptFor(hour))
	s.pass(dueMS + 2*hour)
	s.housekeep()
	for range 2 {
		q := s.query()
		q.FromMS = start + dueMS
		s.expectOf(q, "checked=0 unknown:retention=0")
		q.FromMS++
		s.expectOf(q, "checked=0")
		s.restore(minute)
	}
}

func TestPurgesBeforeAnUpgradeAreUnknownAndNotMissing(t *testing.T) {
	s := newShardAtLevel1(t)
	s.create("job", everyMS(minute))
	s.worker = fails
	s.pass(3 * minute)
	s.must(purging(s.executionID("job", start+minute)))
	s.expect("checked=2 unknown:purged=1")
	s.raiseLevel()
	s.expect("checked=2 unknown:purged=1")
	s.restore(second)
	s.expect("checked=2 unknown:purged=1")
}

func TestTheTimeBeforeANewScheduleIsOnlyPartlyKnown(t *testing.T) {
	forEveryMinute(t, "update", func(s *shard, when *storagev1.Schedule) {
		s.create("job", everyMS(5*minute))
		s.pass(10 * minute)
		s.must(s.change("job", &storagev1.UpdateJob{Schedule: when}, "schedule"))
		s.pass(10 * minute)
		s.expect("checked=12 unknown:job_changed=8")
		s.lose("job", start+11*minute)
		since := s.query()
		since.FromMS = start + 10*minute + 1
		s.expectOf(since, "checked=10 missing=1", "missing t/job 11m0s")
	})
}

func TestUpdatesThatKeepThePastHideNothing(t *testing.T) {
	forEveryMinute(t, "update", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when)
		s.pass(10 * minute)
		ending := when.CloneVT()
		if ending.Every != nil {
			ending.Every.EndMs = start + 15*minute
		} else {
			ending.Cron.EndMs = start + 15*minute
		}
		s.must(s.change("job", &storagev1.UpdateJob{Schedule: ending}, "schedule"))
		s.must(s.change("job", &storagev1.UpdateJob{Template: &storagev1.Template{Priority: 1}}, "priority"))
		s.pass(10 * minute)
		s.lose("job", start+2*minute)
		s.expect("checked=15 missing=1", "missing t/job 2m0s")
	})
}

func TestADeletedJobIsCheckedUntilItsRowIsGone(t *testing.T) {
	forEveryMinute(t, "delete", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when)
		s.pass(5 * minute)
		s.must(s.pauseJob("job", true))
		s.pass(30 * minute)
		s.must(deletion("job"))
		s.pass(10 * minute)
		s.expect("checked=35")
		s.pass(day)
		s.housekeep()
		s.expect("checked=0 unknown:job_deleted=0")
	})
}

func TestARecreatedJobIsCheckedFromItsCreation(t *testing.T) {
	forEveryMinute(t, "recreate", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when)
		s.pass(10 * minute)
		s.must(deletion("job"))
		s.pass(10 * minute)
		s.create("job", when)
		s.pass(10 * minute)
		s.expect("checked=10 unknown:job_deleted=0")
		since := s.query()
		since.FromMS = start + 20*minute
		s.expectOf(since, "checked=10")
	})
}

func TestADeletedTenantIsUnknown(t *testing.T) {
	s := newShard(t)
	s.pass(minute)
	s.must(s.putTenant(&storagev1.TenantSettings{Deleted: true}))
	s.pass(minute)
	s.expect("checked=0 unknown:job_deleted=0")
	q := s.query()
	q.Access = grants{"other/q"}
	s.expectOf(q, "checked=0")
}

func TestAbsencesUnderOtherTimeZoneRulesAreUnknown(t *testing.T) {
	s := newShard(t)
	s.create("job", cronIn("Europe/Berlin", "* * * * *"))
	s.pass(5 * minute)
	s.lose("job", start+minute)
	s.editJob("job", func(j *storagev1.Job) { j.Horizon.ZoneVersion = "2001a" })
	s.expect("checked=4 unknown:time_zone=1")
}
