package workers

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const (
	// maxSuggestedClaim is the largest claim after which an exchange is suggested. A larger one has little fixed cost left to save,
	// and gains more if its completions overlap the next claim.
	maxSuggestedClaim = 256
	// completionWait is how long a finished claim waits for the completions of its exchange, so that an unavailable shard does not
	// keep a worker from the others.
	completionWait = time.Second
)

var errSlowCompletion = &shard.Unavailable{Reason: "the completion took longer than the claim could wait", Ambiguous: true}

// Exchange proposes the completions and polls at the same time, so that they share a log entry.
func (s *Service) Exchange(ctx context.Context, req *carillonv1.ExchangeRequest) (*carillonv1.ExchangeResponse, error) {
	poll, err := parseExchange(req)
	if err != nil {
		return nil, err
	}
	claim, all := newClaim(ctx, poll), s.readCompletions(ctx, poll.Worker, req.Items)
	s.completeWhilePolling(ctx, all, claim)
	res := &carillonv1.ExchangeResponse{Results: resultsOf(all)}
	if res.Claim, err = s.deliver(ctx, claim); err != nil {
		// As the error of the call, its retry hint would promise that the completions were not applied.
		res.ClaimError = apierror.Item(err)
	}
	return res, nil
}

// completeWhilePolling runs the poll on a second goroutine. A panic there is raised again on the caller's, where it fails only the call.
func (s *Service) completeWhilePolling(ctx context.Context, all []completion, c *claim) {
	completing, giveUp := context.WithCancel(ctx)
	defer giveUp()
	var timeout *time.Timer
	var panicked string
	polled := make(chan struct{})
	go func() {
		defer func() {
			if p := recover(); p != nil {
				panicked = fmt.Sprintf("%v\n\n%s", p, debug.Stack())
			}
			timeout = time.AfterFunc(completionWaitOf(c.granted), giveUp)
			close(polled)
		}()
		s.poll(ctx, c)
	}()
	s.proposeCompletions(backend.WithConcurrentPoll(completing, polled), all)
	<-polled
	if timeout.Stop(); panicked != "" {
		panic(panicked)
	}
	for i := range all {
		if errors.Is(all[i].err, context.Canceled) {
			all[i].err = errSlowCompletion
		}
	}
}

// completionWaitOf leaves the worker time for its first heartbeat, which it sends after a third of a lease.
func completionWaitOf(leases []*storagev1.Execution) time.Duration {
	wait := completionWait
	for _, e := range leases {
		wait = min(wait, time.Duration(e.LeaseLengthMs)*time.Millisecond/4)
	}
	return wait
}

// parseExchange validates everything but the individual items.
func parseExchange(req *carillonv1.ExchangeRequest) (backend.PollRequest, error) {
	if req.Claim == nil {
		return backend.PollRequest{}, apierror.InvalidField("claim", "is required")
	}
	var v validate.Violations
	poll := parseClaim(&v, req.Claim)
	if poll.InExchange = true; poll.Wait > 0 {
		v.Add("wait", "must be 0 in an exchange; call Claim to wait for work")
	}
	for _, violation := range v.List {
		violation.Field = "claim." + violation.Field
	}
	if n := len(req.Items); n > limits.MaxClaim {
		v.Add("items", "has %d items; at most %d are allowed", n, limits.MaxClaim)
	}
	return poll, v.Err()
}
