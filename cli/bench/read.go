package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/errgroup"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// readers is the number of concurrent readers, each of which reads in a closed loop.
const readers = 64

// reading is one kind of read. Its read function makes the k-th call and checks the response.
type reading struct {
	variant string
	read    func(ctx context.Context, a *api, k int) error
}

// runRead measures reads of data that rarely changes, both of one hot record and of many records. The jobs are due in a day.
func runRead(ctx context.Context, s *session) ([]Result, error) {
	known := make([]*carillonv1.GetJobRequest, s.n)
	plan := s.plan(s.n, at(time.Now().Add(farAhead)))
	c := &creates{plan: plan, print: &s.print}
	err := createEach(ctx, readers, plan, func(ctx context.Context, i int, req *carillonv1.CreateJobRequest) error {
		id, err := createOne(ctx, s.producers, c, i, req)
		known[i] = &carillonv1.GetJobRequest{Id: id, Tenant: req.GetJob().GetTenant()}
		return err
	})
	if err != nil {
		return nil, err
	}
	queue := &carillonv1.Queue{Name: s.queuePrefix + "read"}
	if _, err := s.admin.queues.CreateQueue(ctx, &carillonv1.CreateQueueRequest{Queue: queue}); err != nil {
		return nil, fmt.Errorf("create queue %s: %w", queue.Name, err)
	}
	plain := newPlainAPI(s.endpoints.producer, readers)
	defer plain.close()
	var results []Result
	for _, r := range readings(known, queue.Name) {
		result, err := s.readPhase(ctx, plain, r)
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", r.variant, err)
		}
		results = append(results, result)
	}
	return results, nil
}

func readings(known []*carillonv1.GetJobRequest, queue string) []reading {
	one := func(int) *carillonv1.GetJobRequest { return known[0] }
	whichever := func(int) *carillonv1.GetJobRequest { return known[rand.IntN(len(known))] }
	none := func(k int) *carillonv1.GetJobRequest { return &carillonv1.GetJobRequest{Id: fmt.Sprintf("none-%d", k)} }
	return []reading{
		{"one job", readJob(one, false)},
		{"one job, stale", readJob(one, true)},
		{"any job", readJob(whichever, false)},
		{"any job, stale", readJob(whichever, true)},
		{"no such job", func(ctx context.Context, a *api, k int) error {
			if _, err := a.jobs.GetJob(ctx, none(k)); connect.CodeOf(err) != connect.CodeNotFound {
				return errors.Join(err, fmt.Errorf("get a missing job: the server returned %v", connect.CodeOf(err)))
			}
			return nil
		}},
		{"one queue's settings", func(ctx context.Context, a *api, _ int) error {
			res, err := a.queues.GetQueue(ctx, &carillonv1.GetQueueRequest{Name: queue})
			if err == nil && res.GetQueue().GetName() != queue {
				err = fmt.Errorf("get queue %s: the server returned queue %s", queue, res.GetQueue().GetName())
			}
			return err
		}},
	}
}

// readJob reads the job that pick names for the k-th read.
func readJob(pick func(k int) *carillonv1.GetJobRequest, stale bool) func(context.Context, *api, int) error {
	return func(ctx context.Context, a *api, k int) error {
		want := pick(k)
		req := &carillonv1.GetJobRequest{Id: want.GetId(), Tenant: want.GetTenant(), Stale: stale}
		res, err := a.jobs.GetJob(ctx, req)
		if err == nil && res.GetJob().GetId() != want.GetId() {
			err = fmt.Errorf("get job %s: the server returned job %s", want.GetId(), res.GetJob().GetId())
		}
		return err
	}
}

// readPhase runs all readers until the span is over. Any failed read ends it, because there is no other load to excuse it.
func (s *session) readPhase(ctx context.Context, a *api, r reading) (Result, error) {
	result := s.result(s.n)
	result.Variant = r.variant
	from, err := s.usage(ctx)
	if err != nil {
		return result, err
	}
	var reads atomic.Int64
	samples := make([][]int32, readers)
	group, groupCtx := errgroup.WithContext(ctx)
	for w := range readers {
		group.Go(func() error {
			for began := time.Now(); began.Sub(from.at) < s.span; {
				if err := r.read(groupCtx, a, int(reads.Add(1))); err != nil {
					return err
				}
				now := time.Now()
				samples[w] = append(samples[w], int32(now.Sub(began).Microseconds()))
				began = now
			}
			return nil
		})
	}
	if err := group.Wait(); err != nil {
		return result, err
	}
	elapsed := time.Since(from.at)
	to, err := s.usage(ctx)
	if err != nil {
		return result, err
	}
	n := int(reads.Load())
	result.Reads, result.ReadsPerSecond = &n, perSecond(n, elapsed)
	var all []int32
	for _, some := range samples {
		all = append(all, some...)
	}
	result.ReadMS = quantiles(all)
	cost := phase{from, to}.cost(n)
	result.CPUMicrosPerRead, result.ServerCPUMicrosPerRead = cost.cpu, cost.serverCPU
	return result, nil
}

func byReads(r *Result) float64 { return value(r.ReadsPerSecond) }
