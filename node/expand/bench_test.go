//go:build unix

package expand

import (
	"fmt"
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// benchScale divides a million jobs a minute, and the default sizes of the store's cache, memtables and levels.
	benchScale = 16
	// A minute has benchSteps log entries that fire about benchBatch jobs each.
	benchSteps = 150
	benchBatch = 1_000_000 / benchScale / benchSteps
	benchJobs  = benchSteps * benchBatch
	minuteMS   = 60_000
)

// BenchmarkMinute measures the CPU time of firing, leasing and completing jobs whose rows exceed the store's caches,
// with compactions and expansions. One operation is a minute; use -benchtime 3x or more.
func BenchmarkMinute(b *testing.B) {
	b.Run("one-shot", func(b *testing.B) {
		s := newBenchShard(b)
		s.create(b.N*benchJobs, func(c *storagev1.CreateJob) {
			c.Schedule = &storagev1.Schedule{AtMs: s.now + 1 + s.random.Int64N(int64(b.N)*minuteMS)}
		})
		s.measure()
	})
	for _, overlap := range []storagev1.Overlap{storagev1.Overlap_OVERLAP_ALLOW, storagev1.Overlap_OVERLAP_SKIP} {
		b.Run("cron-"+overlap.String(), func(b *testing.B) {
			s := newBenchShard(b)
			cron := &storagev1.Cron{Lines: []string{"* * * * *"}, Zone: "Europe/Berlin"}
			h, err := real.Horizon(cron, s.now, 16)
			s.must(err)
			s.create(benchJobs, func(c *storagev1.CreateJob) {
				c.Schedule = &storagev1.Schedule{Cron: cron, SpreadMs: minuteMS, OffsetMs: s.random.Int64N(minuteMS)}
				c.Horizon, c.HorizonFromMs, c.Overlap = h, s.now, overlap
			})
			s.measure()
		})
	}
}

// smallVolume makes the store scale its memtables and levels down.
type smallVolume struct{ vfs.FS }

func (smallVolume) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: 8 << 30 / benchScale, AvailBytes: 8 << 30 / benchScale}, nil
}

// benchShard is a state machine on Pebble, with an expander and a worker that is always waiting.
type benchShard struct {
	b       *testing.B
	engine  *store.Pebble
	rows    *store.Shard
	machine *fsm.Machine
	queue   *Queue
	source  *rand.ChaCha8
	random  *rand.Rand
	index   uint64
	now     int64
}

func newBenchShard(b *testing.B) *benchShard {
	s := &benchShard{b: b, queue: NewQueue(0, &Counters{}), source: rand.NewChaCha8([32]byte{}), now: instant(b, "2026-01-05T00:00:00Z") - 1}
	engine, err := store.OpenPebble(b.TempDir(), store.Options{CacheBytes: 64 << 20 / benchScale, FS: smallVolume{vfs.Default}})
	s.must(err)
	b.Cleanup(func() { s.must(engine.Close()) })
	s.engine, s.random = engine, rand.New(s.source)
	s.rows = store.NewShard(engine, 1, store.NewCache(64<<20/benchScale, keys.KindReady, keys.KindLeased))
	s.machine = fsm.Open(1, s.rows)
	s.apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
	s.apply(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.MaxLevel}})
	return s
}

func (s *benchShard) must(err error) {
	if err != nil {
		s.b.Fatal(err)
	}
}

func (s *benchShard) apply(c *storagev1.Command) (result result.Result) {
	s.index++
	s.rows.Together(func() {
		results, effects := s.machine.Apply(s.rows, s.index, &storagev1.Entry{Term: 1, StampMs: s.now, Commands: []*storagev1.Command{c}})
		s.queue.AddRequested(s.now, &effects)
		result = results[0]
	})
	batch := s.engine.NewBatch()
	s.must(s.rows.Flush(batch))
	_, err := s.engine.Commit(batch, false)
	s.must(err)
	s.rows.Committed()
	return result
}

func (s *benchShard) create(n int, define func(*storagev1.CreateJob)) {
	for first := 0; first < n; first += benchBatch {
		create := &storagev1.CreateJobs{}
		for i := first; i < first+benchBatch; i++ {
			noise := make([]byte, 108)
			_, _ = s.source.Read(noise)
			c := &storagev1.CreateJob{
				Tenant: fmt.Sprint("t", i%100), JobId: fmt.Sprint("benchmark-job-", i), Hash: noise[:8], KeyHash: s.random.Uint64(),
				Template: &storagev1.Template{Queue: "queue", Payload: noise[8:], LeaseMs: 30_000, Retry: &storagev1.RetryPolicy{
					MaxAttempts: 10, FirstDelayMs: 1000, FactorThousandths: 2000, MaxDelayMs: 600_000, JitterThousandths: 200,
				}},
			}
			define(c)
			create.Items = append(create.Items, c)
		}
		s.apply(&storagev1.Command{CreateJobs: create})
	}
}

func (s *benchShard) step() {
	s.now += minuteMS / benchSteps
	demand := []*storagev1.Demand{{ClaimId: "c", Worker: "w", Queues: []string{"queue"}, Max: 1000}}
	done := &storagev1.Completions{}
	for _, e := range s.apply(&storagev1.Command{Advance: &storagev1.Advance{Demand: demand}}).Leases {
		done.Items = append(done.Items, &storagev1.Completion{
			ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED,
		})
	}
	s.apply(&storagev1.Command{Completions: done})
	jobs, _ := s.queue.Take(s.now)
	batch := real.Evaluate(store.NewReader(s.engine, 1), jobs, s.now, never)
	s.queue.Evaluated(batch)
	if c := batch.Command(); c != nil {
		s.must(s.queue.Applied(s.now, batch, s.apply(c).Items))
	}
}

func (s *benchShard) measure() {
	s.b.ResetTimer()
	before := s.rows.Counters()
	var total, worst time.Duration
	for range s.b.N {
		began := s.cpu()
		for range benchSteps {
			s.step()
		}
		took := s.cpu() - began
		total, worst = total+took, max(worst, took)
	}
	after, runs := s.rows.Counters(), uint64(s.b.N*benchJobs)
	if got := s.machine.Meta().SucceededTotal; got != runs {
		s.b.Fatalf("%d executions succeeded, want %d", got, runs)
	}
	s.b.ReportMetric(float64(total.Microseconds())/float64(runs), "cpu-µs/job")
	s.b.ReportMetric(float64(worst.Microseconds())/benchJobs, "worst-cpu-µs/job")
	s.b.ReportMetric(float64(after.Gets-before.Gets)/float64(runs), "reads/job")
	s.b.ReportMetric(float64(after.KeyWrites-before.KeyWrites)/float64(runs), "writes/job")
}

// cpu returns the CPU time that the process has used.
func (s *benchShard) cpu() time.Duration {
	var usage syscall.Rusage
	s.must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
