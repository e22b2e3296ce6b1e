package integration

import (
	"context"
	"crypto/rand"
	"fmt"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// auditedBatch is the number of jobs in a request. It is large enough for most requests to span shards.
const auditedBatch = 12

// auditedLoad runs a producer, workers and an event consumer, and keeps a ledger of each job. The producer and the workers call every
// node in turn. They do not use the SDK, whose retries would hide failed calls.
type auditedLoad struct {
	t   *testing.T
	api atomic.Pointer[server]
	// stopProducer returns when the producer's last request has been acknowledged.
	stopProducer func()

	mu          sync.Mutex
	jobs        map[string]*auditedJob
	completed   int
	eventIDs    map[string]bool
	failedCalls []failedCall
}

type failedCall struct {
	name string
	took time.Duration
	err  error
}

// auditedJob is the ledger's entry for one job.
type auditedJob struct {
	due        time.Time
	deliveries int
	// events has the types of the events that the consumer has received, each followed by a space.
	events string
}

func (f *fleet) startAuditedLoad() *auditedLoad { return f.startPacedLoad(20 * time.Millisecond) }

// startPacedLoad starts a load whose producer pauses after each batch.
func (f *fleet) startPacedLoad(pause time.Duration) *auditedLoad {
	l := &auditedLoad{t: f.t, jobs: map[string]*auditedJob{}, eventIDs: map[string]bool{}}
	l.api.Store(f.anywhere())
	config := client.ConsumerConfig{Name: "ledger", Filter: &carillonv1.EventFilter{Tenant: "default"}, Start: &carillonv1.EventStart{Oldest: true}}
	consumer := client.NewConsumer(f.failoverClient(), config, l.recordEvents)
	l.repeat(func(ctx context.Context) {
		if err := consumer.Run(ctx); ctx.Err() == nil {
			l.t.Errorf("the consumer stopped: %v", err)
		}
	})
	for range 3 {
		l.repeat(func(context.Context) { l.complete(l.claim("load", time.Minute)) })
	}
	l.stopProducer = l.repeat(func(ctx context.Context) {
		l.create("load")
		pauseCtx(ctx, pause)
	})
	l.awaitMore()
	return l
}

// repeat calls step in the background until stop is called, or the test fails or ends.
func (l *auditedLoad) repeat(step func(context.Context)) (stop func()) {
	ctx, cancel := context.WithCancel(l.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil && !l.t.Failed() {
			step(ctx)
		}
	})
	stop = func() { cancel(); running.Wait() }
	l.t.Cleanup(stop)
	return stop
}

// send repeats a request until it succeeds, and records each failure. An error that a client would not retry fails the test.
func (l *auditedLoad) send(name string, request func(context.Context, *server) error) {
	ctx, cancel := context.WithTimeout(l.t.Context(), hangTimeout)
	defer cancel()
	_, err := insist(ctx, func(ctx context.Context) (any, error) {
		began := time.Now()
		err := request(ctx, l.api.Load())
		if err != nil {
			l.locked(func() { l.failedCalls = append(l.failedCalls, failedCall{name, time.Since(began), err}) })
		}
		return nil, err
	})
	if err != nil && l.t.Context().Err() == nil {
		l.t.Errorf("%s: %v", name, err)
	}
}

func (l *auditedLoad) locked(do func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	do()
}

// batchError returns the error of a batch call, or else that of its first failed item.
func batchError[R interface{ GetError() *carillonv1.ItemError }](results []R, err error) error {
	for _, r := range results {
		if failed := r.GetError(); failed != nil {
			code := connect.CodeInternal
			_ = code.UnmarshalText([]byte(failed.Code)) // an unknown code stays internal
			return connect.NewError(code, failed.Message).WithRemote()
		}
	}
	return err
}

// create submits a batch of jobs that fall due one after the other.
func (l *auditedLoad) create(queue string) {
	req := &carillonv1.BatchCreateJobsRequest{}
	l.locked(func() {
		for i := range auditedBatch {
			id, due := fmt.Sprint("job-", len(l.jobs)), time.Now().Add(time.Duration(i)*20*time.Millisecond).Truncate(time.Millisecond)
			l.jobs[id] = &auditedJob{due: due}
			req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: id, Queue: queue, Schedule: at(due)}})
		}
	})
	l.send("create", func(ctx context.Context, s *server) error {
		res, err := unaryOf(s.jobs().BatchCreateJobs, req)(ctx)
		return batchError(res.GetResults(), err)
	})
}

// claim fails the test if a job arrives early or again. Every lease that arrives is completed in time, so neither is ever right.
func (l *auditedLoad) claim(queue string, lease time.Duration) (leases []*carillonv1.Lease) {
	req := &carillonv1.ClaimRequest{
		Worker: "ledger", ClaimId: rand.Text(), Queues: []string{queue}, MaxExecutions: 10 * auditedBatch, FirstTry: true,
		Lease: durationpb.New(lease), Wait: durationpb.New(time.Second),
	}
	l.send("claim", func(ctx context.Context, s *server) error {
		res, err := unaryOf(s.workers().Claim, req)(ctx)
		leases, req.FirstTry = res.GetLeases(), false
		return err
	})
	l.locked(func() {
		for _, lease := range leases {
			job := l.jobs[lease.JobId]
			if job.deliveries++; job.deliveries > 1 || time.Now().Before(job.due) {
				l.t.Errorf("%s: delivery %d came %v after the due time", lease.JobId, job.deliveries, time.Since(job.due))
			}
		}
	})
	return leases
}

func (l *auditedLoad) complete(leases []*carillonv1.Lease) {
	if len(leases) == 0 {
		return
	}
	req := &carillonv1.CompleteRequest{Worker: "ledger"}
	for _, lease := range leases {
		req.Items = append(req.Items, &carillonv1.CompleteItem{
			ExecutionId: lease.ExecutionId, LeaseToken: lease.LeaseToken, Outcome: &carillonv1.CompleteItem_Succeeded{Succeeded: &carillonv1.Succeeded{}},
		})
	}
	l.send("complete", func(ctx context.Context, s *server) error {
		res, err := unaryOf(s.workers().Complete, req)(ctx)
		return batchError(res.GetResults(), err)
	})
	l.locked(func() { l.completed += len(leases) })
}

// holdLeases starts a batch of jobs that run until the caller completes them.
func (l *auditedLoad) holdLeases() (leases []*carillonv1.Lease) {
	l.create("held")
	await(l.t, "the held jobs are leased", func() bool {
		leases = append(leases, l.claim("held", time.Hour)...)
		return len(leases) >= auditedBatch
	})
	return leases
}

func (l *auditedLoad) recordEvents(_ context.Context, events []*client.Event) error {
	l.locked(func() {
		for _, e := range events {
			if !l.eventIDs[e.Id] { // delivery is at least once
				l.eventIDs[e.Id] = true
				l.jobs[e.JobId].events += lastWord(e.Type) + " "
			}
		}
	})
	return nil
}

// await waits for a condition on the ledger, and ends the test if the load has failed it.
func (l *auditedLoad) await(what string, done func() bool) {
	l.t.Helper()
	await(l.t, what, func() (ok bool) {
		if l.t.Failed() {
			l.t.FailNow()
		}
		l.locked(func() { ok = done() })
		return ok
	})
}

// awaitMore waits until some more batches of jobs have been completed.
func (l *auditedLoad) awaitMore() {
	l.t.Helper()
	var goal int
	l.locked(func() { goal = l.completed + 5*auditedBatch })
	l.await("more jobs are completed", func() bool { return l.completed >= goal })
}

func (l *auditedLoad) failures() (calls []failedCall) {
	l.locked(func() { calls = slices.Clone(l.failedCalls) })
	return calls
}

// oneShotEvents matches the events of a one-shot job that succeeds. A lease is lost or released if its claim's response never arrives.
var oneShotEvents = regexp.MustCompile(`^created (ready )?(leased (lost|released) (retrying )?(ready )?)*leased succeeded $`)

// finish stops the producer. It requires that every job completes, and that the consumer receives each job's events in order, as does
// a reader that starts from the oldest event only now.
func (l *auditedLoad) finish() {
	l.stopProducer()
	l.await("every job is completed", func() bool { return l.completed >= len(l.jobs) })
	logged, replayed := l.api.Load().allEvents(&carillonv1.EventFilter{Tenant: "default"}), map[string]string{}
	for _, e := range logged {
		replayed[e.JobId] += lastWord(e.Type) + " "
	}
	l.await("the consumer has every event", func() bool { return len(l.eventIDs) >= len(logged) })
	l.locked(func() {
		for id, job := range l.jobs {
			if !oneShotEvents.MatchString(job.events) || job.events != replayed[id] {
				l.t.Fatalf("%s: the consumer received %q, and a later reader %q", id, job.events, replayed[id])
			}
		}
		for _, e := range logged {
			if !l.eventIDs[e.Id] {
				l.t.Fatalf("the consumer received this event under another id: %v", e)
			}
		}
		l.t.Logf("%d jobs, %d events, %d failed calls", len(l.jobs), len(logged), len(l.failedCalls))
	})
}
