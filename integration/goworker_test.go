package integration

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The cases of workers through the library's own: the same faults, met by a handler.

// cable is a worker's way to its server, which tests cut, and on which they lose answers.
type cable struct {
	http *http.Client

	mu sync.Mutex
	// cut, if not nil, is closed when the cable is whole again.
	cut chan struct{}
	// lose decides which answers are lost.
	lose func(path string) bool
}

func newCable() *cable {
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	return &cable{http: &http.Client{Transport: transport}}
}

func (n *cable) freeze() (thaw func()) {
	n.mu.Lock()
	defer n.mu.Unlock()
	cut := make(chan struct{})
	n.cut = cut
	return func() {
		n.mu.Lock()
		n.cut = nil
		n.mu.Unlock()
		close(cut)
	}
}

func (n *cable) Do(req *http.Request) (*http.Response, error) {
	n.mu.Lock()
	cut, lose := n.cut, n.lose
	n.mu.Unlock()
	if cut != nil {
		select {
		case <-cut:
		case <-req.Context().Done():
			return nil, req.Context().Err()
		}
	}
	res, err := n.http.Do(req)
	if err == nil && lose != nil && lose(req.URL.Path) {
		_ = res.Body.Close()
		return nil, errors.New("the connection broke")
	}
	return res, err
}

// goClient is a client of the nodes at addrs until the test ends.
func goClient(t *testing.T, addrs ...string) *client.Client {
	t.Helper()
	c, err := client.New(strings.Join(addrs, ","))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	return c
}

// goWorker runs a worker of queue at addr until the test ends or stop is called, which waits for its end.
func goWorker(t *testing.T, addr string, config client.WorkerConfig, handler client.Handler, opts ...client.Option) (stop func()) {
	t.Helper()
	c, err := client.New(addr, opts...)
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan error, 1)
	go func() { ended <- client.NewWorker(c, config, handler).Run(ctx) }()
	stop = sync.OnceFunc(func() {
		cancel()
		if err := <-ended; err != nil {
			t.Errorf("the worker ended with %v", err)
		}
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	t.Cleanup(stop)
	return stop
}

// awaitStates waits until the executions' states are so many of each, and returns the executions.
func (s *server) awaitStates(want map[carillonv1.ExecutionState]int) (all []*carillonv1.Execution) {
	s.t.Helper()
	await(s.t, fmt.Sprintf("states are %v", want), func() bool {
		all = s.list(&carillonv1.ListExecutionsRequest{})
		got := map[carillonv1.ExecutionState]int{}
		for _, e := range all {
			got[e.GetState()]++
		}
		return maps.Equal(got, want)
	})
	return all
}

// W4: the long poll waits at a node that does not lead the execution's shard, the cancel comes through a third one. It is
// there at once, long before a heartbeat of that lease; what the handler returns then is recorded, and changes nothing.
func TestW4GoWorkerIsToldOfACancelAtOnce(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "1")
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	others := f.others(f.leader(0))
	toldOfACancel(t, others[0], others[1])
}

func TestW4GoWorkerIsToldOfACancelAtOnceByALoneServer(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	toldOfACancel(t, s, s)
}

// toldOfACancel has a worker at one server wait for work while what it runs is cancelled through another.
func toldOfACancel(t *testing.T, at, through *server) {
	t.Helper()
	running, causes := make(chan struct{}), make(chan error, 1)
	stop := goWorker(t, at.addr, client.WorkerConfig{Queues: []string{"w4"}, Name: "told"},
		func(ctx context.Context, _ *client.Execution) ([]byte, error) {
			close(running)
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return []byte("too late"), nil
		})
	through.create(&carillonv1.JobSpec{Id: "w4", Queue: "w4", Schedule: in(0), Lease: durationpb.New(time.Hour)})
	<-running
	e := through.onlyExecution("w4")
	await(t, "a long poll is open", func() bool { return at.metric("carillon_polls_waiting") == 1 })
	began := time.Now()
	call(t, through.executions().CancelExecution, &carillonv1.CancelExecutionRequest{Id: e.GetId()})
	select {
	case cause := <-causes:
		if !errors.Is(cause, client.ErrCancelled) {
			t.Errorf("the handler's context ended with %v", cause)
		}
		t.Logf("told after %v", time.Since(began))
	case <-time.After(hangTimeout):
		t.Error("not told; its heartbeat comes after 20 minutes")
	}
	stop()
	e = through.execution(e.GetId())
	if e.GetState() != cancelledState || len(e.GetResult()) != 0 || e.GetAttempts()[0].GetOutcome() != carillonv1.Outcome_OUTCOME_LATE {
		t.Errorf("it ended as %v", e)
	}
}

// W2: the worker is frozen beyond its lease, another has the execution, it thaws: its handler is told, its success is late.
func TestW2GoWorkerThatThawsIsToldToStop(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	n := newCable()
	causes := make(chan error, 1)
	var thaw func()
	frozen := make(chan struct{})
	stop := goWorker(t, s.addr, client.WorkerConfig{Queues: []string{"default"}, Name: "frozen", Concurrency: 1},
		func(ctx context.Context, _ *client.Execution) ([]byte, error) {
			thaw = n.freeze()
			close(frozen)
			<-ctx.Done()
			causes <- context.Cause(ctx)
			return []byte("theirs"), nil
		}, client.WithTransport(n))
	s.create(&carillonv1.JobSpec{Id: "w2", Schedule: at(s.now()), Lease: durationpb.New(time.Second)})
	<-frozen
	s.expireLease("w2")
	second := s.claimOne("second", "default")
	s.complete(succeeded(second, "second", "mine"), succeededState)
	thaw()
	select {
	case cause := <-causes:
		if !errors.Is(cause, client.ErrLeaseLost) {
			t.Errorf("the handler's context ended with %v", cause)
		}
	case <-time.After(hangTimeout):
		t.Error("not told")
	}
	stop()
	if e := s.onlyExecution("w2"); e.GetState() != succeededState || string(s.execution(e.GetId()).GetResult()) != "mine" {
		t.Errorf("it ended as %v", e)
	}
	if late := s.history("", "w2").GetLateAttempts(); len(late) != 1 || late[0].GetWorker() != "frozen" {
		t.Errorf("late attempts are %v; want one, by frozen", late)
	}
}

// W11 and W3 together: the responses to the first claims are lost. Each execution is delivered once, and finishes while the worker stops.
func TestW11GoWorkerGetsTheSameLeasesAgain(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	n := newCable()
	var lost atomic.Int32
	n.lose = func(path string) bool { return path == "/carillon.v1.WorkerService/Claim" && lost.Add(1) <= 2 }
	s.createMany(8, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: string(rune('a' + i)), Schedule: in(0), Retry: &carillonv1.RetryPolicy{MaxAttempts: 2}}
	})
	began, release := make(chan struct{}, 8), make(chan struct{})
	stop := goWorker(t, s.addr, client.WorkerConfig{Queues: []string{"default"}, Concurrency: 2},
		func(context.Context, *client.Execution) ([]byte, error) {
			began <- struct{}{}
			<-release
			return nil, nil
		}, client.WithTransport(n))
	<-began
	<-began
	stopped := make(chan struct{})
	go func() { stop(); close(stopped) }()
	s.awaitStates(map[carillonv1.ExecutionState]int{leasedState: 2, readyState: 6}) // those that run go on
	close(release)
	<-stopped
	states := s.awaitStates(map[carillonv1.ExecutionState]int{succeededState: 2, readyState: 6})
	for _, e := range states {
		for _, a := range e.GetAttempts() {
			if a.GetOutcome() != carillonv1.Outcome_OUTCOME_RELEASED && a.GetOutcome() != carillonv1.Outcome_OUTCOME_SUCCEEDED {
				t.Errorf("%s has attempts %v", e.GetId(), e.GetAttempts())
			}
		}
	}
}

// W13: the server is away for longer than the lease, the handler goes on, and its completion is accepted.
func TestW13GoWorkerGoesOnWhileTheServerIsAway(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	running, release := make(chan struct{}), make(chan struct{})
	stop := goWorker(t, s.addr, client.WorkerConfig{Queues: []string{"default"}, Name: "patient"},
		func(ctx context.Context, e *client.Execution) ([]byte, error) {
			if e.Attempt == 1 {
				close(running)
			}
			<-release
			return []byte("done"), ctx.Err()
		})
	s.create(&carillonv1.JobSpec{Id: "w13", Schedule: at(s.now()), Lease: durationpb.New(time.Second)})
	<-running
	s.kill()
	time.Sleep(testtier.Size(3*time.Second, 10*time.Minute)) // three leases at least
	close(release)
	s.startAt(march.Add(time.Hour))
	s.awaitStates(map[carillonv1.ExecutionState]int{succeededState: 1})
	stop()
	if e := s.onlyExecution("w13"); e.GetAttemptsTotal() != 1 {
		t.Errorf("%d attempts; want 1", e.GetAttemptsTotal())
	}
}

// W1: a worker's process is killed soon after its handler has saved a checkpoint, and long before a heartbeat of its lease is
// due. The next attempt begins there.
func TestW1CheckpointSurvivesTheKillOfItsWorker(t *testing.T) {
	parallel(t)
	s := startVirtual(t, march)
	worker := s.stuckWorker("w1")
	s.create(&carillonv1.JobSpec{
		Id: "w1", Queue: "w1", Schedule: in(0), Lease: durationpb.New(time.Hour), Headers: map[string]string{"do": "stick"},
	})
	s.advance(march.Add(time.Minute))
	id := s.onlyExecution("w1").GetId()
	await(t, "the server has the checkpoint", func() bool { return string(s.execution(id).GetProgress()) == checkpoint })
	worker.signal(syscall.SIGKILL)
	worker.ends()
	s.advance(march.Add(2 * time.Hour))
	second := s.claimOne("second", "w1")
	if second.GetAttempt() != 2 || string(second.GetProgress()) != checkpoint {
		t.Errorf("attempt %d begins at %q", second.GetAttempt(), second.GetProgress())
	}
}

// W5: the answers to creates are lost, and the client repeats them: one job, and the first receipt. W7: what is beyond a limit, or no
// text, is refused with the field named.
func TestW5GoClientRepeatsACreate(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	n := newCable()
	var lost atomic.Int32
	n.lose = func(path string) bool { return strings.HasSuffix(path, "CreateJob") && lost.Add(1) <= 2 }
	c, err := client.New(s.addr, client.WithTransport(n), client.WithoutMerging())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	job := client.Job{IdempotencyKey: "w5", Schedule: client.After(time.Hour), Payload: []byte("one")}
	first, err := c.Create(t.Context(), job)
	if err != nil || lost.Load() != 3 {
		t.Fatalf("created with %d calls: %v", lost.Load(), err)
	}
	if again, err := c.Create(t.Context(), job); err != nil || again != first {
		t.Errorf("again it is %v, %v; first was %v", again, err, first)
	}
	if jobs := s.backlog().GetJobs(); jobs != 1 {
		t.Errorf("there are %d jobs", jobs)
	}
	job.Payload = []byte("another")
	var failed *client.Error
	if _, err := c.Create(t.Context(), job); !errors.Is(err, client.ErrAlreadyExists) || !errors.As(err, &failed) || !slices.Equal(failed.Fields, []string{"payload"}) {
		t.Errorf("another body under the same key: %v", err)
	}
	for field, job := range map[string]client.Job{
		"job.payload": {Payload: make([]byte, maxBytes+1)}, "job.id": {ID: "a\x00b"}, "job.queue": {Queue: "a\x00b"},
		"job.headers": {Headers: map[string]string{"a\x00b": "c"}}, "job.labels": {Labels: map[string]string{"a": "b\x00c"}},
	} {
		job.Schedule = client.After(0)
		_, err := c.Create(t.Context(), job)
		if !errors.Is(err, client.ErrInvalid) || !errors.As(err, &failed) || !strings.HasPrefix(failed.Violations[0].Field, field) {
			t.Errorf("%s: %v", field, err)
		}
	}
}
