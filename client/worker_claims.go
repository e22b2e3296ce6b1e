package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// pendingClaim is a claim that has no response yet. The zero value means that there is none.
type pendingClaim struct {
	id   string
	size claimSize
	// sent is the time of its first try.
	sent time.Time
}

// claims is the claim loop: it claims executions whenever slots are free. If a
// response is lost, the claim is retried with the same id and size, so that leases the
// server already granted are recovered instead of left to expire.
func (r *run) claims(ctx context.Context) error {
	defer r.exchanger.follow(false)
	defer r.claimLoop.idle()
	var claim pendingClaim
	for failures, isFirst := 0, true; ; {
		r.claimLoop.idle()
		var size claimSize
		if claim.id == "" { // a retry must not wait, because its claim may have leases
			size = r.slots.wait(ctx, r.exchanger.linger())
		}
		if ctx.Err() != nil {
			r.executions.Go(func() { r.reclaim(claim) })
			return nil
		}
		if claim.id == "" {
			admitted := r.gate(ctx, size.total)
			if admitted < 1 {
				continue
			}
			claim = pendingClaim{id: newKey(), size: size.atMost(min(admitted, r.worker.config.ClaimBatch)), sent: time.Now()}
		}
		r.claimLoop.expectWithin(r.worker.config.Wait + 4*tryTimeout + claimLoopMargin)
		req := r.worker.claimRequest(claim, failures == 0)
		res, err := r.exchangeOrClaim(r.atHome(ctx), req)
		switch {
		case err == nil:
			r.claimLoop.setRefusal(nil)
			r.logClaimRecovery()
			r.exchanger.follow(res.GetSuggestExchange())
			r.start(ctx, claim, res, req.FirstTry)
			claim, failures = pendingClaim{}, 0
		case ctx.Err() != nil:
			r.executions.Go(func() { r.reclaim(claim) })
			return nil
		case needsCredentials(err) && r.worker.client.options.token != nil:
			failures++
			r.claimLoop.setRefusal(err)
			r.logClaimRefusal(claimDenied, err)
			sleep(ctx, backoff(failures+4, 0))
		case errors.Is(err, ErrServerTooOld):
			failures++
			r.claimLoop.setRefusal(err)
			r.logClaimRefusal("cannot claim, retrying until the server is upgraded", err)
			sleep(ctx, backoff(failures+4, 0))
		case isFinal(err), isFirst && errors.Is(err, ErrTLS):
			r.claimLoop.setRefusal(err)
			return fmt.Errorf("claim executions: %w", err)
		default:
			failures++
			r.log.Warn("claim failed", "error", err)
			sleep(ctx, backoff(failures+4, 0))
		}
		isFirst = false
	}
}

// gate returns how many of the free slots WorkerConfig.Gate admits, or 0 if ctx ended
// while it waited.
func (r *run) gate(ctx context.Context, free int) int {
	if r.worker.config.Gate == nil {
		return free
	}
	admitted := min(free, r.worker.config.Gate(ctx, free))
	if admitted < 1 {
		sleep(ctx, gateDelay)
	}
	if ctx.Err() != nil {
		return 0
	}
	return admitted
}

// claimRequest returns a request that does not wait.
func (w *Worker) claimRequest(claim pendingClaim, firstTry bool) *carillonv1.ClaimRequest {
	req := &carillonv1.ClaimRequest{
		Worker: w.config.Name, ClaimId: claim.id, Queues: w.config.Queues, Weights: w.weights,
		MaxExecutions: uint32(claim.size.total), Prefetch: uint32(claim.size.prefetch), MaxBytes: uint32(w.config.ClaimBytes), FirstTry: firstTry,
	}
	if w.config.Lease > 0 {
		req.Lease = durationpb.New(w.config.Lease)
	}
	return req
}

// exchangeOrClaim sends req in an exchange if it can, and otherwise as a long poll.
func (r *run) exchangeOrClaim(ctx context.Context, req *carillonv1.ClaimRequest) (*carillonv1.ClaimResponse, error) {
	if res := r.exchanger.try(ctx, req); res != nil {
		r.metrics().claimFinished(len(res.GetLeases()), r.exchanger.roundTrip, nil)
		return res, nil
	}
	if err := ctx.Err(); err != nil {
		return nil, err
	}
	// A long poll cannot prefetch, and would delay the news that the credentials are accepted.
	if req.Prefetch > 0 || !r.denialLogged.IsZero() {
		return r.claim(ctx, req, 0)
	}
	return r.claim(ctx, req, min(r.worker.config.Wait, transport.ProxySafeWait))
}

// claim calls Claim. It clears req.FirstTry if it sends req more than once.
func (r *run) claim(ctx context.Context, req *carillonv1.ClaimRequest, wait time.Duration) (*carillonv1.ClaimResponse, error) {
	req.Wait = durationpb.New(wait)
	ctx, cancel := context.WithTimeout(ctx, wait+3*tryTimeout)
	defer cancel()
	c := r.worker.client
	p := policy{try: wait + tryTimeout, retrying: func(failed *Error, address string, delay time.Duration) {
		req.FirstTry = false
		r.logClaimFailure(failed, address, delay)
	}}
	began := time.Now()
	res, err := unary(ctx, c, p, c.workers.Claim, req)
	if ctx.Err() == nil {
		r.metrics().claimFinished(len(res.GetLeases()), time.Since(began), err)
	}
	return res, err
}

// logClaimFailure logs the first failed claim of an outage and suppresses the rest. It
// runs on the claim loop's goroutine. Without a delay, another address has yet to be tried.
func (r *run) logClaimFailure(failed *Error, address string, delay time.Duration) {
	if r.claimFailing || delay == 0 {
		return
	}
	r.claimFailing = true
	r.log.Warn("claim failed, retrying until the server responds", "error", failed, "next", address, "delay", delay)
}

const claimDenied = "claim denied, retrying until the credentials are accepted: the worker needs the worker role for all its queues"

// logClaimRefusal logs why a claim is refused, at most once per denialLogInterval. It runs
// on the claim loop's goroutine.
func (r *run) logClaimRefusal(message string, err error) {
	if time.Since(r.denialLogged) < denialLogInterval {
		return
	}
	r.denialLogged = time.Now()
	r.log.Error(message, "queues", r.worker.config.Queues, "error", err)
}

func (r *run) logClaimRecovery() {
	if r.claimFailing || !r.denialLogged.IsZero() {
		r.claimFailing, r.denialLogged = false, time.Time{}
		r.log.Info("claims are succeeding again")
	}
}

// reclaim repeats a claim that shutdown interrupted, and releases any leases that the
// server had granted for it.
func (r *run) reclaim(claim pendingClaim) {
	if claim.id == "" {
		return
	}
	ctx, cancel := context.WithTimeout(r.work, drainTimeout)
	defer cancel()
	res, err := r.claim(ctx, r.worker.claimRequest(claim, false), 0)
	if err != nil {
		r.log.Debug("could not recover the claim interrupted by shutdown", "error", err)
		return
	}
	r.release(res.GetLeases())
}
