package client

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"connectrpc.com/connect"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Handler runs one execution. ctx ends when the lease is lost, the execution is cancelled or the worker has stopped for
// longer than its grace; context.Cause tells which. A nil error completes the execution with result; another fails the
// attempt, unless it is made by NonRetryable, RetryAfter, SnoozeUntil, SnoozeFor or Release. A panic is a failure. A handler must end when ctx
// does: the worker keeps its lease until then.
type Handler func(ctx context.Context, e *Execution) (result []byte, err error)

// WorkerConfig says what a worker takes and how. Only Queues is required.
type WorkerConfig struct {
	// Queues to take from, 1 to 64.
	Queues []string
	// Weights of Queues by name, 1 to 1,000; those without one have 1. With 3 and 1 three of four executions are of the first while
	// both have some ready.
	Weights map[string]int
	// Name is shown in history. Default: host name and process id.
	Name string
	// Concurrency is how many handlers run at once. Default: 10.
	Concurrency int
	// ClaimBatch is how many executions one call asks for at most, 1 to 1,000. Default: Concurrency and Prefetch, at most 1,000.
	ClaimBatch int
	// ClaimBytes limits the total size of the executions that one call brings, at most 32 MiB. A call always brings at least one
	// if any is ready. Default: the server's, 3 MiB.
	ClaimBytes int
	// Prefetch is how many more executions than there are places may be claimed, at most 1,000: they wait here with their leases
	// kept alive, so that handlers much shorter than a call find their next one at once. Others cannot have them meanwhile.
	// What was not begun is given back when the worker stops. Default: 0.
	Prefetch int
	// Middleware wraps the handler, the first outermost.
	Middleware []Middleware
	// Metrics are told what happens, if they are set: see NewMetrics.
	Metrics *Metrics
	// Lease is how long an execution stays with a worker that has fallen silent, 1 s to 24 h. Default: each job's own.
	Lease time.Duration
	// Wait is how long a call waits for work, at most 60 s. Default: 30 s.
	Wait time.Duration
	// Gate, if it is set, is asked before each claim how many of the free places may be filled now, for a worker that depends
	// on something which may be away. It waits until that is at least one or ctx ends; after another answer it is asked again
	// a second later. What a claim brings that was sent before is given to the handler all the same: see Release.
	Gate func(ctx context.Context, free int) int
	// Grace is how long handlers may go on after Run's context has ended. A server that is away is told how they ended when it
	// is back within the grace, or within 10 s after the last handler has ended. Default: 20 s; negative: none.
	Grace time.Duration
	// Hurry ends what is left of the grace when it is closed, or at once if it was closed before: for a second signal. It
	// does not stop a worker by itself. Default: nil, never.
	Hurry <-chan struct{}
	// Logger is told of failed attempts, lost leases, panics and calls that fail; of claims the first time and when one is answered again.
	// Default: the client's if it was given one, else slog.Default().
	Logger *slog.Logger
	// QuietFailures keeps failed attempts out of the log, for a handler or middleware that logs them itself. Default: each is a warning.
	QuietFailures bool
}

// Worker claims executions and runs them. Make it with NewWorker.
type Worker struct {
	client  *Client
	config  WorkerConfig
	handler Handler
	// invalid is what is wrong with the configuration or the handler, or nil.
	invalid *Error
	weights map[string]uint32
}

// NewWorker makes a worker of config's queues. If config is beyond a limit or there is no handler, Validate and Run say so.
func NewWorker(c *Client, config WorkerConfig, handler Handler) *Worker {
	if config.Name == "" {
		config.Name = defaultName()
	}
	if config.Concurrency == 0 {
		config.Concurrency = 10
	}
	if config.ClaimBatch == 0 {
		config.ClaimBatch = min(config.Concurrency+config.Prefetch, 1000)
	}
	if config.Wait == 0 {
		config.Wait = 30 * time.Second
	}
	if config.Grace == 0 {
		config.Grace = 20 * time.Second
	}
	if config.Logger == nil {
		config.Logger = c.options.workerLogger
	}
	return &Worker{client: c, config: config, handler: handler, invalid: config.validate(handler), weights: config.weights()}
}

// Validate is the error, an ErrInvalid that names the field, with which Run would end at once, or nil.
func (w *Worker) Validate() error {
	if w.invalid != nil {
		return w.invalid
	}
	return nil
}

func (c WorkerConfig) validate(handler Handler) *Error {
	invalid := func(field, format string, args ...any) *Error {
		text := fmt.Sprintf(format, args...)
		return &Error{
			Code: connect.CodeInvalidArgument, Message: field + ": " + text, Violations: []Violation{{Field: field, Description: text}},
			NotApplied: true,
		}
	}
	switch {
	case handler == nil:
		return invalid("handler", "is nil: give NewWorker a function that runs an execution")
	case len(c.Queues) < 1 || len(c.Queues) > 64:
		return invalid("queues", "want 1 to 64, have %d", len(c.Queues))
	case c.Concurrency < 1 || c.Concurrency > 100_000:
		return invalid("concurrency", "want 1 to 100,000, is %d", c.Concurrency)
	case c.Prefetch < 0 || c.Prefetch > 1000:
		return invalid("prefetch", "want at most 1,000, is %d", c.Prefetch)
	case c.ClaimBatch < 1 || c.ClaimBatch > 1000:
		return invalid("claim batch", "want 1 to 1,000, is %d", c.ClaimBatch)
	case c.ClaimBytes < 0 || c.ClaimBytes > 32<<20:
		return invalid("claim bytes", "want at most 32 MiB, is %d", c.ClaimBytes)
	case c.Lease != 0 && (c.Lease < time.Second || c.Lease > 24*time.Hour):
		return invalid("lease", "want 1 s to 24 h, is %s", c.Lease)
	case c.Wait < 0 || c.Wait > time.Minute:
		return invalid("wait", "want at most 60 s, is %s", c.Wait)
	case slices.ContainsFunc(c.Middleware, func(m Middleware) bool { return m == nil }):
		return invalid("middleware", "one of them is nil")
	}
	for _, queue := range slices.Sorted(maps.Keys(c.Weights)) {
		switch weight := c.Weights[queue]; {
		case !slices.Contains(c.Queues, queue):
			return invalid("weights", "%q is not among the queues", queue)
		case weight < 1 || weight > 1000:
			return invalid("weights", "want 1 to 1,000 for queue %s, is %d", queue, weight)
		}
	}
	return nil
}

// weights are Weights as claims have them.
func (c WorkerConfig) weights() map[string]uint32 {
	weights := make(map[string]uint32, len(c.Weights))
	for queue, weight := range c.Weights {
		weights[queue] = uint32(weight)
	}
	return weights
}

// defaultName is the host's name, as far as names allow its characters, and the process id.
func defaultName() string {
	host, err := os.Hostname()
	if err != nil {
		host = "worker"
	}
	host = strings.Map(func(r rune) rune {
		if r < 0x80 && (r == '.' || r == '-' || r >= '0' && r <= '9' || r >= 'A' && r <= 'Z' || r >= 'a' && r <= 'z') {
			return r
		}
		return '-'
	}, host)
	return fmt.Sprintf("%.100s-%d", host, os.Getpid())
}

// Run claims and runs executions until ctx ends or the server refuses the claims for good, which is the error it returns; a
// configuration beyond a limit is an ErrInvalid that names the field.
// Then it claims no more, lets handlers go on for the grace, ends their contexts with ErrShutdown, waits for them, and
// gives back uncounted what they did not finish. It returns nil if ctx ended it, whatever was left. A Worker can be run
// again, and more than once at a time.
func (w *Worker) Run(ctx context.Context) error {
	if err := w.Validate(); err != nil {
		return fmt.Errorf("run worker: %w", err)
	}
	r := newRun(ctx, w)
	r.background.Go(r.beats)
	err := r.claims(ctx)
	r.stop()
	return err
}

// claims takes executions while there are slots for them. A claim whose answer is lost keeps its id and its size until it
// has one, so that what was leased is not left to expire.
func (r *run) claims(ctx context.Context) error {
	id, n := newKey(), 0 // n is 0 until the claim is sent
	for failures := 0; ; {
		free := r.slots.wait(ctx)
		if ctx.Err() != nil {
			r.executions.Go(func() { r.reclaim(id, n) })
			return nil
		}
		if n == 0 {
			if free = r.gate(ctx, free); free < 1 {
				continue
			}
			n = min(free, r.worker.config.ClaimBatch)
		}
		res, repeated, err := r.claim(ctx, id, failures == 0, n, r.worker.config.Wait)
		switch {
		case err == nil:
			r.sayAnswered()
			id, n, failures = newKey(), 0, 0
			r.start(ctx, res.GetLeases(), repeated)
			if res.GetHeartbeatNow() {
				r.held.hurry(time.Now())
			}
		case ctx.Err() != nil:
			r.executions.Go(func() { r.reclaim(id, n) })
			return nil
		case isFinal(err):
			return fmt.Errorf("claim executions: %w", err)
		default:
			failures++
			r.log.Warn("claim failed", "error", err)
			sleep(ctx, backoff(failures+4, 0))
		}
	}
}

// gate is how many of the free places may be filled; none if ctx has ended.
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

// claim makes the call, and reports whether it was sent more than once under its id.
func (r *run) claim(
	ctx context.Context, id string, firstTry bool, n int, wait time.Duration,
) (res *carillonv1.ClaimResponse, repeated bool, err error) {
	req := &carillonv1.ClaimRequest{
		Worker: r.worker.config.Name, ClaimId: id, Queues: r.worker.config.Queues, Weights: r.worker.weights,
		MaxExecutions: uint32(n), MaxBytes: uint32(r.worker.config.ClaimBytes), Wait: durationpb.New(wait), FirstTry: firstTry,
	}
	if r.worker.config.Lease > 0 {
		req.Lease = durationpb.New(r.worker.config.Lease)
	}
	ctx, cancel := context.WithTimeout(ctx, wait+3*tryTimeout)
	defer cancel()
	c := r.worker.client
	p := policy{identified: true, polls: true, try: wait + tryTimeout, retrying: func(failed *Error, address string, delay time.Duration) {
		req.FirstTry = false
		r.sayUnanswered(failed, address, delay)
	}}
	began := time.Now()
	res, err = unary(ctx, c, p, c.workers.Claim, req)
	if ctx.Err() == nil {
		r.metrics().claimAnswered(len(res.GetLeases()), time.Since(began), err)
	}
	return res, !req.FirstTry, err
}

// sayUnanswered tells at once that a claim failed and what comes next, but not again until one was answered. It runs on the
// goroutine of claims.
func (r *run) sayUnanswered(failed *Error, address string, delay time.Duration) {
	if r.unanswered {
		return
	}
	r.unanswered = true
	r.log.Warn("claim failed, trying until one is answered", "error", failed, "next", address, "delay", delay)
}

func (r *run) sayAnswered() {
	if r.unanswered {
		r.unanswered = false
		r.log.Info("claims are answered again")
	}
}

// reclaim asks for what the claim that the end of the run interrupted, if it was sent, may have been granted, to give it
// back at once.
func (r *run) reclaim(id string, n int) {
	if n == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(r.work, drainTimeout)
	defer cancel()
	res, _, err := r.claim(ctx, id, false, n, 0)
	if err != nil {
		r.log.Debug("last claim not settled", "error", err)
		return
	}
	r.release(res.GetLeases())
}

// isFinal reports whether a call must fail again: the request is at fault.
func isFinal(err error) bool {
	var failed *Error
	if !errors.As(err, &failed) || !failed.answered {
		return false
	}
	switch failed.Code {
	case connect.CodeInvalidArgument, connect.CodeUnauthenticated, connect.CodePermissionDenied,
		connect.CodeNotFound, connect.CodeFailedPrecondition, connect.CodeUnimplemented:
		return true
	default:
		return false
	}
}
