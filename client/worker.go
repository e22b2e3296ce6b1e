package client

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
)

// Handler runs one attempt of an execution. A worker calls it concurrently, from up to
// [WorkerConfig.Concurrency] goroutines.
//
// Returning a nil error completes the execution and stores result, which may be nil.
// Returning an error or panicking fails the attempt, and the job's retry policy
// decides what happens next. Use [NonRetryable], [RetryAfter], [SnoozeUntil],
// [SnoozeFor] or [Release] for other outcomes.
//
// ctx is cancelled when the lease is lost, the execution is cancelled, the attempt times
// out, or the worker's shutdown grace period ends; [context.Cause] returns
// [ErrLeaseLost], [ErrCancelled], [ErrAttemptTimeout] or [ErrShutdown]. The handler must
// then return promptly: the worker waits for it, and keeps renewing a lease that it still
// has, so that no retry runs beside it. See [WorkerConfig.StuckAfter] for handlers that do not.
//
// If the signal that stops the worker also ends a subprocess, as Ctrl-C does, and the
// handler's error wraps its [os/exec.ExitError], the attempt counts as interrupted by the
// shutdown instead of failed.
type Handler func(ctx context.Context, e *Execution) (result []byte, err error)

// WorkerConfig configures a [Worker]. Only Queues is required.
type WorkerConfig struct {
	// Queues lists the queues to claim from, 1 to 64 of them.
	Queues []string
	// Weights gives queues a relative weight from 1 to 1,000; the default is 1. With
	// weights 3 and 1, the first queue supplies three of every four executions while
	// both have work ready.
	Weights map[string]int
	// Name identifies the worker in execution history. Default: the host name and
	// process id.
	Name string
	// Concurrency is the maximum number of handlers that run at once. Default: 10.
	Concurrency int
	// ClaimBatch is the maximum number of executions per claim request, 1 to 1,000.
	// Default: Concurrency plus Prefetch, capped at 1,000.
	ClaimBatch int
	// ClaimBytes limits the total size of the executions in one claim, up to 32 MiB. A
	// claim always returns at least one execution if any is ready. Default: the
	// server's limit of 3 MiB.
	ClaimBytes int
	// Prefetch limits how many executions a busy worker claims beyond Concurrency, up to 1,000.
	// The worker takes only as many as it expects to start within a few round trips, and
	// releases one that waits longer. Default: 250, or none if Gate is set. A negative value
	// turns prefetching off.
	Prefetch int
	// Middleware wraps the handler. The first element is the outermost.
	Middleware []Middleware
	// Metrics, if set, receives the worker's metrics. See [NewMetrics].
	Metrics *Metrics
	// Lease is how long the worker may go without a heartbeat before it loses an
	// execution, from 1 second to 24 hours. Default: each job's own lease duration.
	Lease time.Duration
	// Wait is how long a claim long-polls for work, up to 60 seconds. A claim is
	// renewed after 55 seconds at most, before a proxy would time out. Default: 30 seconds.
	Wait time.Duration
	// Gate, if set, is called before each claim with the number of free slots, and
	// returns how many executions to claim. Use it to stop claiming while a dependency
	// is down. It should block until it can return at least 1 or ctx ends; if it
	// returns less, it is called again a second later. Executions from a claim that
	// was already in flight still reach the handler, which can [Release] them.
	Gate func(ctx context.Context, free int) int
	// Grace is the graceful shutdown period: how long running handlers may continue
	// after Run's context is cancelled. If the server is unreachable, the worker keeps
	// trying to report their outcomes until the grace period is over and 10 seconds
	// have passed since the last handler returned. Default: 20 seconds. A negative
	// value means no grace period.
	Grace time.Duration
	// Hurry, when closed, ends the grace period early, for example on a second
	// interrupt signal. If it is already closed at shutdown, there is no grace period.
	// Closing it does not by itself stop the worker. Default: nil.
	Hurry <-chan struct{}
	// Logger receives failed attempts, lost leases, panics and failed calls. Retries
	// of a failing claim are logged once, and again on recovery. Default: the logger
	// passed to [WithLogger], or else [slog.Default].
	Logger *slog.Logger
	// QuietFailures turns off the warning logged for each failed attempt. Set it if
	// the handler or a middleware logs failures itself.
	QuietFailures bool
	// CaptureLogs stores what handlers write to [Logger], [LogHandler] and [LogWriter]
	// with their attempts, where the console and [Client.GetExecutionLogs] show it. Lines
	// normally arrive within a second. Logging never blocks or fails an attempt: of a long
	// log, the first 16 KiB and the last 48 KiB are kept.
	CaptureLogs bool
	// StuckAfter is how long a handler may continue after its context has ended before it
	// is logged and counted as stuck. If the attempt has timed out, its retry waits no longer
	// than this. Default: 10 seconds after an attempt timeout, and otherwise 5 minutes.
	StuckAfter time.Duration
	// MaxStuck is the number of stuck handlers at which Run shuts down and returns
	// [ErrWorkerStuck]. Default and maximum: Concurrency. A negative value means never.
	MaxStuck int
	// WaitForUpgrade is how long a job waits for a newer worker, without using attempts,
	// if [Mux] lacks its handler. At most 7 days. Default: one hour. A negative value
	// fails the attempt at once.
	WaitForUpgrade time.Duration
	// Linger is how long a handler whose durable calls are all waiting stays in memory before
	// it is suspended, at most 60 seconds. It does not linger for a sleep that ends later, while
	// the worker stops or has no free slot, or in the second half of its attempt timeout.
	// Default: 1 second. A negative value turns lingering off.
	Linger time.Duration
	// HealthAddress is a host and port, such as ":8081", on which Run serves [Worker.Health] at
	// GET /healthz. Default: none.
	HealthAddress string
	// HealthCheck, if set, adds a condition of the application to [Worker.Health]. It must not
	// block, and should fail only if restarting the worker can help.
	HealthCheck func() error
	// OnDeadLetter, if set, is called when the server has confirmed that an attempt's outcome
	// made its execution a dead letter, or failed its workflow step permanently. Use it to report
	// to an error tracker. It gets the handler's error, and the values of its context. Calls may
	// be concurrent, and Run waits for them.
	OnDeadLetter func(ctx context.Context, e *Execution, err error)
}

// Worker claims executions from queues and runs a [Handler] for each. It renews their
// leases with heartbeats while they run and reports their outcomes to the server.
// Create one with [NewWorker] and start it with [Worker.Run].
type Worker struct {
	client  *Client
	config  WorkerConfig
	handler Handler
	// invalid is the validation error for the configuration or the handler, or nil.
	invalid *Error
	weights map[string]uint32
	running *activeRuns
}

// NewWorker returns a worker that runs handler for the executions in config.Queues. An
// invalid configuration or a nil handler is reported by [Worker.Validate] and
// [Worker.Run].
func NewWorker(c *Client, config WorkerConfig, handler Handler) *Worker {
	if config.Name == "" {
		config.Name = defaultName()
	}
	if config.Concurrency == 0 {
		config.Concurrency = 10
	}
	if config.Prefetch == 0 && config.Gate == nil {
		config.Prefetch = defaultPrefetch
	}
	if config.ClaimBatch == 0 {
		config.ClaimBatch = min(config.Concurrency+max(0, config.Prefetch), 1000)
	}
	if config.Wait == 0 {
		config.Wait = 30 * time.Second
	}
	if config.Grace == 0 {
		config.Grace = 20 * time.Second
	}
	config.MaxStuck = min(cmp.Or(config.MaxStuck, config.Concurrency), config.Concurrency)
	config.WaitForUpgrade = cmp.Or(config.WaitForUpgrade, time.Hour)
	config.Linger = cmp.Or(config.Linger, time.Second)
	if config.Logger == nil {
		config.Logger = c.options.workerLogger
	}
	return &Worker{
		client: c, config: config, handler: handler, invalid: config.validate(handler), weights: config.weights(),
		running: &activeRuns{runs: map[*run]bool{}},
	}
}

// Validate checks the worker's configuration without running it. It returns nil, or an
// [ErrInvalid] error that names the field.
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
	case c.Prefetch > 1000:
		return invalid("prefetch", "want at most 1,000, is %d", c.Prefetch)
	case c.ClaimBatch < 1 || c.ClaimBatch > 1000:
		return invalid("claim batch", "want 1 to 1,000, is %d", c.ClaimBatch)
	case c.ClaimBytes < 0 || c.ClaimBytes > 32<<20:
		return invalid("claim bytes", "want at most 32 MiB, is %d", c.ClaimBytes)
	case c.Lease != 0 && (c.Lease < time.Second || c.Lease > 24*time.Hour):
		return invalid("lease", "want 1 s to 24 h, is %s", c.Lease)
	case c.Wait < 0 || c.Wait > time.Minute:
		return invalid("wait", "want at most 60 s, is %s", c.Wait)
	case c.StuckAfter < 0:
		return invalid("stuck after", "must not be negative, is %s", c.StuckAfter)
	case c.WaitForUpgrade > 7*24*time.Hour:
		return invalid("wait for upgrade", "want at most 7 days, is %s", c.WaitForUpgrade)
	case c.Linger > time.Minute:
		return invalid("linger", "want at most 60 s, is %s", c.Linger)
	case c.HealthAddress != "" && !isListenAddress(c.HealthAddress):
		return invalid("health address", "want a host and port, such as :8081, is %q", c.HealthAddress)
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

func isListenAddress(address string) bool {
	_, port, err := net.SplitHostPort(address)
	if err == nil {
		_, err = strconv.ParseUint(port, 10, 16)
	}
	return err == nil
}

// weights converts Weights to the type used in claim requests.
func (c WorkerConfig) weights() map[string]uint32 {
	weights := make(map[string]uint32, len(c.Weights))
	for queue, weight := range c.Weights {
		weights[queue] = uint32(weight)
	}
	return weights
}

// defaultName returns the host name, with characters that worker names do not allow
// replaced, followed by the process id.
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

// Run claims and runs executions until ctx is cancelled or the server permanently
// rejects a claim. It keeps retrying while the server is unreachable or, if the client
// has a token, refuses it, so that it recovers when the token is replaced. [ErrTLS] ends Run
// only on the first claim, where it points to a wrong configuration.
//
// Run then shuts down gracefully. It stops claiming, gives running handlers
// [WorkerConfig.Grace] to finish, cancels their contexts with [ErrShutdown] and waits
// for them to return. Unfinished executions are released without counting an attempt, except
// that those of a job with only one attempt, or with [Job.AtMostOnce], become dead letters.
//
// Run returns nil if ctx was cancelled, even if work was left unfinished. Otherwise it
// returns the server's error, [ErrWorkerStuck], or the error of [Worker.Validate]. Run
// may be called again, and concurrently.
func (w *Worker) Run(ctx context.Context) error {
	if err := w.Validate(); err != nil {
		return fmt.Errorf("run worker: %w", err)
	}
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	// The limit of stuck handlers can also be reached during the shutdown, so it has a context of its own.
	stuck, reportStuck := context.WithCancelCause(context.Background())
	defer reportStuck(nil)
	context.AfterFunc(stuck, stop)
	r := newRun(ctx, w, reportStuck)
	if err := w.running.join(r); err != nil {
		r.stop()
		return fmt.Errorf("run worker: %w", err)
	}
	defer w.running.leave(r)
	r.background.Go(r.beats)
	if w.config.CaptureLogs {
		r.background.Go(func() { r.logs.run(r.work) })
	}
	err := r.claims(ctx)
	for _, d := range r.runQueue.clear() {
		r.giveBack(d)
	}
	unwatch := context.AfterFunc(stuck, func() {
		r.log.Error("the worker is stopping", "error", context.Cause(stuck))
		close(r.stuck.abandon)
	})
	defer unwatch()
	r.stop()
	return cmp.Or(err, context.Cause(stuck))
}

// isFinal reports whether the server rejected the request itself, so that a retry
// would fail too.
func isFinal(err error) bool {
	var failed *Error
	if !errors.As(err, &failed) || !failed.fromServer {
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
