package bench

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// warmUpTrips is the number of round trips that are checked but not measured. They open the connections.
const warmUpTrips = 10

// runRoundTrip measures one caller who creates a job and waits for it before creating the next, with one Go worker.
func runRoundTrip(ctx context.Context, s *session) ([]Result, error) {
	e := s.endpoints.producer
	transport := e.newClientTransport()
	defer transport.CloseIdleConnections()
	c, err := client.New(strings.Join(e.bases, ","), client.WithTransport(e.newCaller(transport)))
	if err != nil {
		return nil, fmt.Errorf("connect client: %w", err)
	}
	defer c.Close()

	total := warmUpTrips + s.n
	t := &roundTrips{client: c, timeout: s.waits.stall, dueMS: make([]atomic.Int64, total)}
	t.ledger = newLedger(s.plan(total, func(i int) int64 { return t.dueMS[i].Load() }), total)
	worker := newGoWorkers(s.endpoints.worker, t.ledger, s.log)
	worker.count = 1

	s.log.Info("creating jobs and waiting for each", "n", s.n)
	var p phase
	var tookUS []int32
	_, err = s.drive(ctx, t.ledger, worker.run, time.Now(), func(ctx context.Context) error {
		_, err := t.run(ctx, 0, warmUpTrips)
		if err != nil {
			return err
		}
		p, err = s.measure(ctx, func() (err error) {
			tookUS, err = t.run(ctx, warmUpTrips, total)
			return err
		})
		return err
	})
	if err != nil && !errors.Is(err, client.ErrNotFinished) {
		return nil, err
	}
	r := s.result(s.n)
	r.judge(t.ledger.close())
	if err != nil && r.Violations() == 0 { // the job was completed, so only its caller was not notified
		return nil, err
	}
	if err == nil {
		r.cost(p, s.n)
		r.JobsPerSecond = perSecond(s.n, p.elapsed())
		r.LatenessMS = quantiles(t.ledger.latenessOf(warmUpTrips, total))
		r.RoundTripMS = quantiles(tookUS)
	}
	err = s.notePeakMemory(&r)
	return []Result{r}, err
}

// roundTrips is the caller of the round-trip workload.
type roundTrips struct {
	client *client.Client
	ledger *ledger
	// timeout is how long the caller waits for one job.
	timeout time.Duration
	// dueMS holds each job's due time, which is the time of its create. The worker reads it through the plan.
	dueMS []atomic.Int64
}

// run makes the round trips of jobs first..end-1 in turn, and returns their durations in microseconds.
func (t *roundTrips) run(ctx context.Context, first, end int) (tookUS []int32, err error) {
	for i := first; i < end; i++ {
		start := time.Now()
		t.dueMS[i].Store(start.UnixMilli())
		if err := t.createAndWait(ctx, i); err != nil {
			return nil, fmt.Errorf("job %d: %w", i, err)
		}
		tookUS = append(tookUS, int32(min(time.Since(start).Microseconds(), math.MaxInt32)))
	}
	return tookUS, nil
}

func (t *roundTrips) createAndWait(ctx context.Context, i int) error {
	req := &carillonv1.CreateJobRequest{}
	t.ledger.plan.fill(req, i)
	req.Wait = durationpb.New(t.timeout)
	receipt, execution, err := t.client.CreateAndWait(ctx, req)
	if receipt == nil {
		return fmt.Errorf("create: %w", err)
	}
	t.ledger.created(i, accepted)
	if err != nil {
		return fmt.Errorf("wait for the result: %w", err)
	}
	if execution.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		return fmt.Errorf("wait for the result: the job ended as %v", execution.GetState())
	}
	return nil
}
