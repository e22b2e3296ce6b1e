package bench

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	claimLoops    = 4
	completers    = 2
	claimMax      = 1000
	completeMax   = 10000
	claimWait     = 5 * time.Second
	workerRetries = 2 * time.Minute // how long a worker keeps retrying an unreachable server
)

// workers is a pool of no-op workers that claim executions, record them in the ledger and complete them at once. Each loop
// claims again while its previous completions are still being sent. The caller of run owns it.
type workers struct {
	api    *api
	ledger *ledger
	name   string
	// pace is the minimum interval between two claims of one loop, or 0 for none. Busy workers claim in batches naturally,
	// whereas no-op workers would otherwise claim every execution separately.
	pace time.Duration
	// most is how many executions a claim asks for.
	most int
	// retryPause is the wait after a claim that failed.
	retryPause time.Duration

	deliveries chan []delivery
}

func newWorkers(a *api, l *ledger, pace time.Duration) *workers {
	return &workers{
		api: a, ledger: l, name: "bench", pace: pace, most: claimMax, retryPause: retryPause,
		deliveries: make(chan []delivery, 2*claimLoops),
	}
}

// run works until ctx ends, which is not an error.
func (w *workers) run(ctx context.Context) error {
	group, working := errgroup.WithContext(ctx)
	for k := range claimLoops {
		group.Go(func() error { return w.claimLoop(working, k) })
	}
	for range completers {
		group.Go(func() error { return w.completeLoop(working) })
	}
	err := group.Wait()
	if ctx.Err() != nil && errors.Is(err, ctx.Err()) {
		return nil
	}
	return err
}

// claimLoop claims from all queues. If a response is lost, it repeats the claim with the same ID, which must return the same
// leases.
func (w *workers) claimLoop(ctx context.Context, loop int) error {
	req := &carillonv1.ClaimRequest{
		Worker:        w.name,
		Queues:        w.ledger.plan.queues,
		MaxExecutions: uint32(w.most),
		Wait:          durationpb.New(claimWait),
	}
	prefix := strconv.FormatUint(w.ledger.plan.seed, 36) + "-" + strconv.Itoa(loop) + "-"
	for round := 0; ; round++ {
		asked := time.Now()
		req.ClaimId, req.FirstTry = prefix+strconv.Itoa(round), true
		leases, err := w.claim(ctx, req)
		if err != nil {
			return err
		}
		if len(leases) > 0 {
			got := w.ledger.receive(time.Now(), leases)
			select {
			case w.deliveries <- got:
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if rest := w.pace - time.Since(asked); rest > 0 {
			if err := wait(ctx, rest); err != nil {
				return err
			}
		}
	}
}

func (w *workers) claim(ctx context.Context, req *carillonv1.ClaimRequest) ([]*carillonv1.Lease, error) {
	for start := time.Now(); ; {
		resp, err := w.api.workers.Claim(ctx, req)
		if err == nil {
			return resp.GetLeases(), nil
		}
		req.FirstTry = false
		if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		if !worthRetrying(ctx, err) || time.Since(start) > workerRetries {
			return nil, fmt.Errorf("claim: %w", err)
		}
		hint, _ := retryHint(err)
		if err := wait(ctx, max(hint, w.retryPause)); err != nil {
			return nil, err
		}
	}
}

// completeLoop sends the completions that have accumulated since its last call as one batch.
func (w *workers) completeLoop(ctx context.Context) error {
	var done []delivery
	req := &carillonv1.CompleteRequest{Worker: w.name}
	for {
		select {
		case done = <-w.deliveries:
		case <-ctx.Done():
			return ctx.Err()
		}
		for more := true; more && len(done) <= completeMax-claimMax; {
			select {
			case d := <-w.deliveries:
				done = append(done, d...)
			default:
				more = false
			}
		}
		if err := w.complete(ctx, req, done); err != nil {
			return err
		}
	}
}

// complete sends one batch of completions, retrying the request and any items that failed temporarily.
func (w *workers) complete(ctx context.Context, req *carillonv1.CompleteRequest, done []delivery) error {
	for start := time.Now(); len(done) > 0; {
		fillCompletions(req, done)
		resp, err := w.api.workers.Complete(ctx, req)
		if ctx.Err() != nil {
			return ctx.Err()
		}
		if err != nil {
			if !worthRetrying(ctx, err) || time.Since(start) > workerRetries {
				return fmt.Errorf("complete: %w", err)
			}
			hint, _ := retryHint(err)
			if err := wait(ctx, max(hint, w.retryPause)); err != nil {
				return err
			}
			continue
		}
		var again []delivery
		if again, err = w.ledger.complete(done, resp.GetResults()); err != nil {
			return err
		}
		if len(again) > 0 {
			if time.Since(start) > workerRetries {
				return fmt.Errorf("complete: %d items not applied within %v", len(again), workerRetries)
			}
			if err := wait(ctx, w.retryPause); err != nil {
				return err
			}
		}
		done = again
	}
	return nil
}

// succeeded is the outcome that every completion reports. It has no result, so one value is shared.
var succeeded = &carillonv1.CompleteItem_Succeeded{Succeeded: &carillonv1.Succeeded{}}

// fillCompletions fills req with the completions of done, reusing its existing items.
func fillCompletions(req *carillonv1.CompleteRequest, done []delivery) {
	items := req.Items[:0]
	for k, d := range done {
		if k < cap(items) && items[:k+1][k] != nil {
			items = items[:k+1]
		} else {
			items = append(items, &carillonv1.CompleteItem{Outcome: succeeded})
		}
		items[k].ExecutionId = d.lease.GetExecutionId()
		items[k].LeaseToken = d.lease.GetLeaseToken()
	}
	req.Items = items
}
