package main

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"
)

const concurrentBatches = 4

// sizes adjusts the workloads.
type sizes struct {
	workers int
	lead    time.Duration
	// divisor shrinks job counts and durations alike, which keeps the rates.
	divisor int
}

func (s sizes) count(full int) int                        { return full / s.divisor }
func (s sizes) duration(full time.Duration) time.Duration { return full / time.Duration(s.divisor) }

// trial owns the connections of one measurement. Only the workload's goroutine calls its methods.
type trial struct {
	sizes
	dial      dialer
	batchSize int
	cpu       func() cpuSample
	// fail ends the measurement with an error. Any goroutine may call it.
	fail        func(error)
	connections []connection
}

func (t *trial) connect(ctx context.Context, p profile) (connection, error) {
	c, err := t.dial(ctx, p)
	if err != nil {
		return nil, fmt.Errorf("connect: %w", err)
	}
	t.connections = append(t.connections, c)
	return c, nil
}

func (t *trial) connectFleet(ctx context.Context, n int) (fleet []connection, err error) {
	fleet = make([]connection, n)
	for i := range fleet {
		if fleet[i], err = t.connect(ctx, fleetProcess); err != nil {
			return nil, err
		}
	}
	return fleet, nil
}

// fill creates the jobs in batches.
func (t *trial) fill(ctx context.Context, c connection, jobs []job) error {
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(concurrentBatches)
	for batch := range slices.Chunk(jobs, t.batchSize) {
		calls.Go(func() error { return c.createBatch(ctx, batch) })
	}
	if err := calls.Wait(); err != nil {
		return fmt.Errorf("create a batch: %w", err)
	}
	return nil
}

// startWorkers runs a worker on each connection. Its handler records the job and sleeps for handlerTime.
func (t *trial) startWorkers(ctx context.Context, l *ledger, handlerTime time.Duration, connections ...connection) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	var workers sync.WaitGroup
	for _, c := range connections {
		workers.Go(func() {
			err := c.work(ctx, func(payload string) {
				l.record(payload)
				time.Sleep(handlerTime)
			})
			if err != nil && ctx.Err() == nil {
				t.fail(fmt.Errorf("run a worker: %w", err))
			}
		})
	}
	return func() {
		cancel()
		workers.Wait()
	}
}

// finish audits the jobs, and adds their CPU cost to the result.
func finish(l *ledger, jobs []job, cost cpuCost) (result, error) {
	measured, err := l.audit(jobs)
	measured.cpu = cost
	return measured, err
}

func (t *trial) close() {
	for _, c := range t.connections {
		c.close()
	}
}
