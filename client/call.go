package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"math/rand/v2"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client/internal/transport"
	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/internal/api/paging"
	"github.com/carillon-scheduler/carillon/internal/api/warning"
)

// policy holds the timing of a call's tries. Whether a retry is safe is declared in the
// proto files. If it is not, the call is retried only if the server's response, or a
// refused connection, proves that nothing was applied.
type policy struct {
	// try is the timeout of a single try.
	try time.Duration
	// counted means that the call has already been credited to the retry budget.
	counted bool
	// prefersMajority means that the response of an isolated node is only a last resort.
	prefersMajority bool
	// retrying, if set, is called on the caller's goroutine before each retry, with
	// the failure and the address and delay of the next try.
	retrying func(failed *Error, address string, delay time.Duration)
}

// isLengthy reports whether a retry could discard many minutes of the server's work.
func (p policy) isLengthy() bool { return p.try > taskTimeout }

var (
	standard = policy{try: tryTimeout}
	// overview is for reads that describe the cluster as the responding node sees it.
	overview = policy{try: tryTimeout, prefersMajority: true}
	// merged is for batched creates, which are credited to the budget one by one.
	merged = policy{try: tryTimeout, counted: true}
	// task is for bulk operations, whose responses wait for the work.
	task = policy{try: taskTimeout}
	// advance is for AdvanceClock, which moves the clock in steps and waits for each.
	advance = policy{try: advanceTimeout}
	// verification is for calls that read every row of a shard.
	verification = policy{try: verificationTimeout}
	// untimed is for VerifyCluster, which a retry would start from the beginning. Only
	// the caller's deadline or a broken connection ends a try.
	untimed = policy{try: math.MaxInt64}
)

type method[Req, Res any] = func(context.Context, *Req) (*Res, error)

// unary makes a call and retries it as p allows. It stops when it has a response, when
// ctx or the default timeout expires, or when an overloaded server has used up the
// retry budget. Errors are or wrap an *Error.
func unary[Req, Res any](ctx context.Context, c *Client, p policy, call method[Req, Res], req *Req) (*Res, error) {
	ctx, cancel := c.bounded(ctx)
	defer cancel()
	if !p.counted {
		c.budget.called()
	}
	message := any(req).(proto.Message)
	facts := callspec.ForRequest(message)
	idempotent := facts.IsSafeToRetry(message)
	var earlier ambiguity
	tlsFailures := 0 // consecutive
	// On a slow link the call itself can make each node in turn fail its health check, so
	// it is interrupted only a limited number of times.
	interruptions := len(c.endpoints.URLs) - 1
	for tries := 1; ; tries++ {
		if c.endpoints.ProbeIsDue(time.Now()) && !c.leader.AtLeader() && !c.spreader.AtChoice() {
			c.spawn(c.prober.ReturnToPrimary)
		}
		if poll, ok := message.(interface{ GetWait() *durationpb.Duration }); ok && poll.GetWait().AsDuration() > 0 {
			c.leader.Await(ctx)
		}
		at, failed := c.route(ctx, facts, tries)
		if failed == nil {
			send := call
			if interruptions > 0 && idempotent && !p.isLengthy() {
				send = monitored(c.monitors[at], call)
			}
			var res response[Res]
			if res, failed = try(transport.WithEndpoint(ctx, c.endpoints.URLs[at]), p.try, send, req); failed == nil {
				c.follow(ctx, at, res.header, res.message)
				if p.prefersMajority && isIsolated(res.header) {
					res = cmp.Or(askMajority(ctx, c, at, call, req), res)
				}
				c.report(warning.Read(res.header))
				noteStaleness(ctx, req, res.header)
				return res.message, nil
			}
			if failed.Code == connect.CodeNotFound { // the only error that describes data
				noteStaleness(ctx, req, res.header)
			}
		}
		failed = earlier.correct(failed)
		earlier.record(failed)
		if !errors.Is(ctx.Err(), context.Canceled) {
			transport.SetHome(ctx, "")
			c.reroute(at, failed)
		}
		if errors.Is(failed, transport.ErrAbandoned) {
			interruptions--
		}
		if p.isLengthy() && errors.Is(failed, transport.ErrProxyTimeout) && tries >= len(c.endpoints.URLs) {
			return nil, failed
		}
		if tlsFailures++; !errors.Is(failed, ErrTLS) {
			tlsFailures = 0
		}
		if !failed.retryable(idempotent) || tlsFailures >= len(c.endpoints.URLs) || ctx.Err() != nil {
			return nil, failed
		}
		delay := backoff(tries, failed.RetryAfter)
		movesOn := failed.shouldFailOver() && tries < len(c.endpoints.URLs)
		if movesOn || errors.Is(failed, transport.ErrAbandoned) {
			delay = 0
		}
		if p.retrying != nil {
			p.retrying(failed, c.endpoints.URLs[c.endpoints.Current()].String(), delay)
		}
		if err := c.beforeRetry(ctx, delay, failed, failed.overload() && !movesOn); err != nil {
			return nil, err
		}
	}
}

// pages iterates over the pages of a list, with one unary call for each.
func pages[Req, Res any, R paging.Request[Req], P interface {
	*Res
	paging.Page
}](ctx context.Context, c *Client, p policy, call method[Req, Res], req R) iter.Seq2[P, error] {
	return paging.Pages(ctx, func(ctx context.Context, req R) (P, error) { return unary(ctx, c, p, call, req) }, req)
}

// unaryWaiting makes a call that may wait at the server. The wait does not count against the default timeout.
func unaryWaiting[Req, Res any](ctx context.Context, c *Client, wait time.Duration, call method[Req, Res], req *Req) (*Res, error) {
	if wait <= 0 {
		return unary(ctx, c, standard, call, req)
	}
	if _, ok := ctx.Deadline(); !ok {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, min(wait, maxPollWait)+c.options.timeout)
		defer cancel()
	}
	return unary(ctx, c, longPoll(wait), call, req)
}

// askMajority tries a read once at each of the other endpoints, and returns the first
// response from a node that is not isolated, or the zero response.
func askMajority[Req, Res any](ctx context.Context, c *Client, except uint32, call method[Req, Res], req *Req) response[Res] {
	for at, url := range c.endpoints.URLs {
		if uint32(at) == except {
			continue
		}
		if res, failed := try(transport.WithEndpoint(ctx, url), majorityTimeout, call, req); failed == nil && !isIsolated(res.header) {
			return res
		}
	}
	return response[Res]{}
}

// reroute changes the endpoint or the connection after a failed try, if that may help.
func (c *Client) reroute(at uint32, failed *Error) {
	if failed.shouldFailOver() {
		if !failed.fromServer || failed.isolated {
			c.revisions[at].Forget()
			c.endpoints.Avoid(at, time.Now())
			c.directory.Forget(at)
		}
		c.endpoints.Leave(at, time.Now())
	}
	// Only a new connection can present a renewed certificate, or reach another node
	// through a load balancer.
	mayRenew := failed.Code == connect.CodeUnauthenticated && c.options.tls != nil && c.options.tls.GetClientCertificate != nil
	if c.own != nil && (mayRenew || failed.isolated && len(c.endpoints.URLs) == 1) {
		c.own.CloseIdleConnections()
	}
}

func monitored[Req, Res any](m *transport.Monitor, call method[Req, Res]) method[Req, Res] {
	return func(ctx context.Context, req *Req) (*Res, error) {
		return transport.Watch(ctx, m, func(ctx context.Context) (*Res, error) { return call(ctx, req) })
	}
}

// response is the result of one try. A failed try has only the header.
type response[Res any] struct {
	message *Res
	header  *connect.Header
}

func try[Req, Res any](ctx context.Context, limit time.Duration, call method[Req, Res], req *Req) (response[Res], *Error) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	ctx, info := connect.NewClientContext(ctx)
	message, err := call(ctx, req)
	res := response[Res]{message, info.ResponseHeader()}
	if err == nil {
		return res, nil
	}
	failed := newError(err)
	failed.fromServer = transport.IsFromServer(err, info)
	failed.isolated = failed.fromServer && isIsolated(res.header)
	return res, failed
}

// beforeRetry waits until the next try is due, or returns the call's error if there will be none. A budgeted retry needs a token
// from the retry budget. Any other retry is limited only by its backoff and the caller's deadline.
func (c *Client) beforeRetry(ctx context.Context, delay time.Duration, failed *Error, budgeted bool) error {
	if deadline, ok := ctx.Deadline(); ok {
		left := time.Until(deadline)
		if latest := left - lastTryMargin; !budgeted && latest >= max(failed.RetryAfter, firstDelay) {
			// A long backoff must not skip the last seconds in which a leader may appear.
			delay = min(delay, latest)
		}
		if left <= delay {
			return failed
		}
	}
	if budgeted && !c.budget.retry() {
		return budgetExhausted(failed)
	}
	c.options.logger.Debug("retrying call", "delay", delay, "error", failed)
	if !sleep(ctx, delay) {
		return failed
	}
	return nil
}

var errRetryBudget = errors.New("retry budget exhausted")

func budgetExhausted(failed *Error) error { return fmt.Errorf("%w: %w", errRetryBudget, failed) }

// bounded applies the default timeout to ctx if it has no deadline.
func (c *Client) bounded(ctx context.Context) (context.Context, context.CancelFunc) {
	if _, ok := ctx.Deadline(); ok {
		return ctx, func() {}
	}
	return context.WithTimeout(ctx, c.options.timeout)
}

// backoff returns the delay after the given number of tries. It is never shorter than
// the server's hint.
func backoff(tries int, hint time.Duration) time.Duration {
	delay := lastDelay
	if tries < 10 {
		delay = min(lastDelay, firstDelay<<(tries-1))
	}
	delay = max(delay, hint)
	// Add jitter so that callers that failed together do not retry together.
	return delay + rand.N(delay/2+1)
}

// sleep waits for d, and reports false if ctx ended first.
func sleep(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
