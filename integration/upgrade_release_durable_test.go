//go:build upgrade

package integration

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	durableQueue = "durable"
	// ordersPerStage is the number of orders that resume together. There are several so that they land on leaders of both versions.
	ordersPerStage = 8
	// sleepers is the number of jobs that sleep. They wake sleepInterval apart, so that their timers fire at several stages.
	sleepers      = 12
	sleepInterval = 3 * time.Second
)

// suspendedJobs are executions that the release suspends, and that resume during and after the upgrade.
// An order waits for its child, which waits for a signal. The order also has a signal that it has not received yet.
type suspendedJobs struct {
	*fleet
	client *client.Client
	stop   context.CancelFunc
	worker errgroup.Group
	// waiting has the job ids of the orders that have not been resumed, and reviews has the job id of each order's child.
	waiting []string
	reviews map[string]string
	// recorded has the keys of the steps whose results the server has acknowledged.
	recorded sync.Map
}

func sleeperID(i int) string { return fmt.Sprint("sleeper-", i) }

// suspendJobs returns once the sleepers, and the orders for a number of calls of resumeOrders, have been suspended.
func (f *fleet) suspendJobs(stages int) *suspendedJobs {
	ctx, stop := context.WithCancel(f.t.Context())
	j := &suspendedJobs{fleet: f, client: f.failoverClient(), stop: stop, reviews: map[string]string{}}
	config := client.WorkerConfig{Queues: []string{durableQueue}, Wait: 2 * time.Second, Logger: slog.New(slog.DiscardHandler)}
	j.worker.Go(func() error { return client.NewWorker(j.client, config, j.handle).Run(ctx) })
	f.t.Cleanup(func() { _ = j.worker.Wait() }) // finish reports the error.

	for i := range stages * ordersPerStage {
		id := fmt.Sprint("order-", i)
		j.create(id, "order")
		j.signal(id, "paid")
		j.waiting = append(j.waiting, id)
	}
	for _, id := range j.waiting {
		j.reviews[id] = j.childOf(j.awaitSuspended(id))
		j.awaitSuspended(j.reviews[id])
	}
	for i := range sleepers {
		j.create(sleeperID(i), (time.Duration(i+1) * sleepInterval).String())
	}
	for i := range sleepers {
		j.awaitSuspended(sleeperID(i))
	}
	return j
}

// durableJob returns a job whose payload is "order", "review" or the duration of a sleep.
// Its lease is short, because a node that stops may lose the response to a claim.
func durableJob(id, payload string) client.Job {
	retry := &client.RetryPolicy{MaxAttempts: 20, MaxLost: 20}
	return client.Job{ID: id, Queue: durableQueue, Payload: []byte(payload), Lease: 5 * time.Second, Retry: retry}
}

func (j *suspendedJobs) create(id, payload string) {
	if _, err := j.client.Create(j.t.Context(), durableJob(id, payload)); err != nil {
		j.t.Fatalf("create %s: %v", id, err)
	}
}

// signal sends a signal whose payload is its name.
func (j *suspendedJobs) signal(id, name string) {
	req := &carillonv1.SignalJobRequest{Id: id, Name: name, Payload: fmt.Appendf(nil, "%q", name)}
	if _, err := j.client.SignalJob(j.t.Context(), req); err != nil {
		j.t.Fatalf("signal %s: %v", id, err)
	}
}

// awaitExecution waits until the only execution of a job satisfies ok. It works while a node is down.
func (j *suspendedJobs) awaitExecution(id, what string, ok func(*carillonv1.Execution) bool) (found *carillonv1.Execution) {
	j.t.Helper()
	await(j.t, id+" "+what, func() bool {
		for e, err := range j.client.ListExecutions(j.t.Context(), &carillonv1.ListExecutionsRequest{JobId: id}) {
			if err == nil {
				found, _ = j.client.GetExecution(j.t.Context(), &carillonv1.GetExecutionRequest{Id: e.GetId()}) // repeated after an error
			}
		}
		return found != nil && ok(found)
	})
	return found
}

// awaitSuspended also accepts a sleeper that has already woken.
func (j *suspendedJobs) awaitSuspended(id string) *carillonv1.Execution {
	j.t.Helper()
	return j.awaitExecution(id, "is suspended", func(e *carillonv1.Execution) bool {
		return e.GetSuspension() != nil || e.GetState() == succeededState
	})
}

func (j *suspendedJobs) expectResult(id, want string) {
	j.t.Helper()
	e := j.awaitExecution(id, "has succeeded", func(e *carillonv1.Execution) bool { return e.GetState() == succeededState })
	if got := string(e.GetResult()); got != want {
		j.t.Errorf("%s has the result %q, want %q", id, got, want)
	}
}

func (j *suspendedJobs) childOf(parent *carillonv1.Execution) string {
	for entry, err := range j.client.GetJournal(j.t.Context(), &carillonv1.GetJournalRequest{Id: parent.GetId()}) {
		if err != nil {
			j.t.Fatal(err)
		}
		if entry.GetChildJobId() != "" {
			return entry.GetChildJobId()
		}
	}
	j.t.Fatalf("%s has no child", parent.GetId())
	return ""
}

// resumeOrders approves the next orders, and waits until they have succeeded with the results in their journals.
func (j *suspendedJobs) resumeOrders() {
	j.t.Helper()
	orders := j.waiting[:ordersPerStage]
	j.waiting = j.waiting[ordersPerStage:]
	for _, id := range orders {
		j.signal(j.reviews[id], "approved")
	}
	for _, id := range orders {
		j.expectResult(id, fmt.Sprintf("charge of %s, approved, paid", id))
	}
}

// finish waits for the sleepers, stops the worker, and checks that every job has succeeded once. All nodes must be running.
func (j *suspendedJobs) finish() {
	j.t.Helper()
	for i := range sleepers {
		j.expectResult(sleeperID(i), "charge of "+sleeperID(i))
		j.once(sleeperID(i))
	}
	j.stop()
	if err := j.worker.Wait(); err != nil {
		j.t.Error(err)
	}
	for order, review := range j.reviews {
		j.once(order)
		j.once(review)
	}
}

func (j *suspendedJobs) handle(ctx context.Context, e *client.Execution) ([]byte, error) {
	result, err := j.step(ctx, e, "charge")
	if err != nil {
		return nil, err
	}
	switch payload := string(e.Payload); payload {
	case "order":
		result, err = awaitReviewAndPayment(ctx, result)
	case "review":
		result, _, err = durable.Wait[string](ctx, "approved", 0)
		result = fmt.Sprintf("%q", result)
	default:
		duration, _ := time.ParseDuration(payload) // suspendJobs has formatted it
		err = durable.Sleep(ctx, "settle", duration)
	}
	if err == nil {
		_, err = j.step(ctx, e, "ship")
	}
	return []byte(result), err
}

func awaitReviewAndPayment(ctx context.Context, charge string) (string, error) {
	child, err := durable.StartJob[string](ctx, "review", durableJob("", "review"))
	if err != nil {
		return "", err
	}
	review, err := child.Result(ctx)
	if err != nil {
		return "", err
	}
	payment, _, err := durable.Wait[string](ctx, "paid", 0)
	return charge + ", " + review + ", " + payment, err
}

// step runs a durable step, and fails the test if the step has been recorded before.
func (j *suspendedJobs) step(ctx context.Context, e *client.Execution, name string) (string, error) {
	key := name + " of " + e.JobID
	result, err := durable.Run(ctx, name, func(context.Context) (string, error) {
		if _, isRecorded := j.recorded.Load(key); isRecorded {
			j.t.Errorf("the step %s ran again after it was recorded", key)
		}
		return key, nil
	})
	if err == nil {
		j.recorded.Store(key, true)
	}
	return result, err
}
