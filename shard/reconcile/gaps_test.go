package reconcile

import (
	"bytes"
	"encoding/binary"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// lose removes the row of a scheduled execution.
func (s *shard) lose(job string, atMS int64) {
	s.t.Helper()
	e, key, _ := query.Find(s.rows, s.executionID(job, atMS))
	if e == nil {
		s.t.Fatalf("%s has no execution for %d", job, atMS)
	}
	s.rows.Delete(key)
}

// editJob changes a job's row behind the state machine's back.
func (s *shard) editJob(id string, edit func(*storagev1.Job)) {
	j := rows.ReadJob(s.rows, "t", id).CloneVT()
	edit(j)
	value, err := j.MarshalVT()
	if err != nil {
		s.t.Fatal(err)
	}
	s.rows.Set(keys.Job("t", id), value)
}

// plantReady writes a ready execution of a job.
func (s *shard) plantReady(job string, atMS int64) {
	e := &storagev1.Execution{
		Tenant: "t", JobId: job, Incarnation: rows.ReadJob(s.rows, "t", job).Incarnation, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
		NominalMs: atMS, ReadyMs: s.now, State: storagev1.ExecutionState_EXECUTION_STATE_READY, Template: &storagev1.Template{Queue: "q"},
	}
	value, err := e.MarshalVT()
	if err != nil {
		s.t.Fatal(err)
	}
	s.rows.Set(keys.Ready(e), value)
}

// history returns the keys of all history rows.
func (s *shard) history() (rowKeys [][]byte) {
	s.rows.Scan([]byte{keys.KindEnded}, []byte{keys.KindEnded + 1}, func(key, _ []byte) bool {
		rowKeys = append(rowKeys, key)
		return true
	})
	return rowKeys
}

func TestLostExecutionsAreMissing(t *testing.T) {
	forEveryMinute(t, "lost", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when)
		s.create("once", at(start+90*second))
		s.create("whole", when)
		s.pass(10 * minute)
		for _, n := range []int64{1, 4, 5, 6, 10} {
			s.lose("job", start+n*minute)
		}
		s.lose("once", start+90*second)
		report := s.expect("checked=21 missing=6", "missing t/job 1m0s:", "missing t/job 4m0s..6m0s:", "missing t/job 10m0s:", "missing t/once 1m30s:")
		if g := report.Gaps[1]; g.Count != 3 || g.Queue != "q" {
			s.t.Errorf("the run of three is %v", g)
		}

		q := s.query()
		q.FromMS, q.ToMS = start+5*minute, start+10*minute
		s.expectOf(q, "checked=12 missing=3", "missing t/job 5m0s..6m0s", "missing t/job 10m0s")
		q.FromMS, q.ToMS = q.FromMS+1, q.ToMS-1
		s.expectOf(q, "checked=8 missing=1", "missing t/job 6m0s:")
	})
}

func TestTheOccurrencesOfALostVerdictAreMissing(t *testing.T) {
	forEveryMinute(t, "lost", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when, catchingUp(storagev1.CatchUp_CATCH_UP_NONE))
		s.worker = noWorker
		s.outage(10*minute + 30*second)
		s.rows.Delete(s.history()[0])
		s.expect("checked=10 missing=9", "missing t/job 1m0s..9m0s")
	})
}

func TestATimeThatTheExpanderLeftOutIsMissing(t *testing.T) {
	s := newShard(t)
	s.create("job", cronIn("Europe/Berlin", "* * * * *"), func(c *storagev1.CreateJob) {
		c.Horizon.NextMs = append(c.Horizon.NextMs[:2], c.Horizon.NextMs[3:]...)
	})
	s.pass(10 * minute)
	s.expect("checked=10 missing=1", "missing t/job 3m0s")
}

func TestAJobThatEndedTooEarlyHasMissingOccurrences(t *testing.T) {
	s := newShard(t)
	s.create("job", cronIn("", "* * * * *"), func(c *storagev1.CreateJob) { c.Horizon.NextMs, c.Horizon.Ended = c.Horizon.NextMs[:3], true })
	s.pass(10 * minute)
	s.expect("checked=10 missing=7", "missing t/job 4m0s..10m0s: the job ended before its schedule did")
}

func TestATimeWithTwoOutcomesIsADuplicate(t *testing.T) {
	forEveryMinute(t, "twice", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when, catchingUp(storagev1.CatchUp_CATCH_UP_NONE))
		s.create("once", at(start+second))
		s.pass(5 * minute)
		s.outage(10*minute + 30*second)
		s.plantReady("job", start+2*minute)
		s.plantReady("job", start+8*minute)
		s.plantReady("once", start+second)
		report := s.expect("checked=16 duplicate=3",
			"duplicate t/job 2m0s: recorded as succeeded and as ready", "duplicate t/job 8m0s: recorded as ready and as skipped",
			"duplicate t/once 1s: recorded as succeeded and as ready")
		if got, want := report.Gaps[0].ExecutionId, s.executionID("job", start+2*minute); got != want {
			s.t.Errorf("the gap names the execution %q, want %q", got, want)
		}
	})
}

func TestATimeInTwoVerdictsIsADuplicate(t *testing.T) {
	forEveryMinute(t, "twice", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when, catchingUp(storagev1.CatchUp_CATCH_UP_NONE))
		s.worker = noWorker
		s.outage(10*minute + 30*second)
		verdict := s.history()[0]
		copied := bytes.Clone(verdict)
		binary.BigEndian.PutUint32(copied[1:], binary.BigEndian.Uint32(verdict[1:])+24) // it expires a day later
		s.rows.Set(copied, s.rows.values[string(verdict)])
		s.expect("checked=10 duplicate=9", "duplicate t/job 1m0s..9m0s: skipped twice")
	})
}

func TestAnExecutionOffTheScheduleIsUnexpected(t *testing.T) {
	forEveryMinute(t, "off", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when)
		s.pass(5 * minute)
		s.plantReady("job", start+90*second)
		s.expect("checked=6 unexpected=1", "unexpected t/job 1m30s")
	})
}

func TestOverdueWorkIsStuckExactlyAfterTheLimit(t *testing.T) {
	const due = minute
	retried := func(c *storagev1.CreateJob) { c.Template.Retry.MaxAttempts = 2 }
	for detail, prepare := range map[string]func(s *shard) (overdueFromMS int64){
		"due, but has not fired": func(*shard) int64 { return due },
		"ready, but no worker has claimed it": func(s *shard) int64 {
			s.pass(due)
			return due
		},
		"the lease has expired": func(s *shard) int64 {
			s.pass(due)
			s.claim(30 * second)
			return due + 30*second
		},
		"the retry is due": func(s *shard) int64 {
			s.pass(due)
			s.complete(s.claim(minute), fails)
			return due + minute
		},
		"ready for a retry": func(s *shard) int64 {
			s.pass(due)
			s.complete(s.claim(minute), fails)
			s.pass(minute)
			return due + minute
		},
	} {
		hourly := everyMS(hour)
		hourly.Every.AnchorMs += due
		for name, when := range map[string]*storagev1.Schedule{"once": at(start + due), "interval": hourly, "cron": cronIn("", "1 * * * *")} {
			t.Run(name+"/"+detail, func(t *testing.T) {
				s := newShard(t)
				s.worker = noWorker
				s.create("job", when, retried)
				overdueFromMS := prepare(s)
				s.now = start + overdueFromMS + stuckAfter
				s.expect("checked=1")
				s.now++
				s.expect("checked=1 stuck=1", "stuck t/job 1m0s: "+detail)
			})
		}
	}
}

func TestAJobThatLostItsTimerIsStuck(t *testing.T) {
	forEveryMinute(t, "timer", func(s *shard, when *storagev1.Schedule) {
		s.create("job", when)
		s.pass(10 * minute)
		s.rows.DeleteRange([]byte{keys.KindTimer}, []byte{keys.KindTimer + 1})
		s.pass(20 * minute)
		s.expect("checked=30 stuck=14", "stuck t/job 11m0s..24m0s: due, but has not fired")
	})
}

func TestAJobWithoutAScheduleIsAnError(t *testing.T) {
	s := newShard(t)
	s.create("job", everyMS(minute))
	s.editJob("job", func(j *storagev1.Job) { j.Schedule = nil })
	if _, err := NewPage(s.query(), unlimited).CheckShard(s.rows, Cursor{}); err == nil || !strings.Contains(err.Error(), `"job"`) {
		t.Errorf("got %v, want an error that names the job", err)
	}
}
