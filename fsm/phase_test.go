package fsm

import (
	"bytes"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const firstJitteredJob = "job-00000000"

// jitteredShard has n cron jobs that fire in each of the next 16 minutes, in the reverse order of their ids.
func jitteredShard(t *testing.T, level uint32, n int, overlap storagev1.Overlap) *budget {
	s := newMemState()
	b := &budget{t: t, s: s, m: Open(1, s), now: epochMS}
	b.apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
	b.apply(raiseTo(level))
	h := &storagev1.Horizon{ToMs: epochMS, ZoneVersion: "2026a"}
	for range 16 {
		h.ToMs += bound.MinuteMS
		h.NextMs = append(h.NextMs, h.ToMs)
	}
	create := createMany(0, n, 0)
	for i, c := range create.CreateJobs.Items {
		c.Schedule = &storagev1.Schedule{Cron: &storagev1.Cron{Lines: []string{"* * * * *"}}, SpreadMs: bound.MinuteMS, OffsetMs: int64(n - i)}
		c.Horizon, c.HorizonFromMs, c.Overlap = h, epochMS, overlap
	}
	b.apply(create)
	b.now += int64(n)
	s.resetCounts()
	return b
}

// nextMinute leases the occurrences of the next minute.
func (b *budget) nextMinute() []*storagev1.Execution {
	b.now += bound.MinuteMS
	return b.apply(demandFor(bound.MaxBatch)).Leases
}

func (b *budget) succeed(leases []*storagev1.Execution) {
	b.apply(completeAll(leases, storagev1.Outcome_OUTCOME_SUCCEEDED))
}

func TestJitteredJobsRunFromAdjacentRows(t *testing.T) {
	const n = 100
	b := jitteredShard(t, bound.MaxLevel, n, storagev1.Overlap_OVERLAP_SKIP)
	leases := b.nextMinute()
	b.spends("fire and claim", map[string]int{"get c": n, "+c": n, "-t": n, "+t": n + 1, "+l": n, "+m": 1, "+e": 1})
	b.succeed(leases)
	b.spends("complete", map[string]int{"get c": n, "+c": n, "get l": n, "-l": n, "+x": n, "+m": 1, "+e": 1})
	b.s.Scan([]byte{keys.KindPhase}, []byte{keys.KindPhase + 1}, func(key, _ []byte) bool {
		if job, _ := keys.JobIn(key); job.JobID != leases[0].JobId {
			t.Fatalf("the next row is that of %s, but %s fired next", job.JobID, leases[0].JobId)
		}
		leases = leases[1:]
		return true
	})
}

func TestAnAdvanceFiresAFullBatchOfRecurringJobs(t *testing.T) {
	for level, want := range map[uint32]int{2: bound.MaxBatch / 2, bound.PhaseLevel: bound.MaxBatch} {
		b := jitteredShard(t, level, bound.MaxBatch, storagev1.Overlap_OVERLAP_ALLOW)
		if got := len(b.nextMinute()); got != want {
			t.Errorf("level %d: %d leases, want %d", level, got, want)
		}
	}
}

func TestReadersSeeTheProgressOfAJobThatMovedToAPhaseRowAfterAnUpgrade(t *testing.T) {
	for level := uint32(1); level <= bound.MaxLevel; level++ {
		b := jitteredShard(t, level, 1, storagev1.Overlap_OVERLAP_ALLOW)
		b.succeed(b.nextMinute())
		if has := firstRow(b.s, keys.KindPhase, anyRow); has != (level >= bound.PhaseLevel) {
			t.Fatalf("level %d: has a phase row: %v", level, has)
		}
		b.apply(raiseTo(bound.MaxLevel))
		b.succeed(b.nextMinute())
		b.succeed(b.nextMinute())
		checkInvariants(t, b.s)

		got, _ := query.GetJob(b.s, "tenant", firstJitteredJob)
		listed, _ := query.ListJobs(b.s, query.JobQuery{Where: &storagev1.Selection{Tenant: "tenant", Queue: "queue"}}, nil, 1, 100)
		jobs := []*storagev1.Job{got.Job, listed[0].Job, query.JobRowsFrom(b.s, keys.JobRef{}, 1)[0].Job}
		query.ScanCron(b.s, func(_ []byte, _ keys.JobRef, j *storagev1.Job) bool { jobs = append(jobs, j); return true })
		for i, j := range jobs {
			if j.PhaseMs != 1 || j.Runs != 3 || j.WatermarkMs != epochMS+3*bound.MinuteMS {
				t.Errorf("from level %d, reader %d sees %v", level, i, j)
			}
		}
	}
}

func TestCronJobsCreatedTogetherRequestExpansionsInDifferentMinutes(t *testing.T) {
	b := jitteredShard(t, bound.MaxLevel, 24, storagev1.Overlap_OVERLAP_ALLOW)
	for minute := 1; minute <= 12; minute++ {
		b.now += bound.MinuteMS
		b.index++
		_, effects := b.m.Apply(b.s, b.index, &storagev1.Entry{Term: 1, StampMs: b.now, Commands: []*storagev1.Command{demandFor(0)}})
		// Nothing is expanded here, so earlier requests are repeated.
		if len(effects.Expand) != 2*minute {
			t.Errorf("minute %d: %d requests, want %d", minute, len(effects.Expand), 2*minute)
		}
	}
}

// changingReader calls change before it reads a phase row, like a store that is not a snapshot.
type changingReader struct {
	rows.Reader
	change func()
}

func (r changingReader) Get(key []byte) ([]byte, bool) {
	if key[0] == keys.KindPhase {
		r.change()
	}
	return r.Reader.Get(key)
}

func TestAJobThatLeavesItsPhaseRowDuringAReadIsNotCorrupt(t *testing.T) {
	const paused = storagev1.JobState_JOB_STATE_PAUSED
	b := jitteredShard(t, bound.MaxLevel, 1, storagev1.Overlap_OVERLAP_ALLOW)
	pause := &storagev1.UpdateJob{Tenant: "tenant", JobId: firstJitteredJob, Fields: []string{"state"}, State: paused}
	r := changingReader{b.s, func() { b.apply(&storagev1.Command{UpdateJob: pause}) }}
	if j := rows.ReadJob(r, "tenant", firstJitteredJob); j.State != paused || len(j.Template.Payload) == 0 {
		t.Errorf("read %v", j)
	}
}

func TestAJobNeverFiresFromItsHead(t *testing.T) {
	b := jitteredShard(t, bound.MaxLevel, 1, storagev1.Overlap_OVERLAP_ALLOW)
	key := keys.Phase(1, keys.Job("tenant", firstJitteredJob))
	b.s.Delete(key)
	defer func() {
		if corrupt, _ := recover().(keys.CorruptRow); !bytes.Equal(corrupt.Key, key) {
			t.Errorf("the corrupt row is %q, want %q", corrupt.Key, key)
		}
	}()
	b.nextMinute()
}
