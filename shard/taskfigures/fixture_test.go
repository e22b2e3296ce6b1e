package taskfigures

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	succeeded = storagev1.Outcome_OUTCOME_SUCCEEDED
	failed    = storagev1.Outcome_OUTCOME_FAILED
	fatal     = storagev1.Outcome_OUTCOME_FAILED_FINAL
)

// testShard is a real state machine with a virtual clock. As a shard.Source, every odd shard has its rows, and every even one is
// unavailable.
type testShard struct {
	*shard.LiveMap
	t       testing.TB
	engine  store.Engine
	machine *fsm.Machine
	index   uint64
	nowMS   int64
	jobs    int
}

func newShard(t testing.TB) *testShard { return newShardOn(t, store.OpenMemory(), bound.BaseLevel) }

func newShardOn(t testing.TB, engine store.Engine, level uint32) *testShard {
	s := &testShard{LiveMap: shard.NewLiveMap(shard.EvenMap(1, 1)), t: t, engine: engine, nowMS: 1_800_000_000_000}
	s.machine = fsm.Open(1, s.rows())
	s.must(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
	s.must(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: level}})
	return s
}

func (s *testShard) rows() rows.Reader { return store.NewReader(s.engine, 1) }

func (s *testShard) View(_ context.Context, id uint32, _ bool, fn func(rows.Reader) error) error {
	if id%2 == 0 {
		return &shard.Unavailable{Reason: "no leader"}
	}
	return fn(s.rows())
}

func (s *testShard) apply(c *storagev1.Command) result.Result {
	s.t.Helper()
	s.index++
	state, writes := store.NewShard(s.engine, 1, store.NewCache(1<<20)), s.engine.NewBatch()
	results, _ := s.machine.Apply(state, s.index, &storagev1.Entry{Term: 1, StampMs: s.nowMS, Commands: []*storagev1.Command{c}})
	if err := state.Flush(writes); err != nil {
		s.t.Fatal(err)
	}
	if _, err := s.engine.Commit(writes, false); err != nil {
		s.t.Fatal(err)
	}
	return results[0]
}

func (s *testShard) must(c *storagev1.Command) result.Result {
	s.t.Helper()
	res := s.apply(c)
	for _, item := range append(res.Items, result.Item{Refusal: res.Refusal}) {
		if item.Refusal != nil {
			s.t.Fatalf("refused: %+v", item.Refusal)
		}
	}
	return res
}

func (s *testShard) wait(d time.Duration) { s.nowMS += d.Milliseconds() }

// job returns a job of tenant "t" in queue "q" that is due now. Its retries are a year apart.
func (s *testShard) job(handler string) *storagev1.CreateJob {
	s.jobs++
	return &storagev1.CreateJob{
		Tenant: "t", JobId: fmt.Sprint("job-", s.jobs), Hash: make([]byte, 16), Schedule: &storagev1.Schedule{AtMs: s.nowMS},
		Template: &storagev1.Template{
			Queue: "q", LeaseMs: hourMS, Headers: []*storagev1.KeyValue{{Key: "handler", Value: handler}},
			Retry: &storagev1.RetryPolicy{MaxAttempts: 3, FirstDelayMs: 365 * dayMS, FactorThousandths: 1000, MaxDelayMs: 365 * dayMS},
		},
	}
}

func (s *testShard) repeat(n int, handler string) (jobs []*storagev1.CreateJob) {
	for range n {
		jobs = append(jobs, s.job(handler))
	}
	return jobs
}

func (s *testShard) create(jobs ...*storagev1.CreateJob) {
	s.t.Helper()
	s.must(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: jobs}})
}

// start leases everything that is due in the queues "q" and "r".
func (s *testShard) start() []*storagev1.Execution {
	s.t.Helper()
	demand := &storagev1.Demand{ClaimId: fmt.Sprint("claim-", s.index), Worker: "w", Queues: []string{"q", "r"}, Max: bound.MaxBatch}
	return s.must(&storagev1.Command{Advance: &storagev1.Advance{Demand: []*storagev1.Demand{demand}}}).Leases
}

func (s *testShard) finish(outcome storagev1.Outcome, leases ...*storagev1.Execution) {
	s.t.Helper()
	c := &storagev1.Completions{}
	for _, e := range leases {
		c.Items = append(c.Items, &storagev1.Completion{
			ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: outcome, Worker: "w", UntilMs: s.nowMS + 365*dayMS,
		})
	}
	s.must(&storagev1.Command{Completions: c})
}

// run creates jobs, and ends their first attempts after d.
func (s *testShard) run(d time.Duration, outcome storagev1.Outcome, jobs ...*storagev1.CreateJob) {
	s.t.Helper()
	s.create(jobs...)
	leases := s.start()
	s.wait(d)
	s.finish(outcome, leases...)
}

// storeNext stores the next part of a batch, and returns its command.
func (s *testShard) storeNext(b *Batch) *storagev1.Command {
	s.t.Helper()
	put, _ := b.Next(s.rows())
	command := &storagev1.Command{PutFigures: put}
	s.must(command)
	return command
}

// count does what the leader does periodically.
func (s *testShard) count() {
	s.t.Helper()
	for b := ReadBatch(s.rows()); b != nil; b = ReadBatch(s.rows()) {
		for !b.IsDone() {
			s.storeNext(b)
		}
	}
}

func (s *testShard) query(window time.Duration) *Query {
	all := func(_, _ string) bool { return true }
	return &Query{Tenant: "t", Window: window, NowMS: s.nowMS, MayRead: all, MayReadNames: all}
}

func (s *testShard) list(q *Query) *carillonv1.ListTaskFiguresResponse {
	s.t.Helper()
	res, err := List(context.Background(), s, q, 10_000)
	if err != nil {
		s.t.Fatal(err)
	}
	return res
}

func (s *testShard) get(q *Query, name string) *carillonv1.GetTaskFiguresResponse {
	s.t.Helper()
	res, err := Get(context.Background(), s, q, name)
	if err != nil {
		s.t.Fatal(err)
	}
	return res
}

// runs returns the number of runs of each task, by "tenant/queue/name".
func (s *testShard) runs(q *Query) map[string]uint64 {
	s.t.Helper()
	runs := map[string]uint64{}
	for _, task := range s.list(q).Tasks {
		runs[task.Tenant+"/"+task.Queue+"/"+task.Name] += task.Figures.Runs
	}
	return runs
}

// beforeAndAfterCounting checks the figures while they are only in the event log, and again once they are stored.
func (s *testShard) beforeAndAfterCounting(check func()) {
	check()
	s.count()
	check()
}
