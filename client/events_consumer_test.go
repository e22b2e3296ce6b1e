package client_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"path"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// eventServer is a real server whose consumers call it through a connection that the test can observe and break.
type eventServer struct {
	*clienttest.Server
	t       *testing.T
	http    *http.Client
	timeout time.Duration
	down    atomic.Bool
	refused atomic.Int64
	commits atomic.Int64
}

func startEventServer(t *testing.T) *eventServer {
	t.Parallel()
	s := &eventServer{Server: clienttest.Start(t), t: t, http: &http.Client{Transport: &http.Transport{}}, timeout: time.Minute}
	t.Cleanup(s.http.CloseIdleConnections)
	return s
}

func (s *eventServer) Do(req *http.Request) (*http.Response, error) {
	if s.down.Load() {
		s.refused.Add(1)
		return nil, errors.New("the network is down")
	}
	if path.Base(req.URL.Path) == "CommitEventConsumer" {
		s.commits.Add(1)
	}
	return s.http.Do(req)
}

// create makes jobs that emit one event each.
func (s *eventServer) create(queue string, ids ...string) {
	s.t.Helper()
	for _, id := range ids {
		if _, err := s.Client().Create(s.t.Context(), client.Job{ID: id, Queue: queue, Schedule: client.After(1000 * time.Hour)}); err != nil {
			s.t.Fatal(err)
		}
	}
}

func (s *eventServer) stored() *carillonv1.EventConsumer {
	stored, _ := s.Client().GetEventConsumer(s.t.Context(), &carillonv1.GetEventConsumerRequest{Name: "c"})
	return stored
}

// isCaughtUp reports whether no event at all follows the stored checkpoint.
func (s *eventServer) isCaughtUp() bool {
	cursor := s.stored().GetCursor()
	page, err := s.Client().ReadEvents(s.t.Context(), &carillonv1.ReadEventsRequest{Cursor: cursor})
	return cursor != "" && err == nil && len(page.GetEvents()) == 0
}

func (s *eventServer) reset(start *carillonv1.EventStart) {
	s.t.Helper()
	if _, err := s.Client().ResetEventConsumer(s.t.Context(), &carillonv1.ResetEventConsumerRequest{Name: "c", Start: start}); err != nil {
		s.t.Fatal(err)
	}
}

func (s *eventServer) await(what string, done func() bool) {
	s.t.Helper()
	testwait.Within(time.Minute).Until(s.t, what, done)
}

// runningConsumer is the consumer "c", which records the job of every event that is delivered to it.
type runningConsumer struct {
	cancel func()
	ended  chan struct{}
	err    error

	mu   sync.Mutex
	jobs []string
}

// consume starts a consumer at the oldest event. If verdict is not nil, it decides the outcome of each batch.
func (s *eventServer) consume(config client.ConsumerConfig, verdict func([]*client.Event) error) *runningConsumer {
	ctx, cancel := context.WithCancel(s.t.Context())
	r := &runningConsumer{cancel: cancel, ended: make(chan struct{})}
	config.Name, config.Start, config.Logger = "c", &carillonv1.EventStart{Oldest: true}, slog.New(slog.DiscardHandler)
	c := s.NewClient(client.WithTransport(s), client.WithTimeout(s.timeout))
	consumer := client.NewConsumer(c, config, func(_ context.Context, events []*client.Event) error {
		r.mu.Lock()
		defer r.mu.Unlock()
		for _, e := range events {
			r.jobs = append(r.jobs, e.GetJobId())
		}
		if verdict == nil {
			return nil
		}
		return verdict(events)
	})
	go func() {
		defer close(r.ended)
		r.err = consumer.Run(ctx)
	}()
	s.t.Cleanup(func() { <-r.ended })
	return r
}

func (r *runningConsumer) delivered() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.Clone(r.jobs)
}

// saw returns a condition that holds once the job's event was delivered so many times.
func (r *runningConsumer) saw(job string, times int) func() bool {
	return func() bool {
		return len(slices.DeleteFunc(r.delivered(), func(id string) bool { return id != job })) >= times
	}
}

func (r *runningConsumer) wait() error {
	select {
	case <-r.ended:
		return r.err
	case <-time.After(time.Minute):
		return errors.New("the consumer is still running")
	}
}

func (r *runningConsumer) stop(t *testing.T) {
	t.Helper()
	r.cancel()
	if err := r.wait(); err != nil {
		t.Fatal(err)
	}
}

func TestConsumerCommitsOncePerSecondAndOnExit(t *testing.T) {
	s := startEventServer(t)
	for i := range 30 {
		s.create("mail", fmt.Sprint("job-", i))
	}
	began := time.Now()
	first := s.consume(client.ConsumerConfig{BatchSize: 1}, nil)
	s.await("all events arrive", func() bool { return len(first.delivered()) >= 30 })
	first.stop(t)
	if n, most := s.commits.Load(), int64(time.Since(began)/time.Second)+1; n > most {
		t.Errorf("%d commits, want at most %d", n, most)
	}
	s.create("mail", "later")
	second := s.consume(client.ConsumerConfig{}, nil)
	s.await("the new event arrives", second.saw("later", 1))
	if got := second.delivered(); len(got) != 1 {
		t.Errorf("after a clean stop, %q were delivered", got)
	}
}

func TestConsumerCommitsPastEventsThatDoNotMatch(t *testing.T) {
	testtier.Slow(t)
	s := startEventServer(t)
	s.create("other", "a", "b")
	r := s.consume(client.ConsumerConfig{Filter: &carillonv1.EventFilter{Queue: "mail"}}, func([]*client.Event) error {
		t.Error("the handler was called")
		return nil
	})
	s.await("the checkpoint passes them", s.isCaughtUp)
	r.stop(t)
}

func TestConsumerKeepsItsStoredFilterAndRefusesAnother(t *testing.T) {
	s := startEventServer(t)
	s.create("other", "a")
	s.create("mail", "b")
	_, err := s.Client().CreateEventConsumer(t.Context(), &carillonv1.CreateEventConsumerRequest{
		Name: "c", Filter: &carillonv1.EventFilter{Queue: "mail"}, Start: &carillonv1.EventStart{Oldest: true},
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := s.consume(client.ConsumerConfig{Filter: &carillonv1.EventFilter{}}, nil).wait(); !errors.Is(err, client.ErrAlreadyExists) {
		t.Errorf("with another filter: %v", err)
	}
	r := s.consume(client.ConsumerConfig{}, nil)
	s.await("it catches up", s.isCaughtUp)
	if got := r.delivered(); !slices.Equal(got, []string{"b"}) {
		t.Errorf("%q were delivered", got)
	}
}

func TestConsumerRepeatsAFailedBatchUntilAResetSkipsIt(t *testing.T) {
	testtier.Slow(t)
	s := startEventServer(t)
	s.create("mail", "bad")
	r := s.consume(client.ConsumerConfig{}, func(events []*client.Event) error {
		if events[0].GetJobId() == "bad" {
			return errors.New("no")
		}
		return nil
	})
	s.await("the batch is repeated", r.saw("bad", 3))
	if s.isCaughtUp() {
		t.Error("the checkpoint has passed a failed batch")
	}
	s.reset(&carillonv1.EventStart{})
	s.create("mail", "good")
	s.await("the next event arrives", r.saw("good", 1))
}

func TestConsumerWaitsAsLongAsItsHandlerAsks(t *testing.T) {
	s := startEventServer(t)
	s.create("mail", "a")
	var calls []time.Time
	r := s.consume(client.ConsumerConfig{}, func([]*client.Event) error {
		calls = append(calls, time.Now())
		return client.RetryAfter(errors.New("busy"), time.Second)
	})
	s.await("the batch is repeated", r.saw("a", 2))
	r.stop(t)
	if delay := calls[1].Sub(calls[0]); delay < time.Second {
		t.Errorf("it was repeated after %v", delay)
	}
}

func TestIdleConsumerReplaysAfterAResetAndStopsWhenDeleted(t *testing.T) {
	testtier.Slow(t)
	s := startEventServer(t)
	s.create("mail", "a")
	r := s.consume(client.ConsumerConfig{}, nil)
	s.await("it catches up", s.isCaughtUp)
	s.reset(&carillonv1.EventStart{Oldest: true})
	s.await("the event is replayed", r.saw("a", 2))
	if err := s.Client().DeleteEventConsumer(t.Context(), &carillonv1.DeleteEventConsumerRequest{Name: "c"}); err != nil {
		t.Fatal(err)
	}
	if err := r.wait(); !errors.Is(err, client.ErrNotFound) {
		t.Errorf("Run returned %v", err)
	}
}

func TestConsumerWaitsThroughOutagesLongerThanItsClientsTimeout(t *testing.T) {
	testtier.Slow(t)
	s := startEventServer(t)
	s.timeout = 100 * time.Millisecond
	s.down.Store(true)
	r := s.consume(client.ConsumerConfig{}, nil)
	for _, job := range []string{"before-start", "while-running"} {
		s.down.Store(true)
		s.create("mail", job)
		refused := s.refused.Load()
		s.await("calls fail", func() bool { return s.refused.Load() > refused+7 })
		s.down.Store(false)
		s.await("the event arrives", r.saw(job, 1))
	}
	s.await("it catches up", s.isCaughtUp)
}

func TestTwoProcessesWithOneNameLoseNothing(t *testing.T) {
	testtier.Slow(t)
	s := startEventServer(t)
	a, b := s.consume(client.ConsumerConfig{}, nil), s.consume(client.ConsumerConfig{}, nil)
	for i := range 3 {
		job := fmt.Sprint("job-", i)
		s.create("mail", job)
		s.await("the checkpoint passes the event", s.isCaughtUp)
		if !a.saw(job, 1)() && !b.saw(job, 1)() {
			t.Errorf("neither has received %s", job)
		}
	}
	a.stop(t)
	s.create("mail", "last")
	s.await("the other continues", b.saw("last", 1))
	b.stop(t)
}

func TestNonRetryableErrorStopsAConsumerBeforeItsBatch(t *testing.T) {
	s := startEventServer(t)
	s.create("mail", "a")
	broken := errors.New("broken")
	err := s.consume(client.ConsumerConfig{}, func([]*client.Event) error { return client.NonRetryable(broken) }).wait()
	if !errors.Is(err, broken) || s.isCaughtUp() {
		t.Errorf("Run returned %v; the checkpoint has passed the batch: %t", err, s.isCaughtUp())
	}
}

func TestConsumerStopsWhenRetentionPassesItsCheckpoint(t *testing.T) {
	s := startEventServer(t)
	if _, err := s.Client().CreateEventConsumer(t.Context(), &carillonv1.CreateEventConsumerRequest{Name: "c"}); err != nil {
		t.Fatal(err)
	}
	s.create("mail", "a")
	s.await("the checkpoint expires", func() bool {
		s.Advance(30 * 24 * time.Hour)
		return s.stored().GetExpired()
	})
	if err := s.consume(client.ConsumerConfig{}, nil).wait(); !errors.Is(err, client.ErrCursorExpired) {
		t.Errorf("Run returned %v", err)
	}
}

func TestConsumerRefusesABadConfiguration(t *testing.T) {
	s := startEventServer(t)
	accept := func(context.Context, []*client.Event) error { return nil }
	for name, consumer := range map[string]*client.Consumer{
		"no name":       client.NewConsumer(s.Client(), client.ConsumerConfig{}, accept),
		"invalid name":  client.NewConsumer(s.Client(), client.ConsumerConfig{Name: "a b"}, accept),
		"no handler":    client.NewConsumer(s.Client(), client.ConsumerConfig{Name: "c"}, nil),
		"large batch":   client.NewConsumer(s.Client(), client.ConsumerConfig{Name: "c", BatchSize: 1001}, accept),
		"negative size": client.NewConsumer(s.Client(), client.ConsumerConfig{Name: "c", BatchSize: -1}, accept),
	} {
		if err := consumer.Run(t.Context()); !errors.Is(err, client.ErrInvalid) {
			t.Errorf("%s: %v", name, err)
		}
	}
	s.create("mail", "a")
	s.await("the largest batch size works", s.consume(client.ConsumerConfig{BatchSize: 1000}, nil).saw("a", 1))
}
