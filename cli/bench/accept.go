package bench

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// runAccept measures how fast jobs are accepted in batches, all due a day ahead.
func runAccept(ctx context.Context, s *session) ([]Result, error) {
	if _, err := s.warmUp(ctx); err != nil {
		return nil, err
	}
	r, err := s.acceptPhase(ctx, func(c *creates) error { return createBatches(ctx, s.producers, c) })
	return []Result{r}, err
}

// oneProducers is the number of concurrent producers, each of which waits for a response before it creates its next job.
const oneProducers = 64

// runAcceptOne measures single creates twice: with one call per job, and through the Go client, which batches concurrent calls.
func runAcceptOne(ctx context.Context, s *session) ([]Result, error) {
	if _, err := s.warmUp(ctx); err != nil {
		return nil, err
	}
	plain := newPlainAPI(s.endpoints.producer, oneProducers)
	defer plain.close()
	raw, err := s.acceptOnePhase(ctx, "raw", func(ctx context.Context, c *creates, i int, req *carillonv1.CreateJobRequest) error {
		_, err := createOne(ctx, plain, c, i, req)
		return err
	})
	if err != nil {
		return nil, err
	}
	merging, err := s.endpoints.producer.newClient()
	if err != nil {
		return nil, fmt.Errorf("connect client: %w", err)
	}
	merged, err := s.acceptOnePhase(ctx, "merged", func(ctx context.Context, c *creates, i int, req *carillonv1.CreateJobRequest) error {
		receipt, err := merging.CreateJob(ctx, req.GetJob(), client.WithIdempotencyKey(req.GetIdempotencyKey()))
		if err == nil {
			c.accepted(i, receipt.GetTenant(), receipt.GetId())
		}
		return err
	})
	return []Result{raw, merged}, errors.Join(err, merging.Close())
}

// acceptOnePhase measures oneProducers concurrent producers that each create one job at a time.
func (s *session) acceptOnePhase(ctx context.Context, variant string,
	one func(ctx context.Context, c *creates, i int, req *carillonv1.CreateJobRequest) error) (Result, error) {
	r, err := s.acceptPhase(ctx, func(c *creates) error {
		return createEach(ctx, oneProducers, c.plan, func(ctx context.Context, i int, req *carillonv1.CreateJobRequest) error {
			return one(ctx, c, i, req)
		})
	})
	r.Variant = variant
	if err != nil {
		return r, fmt.Errorf("%s: %w", variant, err)
	}
	return r, nil
}

// acceptPhase measures create, which creates all jobs of a plan, and then checks that the server lists them all.
func (s *session) acceptPhase(ctx context.Context, create func(*creates) error) (Result, error) {
	r := s.result(s.n)
	c := &creates{plan: s.plan(s.n, at(time.Now().Add(farAhead))), print: &s.print}
	p, err := s.measure(ctx, func() error { return create(c) })
	if err != nil {
		return r, err
	}
	r.JobsPerSecond = perSecond(s.n, p.elapsed())
	r.cost(p, s.n)
	return r, s.audit(ctx, &r)
}
