package bench

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/carillon-scheduler/carillon/client/durable"
)

// stepsPerJob is the number of durable steps that a job of the steps workload records.
const stepsPerJob = 5

// runSteps measures plain jobs, and then the same jobs with durable steps. The difference is the cost of the steps.
func runSteps(ctx context.Context, s *session) ([]Result, error) {
	warmUp, err := s.runThrough(ctx, max(1, s.n/backlogPart))
	if err != nil {
		return nil, err
	}
	plain, err := s.createAndRun(ctx, "no steps", false, doNothing)
	if err != nil {
		return nil, err
	}
	plain.judge(warmUp)
	r, err := s.createAndRun(ctx, fmt.Sprint(stepsPerJob, " steps"), false, func(ctx context.Context, payload []byte) (err error) {
		for i := 0; i < stepsPerJob && err == nil; i++ {
			_, err = durable.Run(ctx, "step-"+strconv.Itoa(i), func(context.Context) ([]byte, error) { return payload, nil })
		}
		return err
	})
	if r.ServerCPUMicrosPerJob != nil && plain.ServerCPUMicrosPerJob != nil {
		r.ServerCPUMicrosPerStep = ratio(*r.ServerCPUMicrosPerJob-*plain.ServerCPUMicrosPerJob, stepsPerJob)
	}
	return []Result{plain, r}, err
}

// createAndRun measures the creation and the first attempt of the session's jobs.
func (s *session) createAndRun(ctx context.Context, variant string, suspends bool, body jobBody) (Result, error) {
	s.log.Info("creating and running jobs", "n", s.n, "variant", variant)
	r, l := s.result(s.n), newLedger(s.plan(s.n, at(time.Now())), s.n)
	r.Variant, l.suspends = variant, suspends
	// Use separate queues, because the server may not have noticed yet that the previous workers have left.
	for i := range l.plan.queues {
		l.plan.queues[i] += "-" + strconv.FormatUint(l.plan.seed, 36)
	}
	w := newGoWorkers(s.endpoints.worker, l, s.log)
	w.body = body
	p, err := s.measure(ctx, func() error {
		if err := createBatches(ctx, s.producers, &creates{plan: l.plan, ledger: l, print: &s.print}); err != nil {
			return err
		}
		_, err := s.drive(ctx, l, w.run, time.Now(), func(context.Context) error { return nil })
		return err
	})
	r.cost(p, s.n)
	r.judge(l.close())
	return r, err
}

// runSleeping measures the memory of a server whose jobs are all in a durable sleep.
func runSleeping(ctx context.Context, s *session) ([]Result, error) {
	return s.memoryAfter(ctx, func() (Result, error) {
		return s.createAndRun(ctx, "asleep", true, func(ctx context.Context, _ []byte) error { return durable.Sleep(ctx, "sleep", farAhead) })
	})
}

// runScheduled is the baseline of runSleeping.
func runScheduled(ctx context.Context, s *session) ([]Result, error) {
	return s.memoryAfter(ctx, func() (Result, error) {
		r := s.result(s.n)
		r.Variant = "scheduled"
		return r, createBatches(ctx, s.producers, &creates{plan: s.plan(s.n, at(time.Now().Add(farAhead))), print: &s.print})
	})
}

// memoryAfter warms the server's caches, calls fill, and adds the memory of the idle server to its result.
func (s *session) memoryAfter(ctx context.Context, fill func() (Result, error)) ([]Result, error) {
	warmUp, err := s.runThrough(ctx, max(1, s.n/backlogPart))
	if err != nil {
		return nil, err
	}
	r, err := fill()
	if err != nil {
		return nil, err
	}
	r.judge(warmUp)
	if err := wait(ctx, s.span); err != nil {
		return nil, err
	}
	err = s.noteMemory(ctx, &r)
	return []Result{r}, err
}
