package client

import (
	"context"
	"errors"
	"fmt"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// exchanger sends a busy worker's completions together with its next claim. It belongs
// to the claim loop's goroutine.
//
// It is active while the server suggests it. An exchange
// is tried once. If it fails in any way, its parts are repeated as Complete and as Claim,
// which are idempotent and already deal with outages, proxies, rate limits and denials.
type exchanger struct {
	client   *Client
	reporter *reporter
	active   bool
	// roundTrip is how long the last claim took if it was an exchange, and otherwise 0.
	roundTrip time.Duration
	// pausedUntil is when suggestions are followed again after a failure.
	pausedUntil time.Time
}

// follow starts or stops keeping completions for the next claim.
func (x *exchanger) follow(suggested bool) {
	if x.active = suggested && !time.Now().Before(x.pausedUntil); !x.active {
		x.roundTrip = 0
	}
	x.reporter.first.Hold(x.active)
}

// linger returns how long free slots should wait for the others. A handler that ends
// within a round trip would otherwise wait for this exchange and then need its own, and
// the worker's batch would stay split.
func (x *exchanger) linger() time.Duration {
	if !x.active {
		return 0
	}
	return min(max(x.roundTrip, minExchangeLinger), maxExchangeLinger)
}

// try sends claim in an exchange. If it returns nil, the caller must send claim itself;
// try has cleared its FirstTry if that is a repetition.
func (x *exchanger) try(ctx context.Context, claim *carillonv1.ClaimRequest) *carillonv1.ClaimResponse {
	batch := x.reporter.first.TakeHeld(maxExchangeBytes)
	if len(batch) == 0 {
		x.follow(false)
		return nil
	}
	began := time.Now()
	res, err := x.send(ctx, &carillonv1.ExchangeRequest{Items: itemsOf(batch), Claim: claim})
	x.roundTrip = time.Since(began)
	if err == nil {
		x.reporter.resolveAll(batch, res.GetResults())
	} else {
		x.reporter.resend(batch...)
		x.pause(err)
	}
	if res.GetClaim() == nil {
		claim.FirstTry = false
		x.follow(false)
	}
	return res.GetClaim()
}

func (x *exchanger) send(ctx context.Context, req *carillonv1.ExchangeRequest) (*carillonv1.ExchangeResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, tryTimeout)
	defer cancel()
	once := policy{try: tryTimeout, retrying: func(*Error, string, time.Duration) { cancel() }}
	res, err := unary(ctx, x.client, once, x.client.exchanges.Exchange, req)
	if err == nil && len(res.GetResults()) != len(req.Items) {
		return nil, fmt.Errorf("the server sent %d results for %d items", len(res.GetResults()), len(req.Items))
	}
	return res, err
}

// pause avoids exchanges for a while: briefly after an outage, and for longer if a proxy
// has refused the call.
func (x *exchanger) pause(err error) {
	pause := exchangeRefusalPause
	if failed, ok := errors.AsType[*Error](err); ok && failed.retryable(true) {
		pause = exchangeFailurePause
	}
	x.pausedUntil = time.Now().Add(pause)
	x.client.options.logger.Debug("exchange failed, using separate calls", "for", pause, "error", err)
}
