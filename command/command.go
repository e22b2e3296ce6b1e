// Package command turns any program into a Carillon worker by running it once per
// execution. It implements "carillon work".
//
// [Runner.Handle] is a [client.Handler]; claims, leases and heartbeats are left to the
// [client.Worker] that calls it:
//
//	runner, err := command.New(command.Config{Args: []string{"./send-mail"}, Logger: slog.Default()})
//	if err != nil {
//		return err
//	}
//	return client.NewWorker(c, client.WorkerConfig{Queues: []string{"mail"}}, runner.Handle).Run(ctx)
//
// A Runner is safe for concurrent use. Each call of Handle owns one process, its
// process group and the goroutines that read its output, and all of them have ended
// when Handle returns.
package command

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os/exec"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

// ExitTempFail is the exit code with which a program snoozes its execution: nothing
// failed, but it should run again later. It is EX_TEMPFAIL from sysexits.h.
const ExitTempFail = 75

// Config specifies the program to run and how to interpret its exit code. Args and
// Logger are required.
type Config struct {
	// Args holds the program and its arguments. A program name without a slash is
	// looked up in PATH.
	Args []string
	// Timeout is how long the program may run before it is sent SIGTERM. Default: no
	// limit.
	Timeout time.Duration
	// KillAfter is the time between SIGTERM and SIGKILL. Default: 0.
	KillAfter time.Duration
	// TempFailDelay is the delay before the next attempt after ExitTempFail. Default:
	// 0.
	TempFailDelay time.Duration
	// FatalCodes lists exit codes, 1 to 255, that mean a permanent failure, which is
	// not retried. Default: none.
	FatalCodes []int
	// Address is the server address, passed to the program in CARILLON_ADDR.
	Address string
	// Logger receives the program's standard error and a record of how each run ended.
	Logger *slog.Logger
}

// Runner runs a program once per execution. Create one with [New].
type Runner struct{ config Config }

// New returns a Runner, or an error if the configuration is invalid. If the program
// does not exist or cannot be executed, the error wraps an [*exec.Error].
func New(config Config) (*Runner, error) {
	switch {
	case len(config.Args) == 0:
		return nil, errors.New("args: no program was given")
	case config.Timeout < 0:
		return nil, fmt.Errorf("timeout: must not be negative, is %s", config.Timeout)
	case config.KillAfter < 0:
		return nil, fmt.Errorf("kill-after: must not be negative, is %s", config.KillAfter)
	case config.TempFailDelay < 0:
		return nil, fmt.Errorf("tempfail-delay: must not be negative, is %s", config.TempFailDelay)
	}
	for _, code := range config.FatalCodes {
		if code < 1 || code > 255 {
			return nil, fmt.Errorf("fatal-exit: want 1 to 255, is %d", code)
		}
	}
	if slices.Contains(config.FatalCodes, ExitTempFail) {
		return nil, fmt.Errorf("fatal-exit: %d is reserved for requesting another attempt", ExitTempFail)
	}
	path, err := exec.LookPath(config.Args[0])
	if err != nil {
		return nil, fmt.Errorf("find program: %w", err)
	}
	if err := checkScript(path); err != nil {
		return nil, fmt.Errorf("check program: %w", &exec.Error{Name: config.Args[0], Err: err})
	}
	return &Runner{config: config}, nil
}

// errTimeout is the context's cause when Config.Timeout expires.
var errTimeout = errors.New("the program timed out")

// Handle is a [client.Handler] that runs the program. The program receives the payload
// on standard input and the execution's other fields in CARILLON_* environment
// variables. If it exits with code 0, its standard output is the result.
func (r *Runner) Handle(ctx context.Context, e *client.Execution) ([]byte, error) {
	log := r.config.Logger.With("execution", e.ID, "attempt", e.Attempt)
	began := time.Now()
	if r.config.Timeout > 0 {
		limited, cancel := context.WithTimeoutCause(ctx, r.config.Timeout, errTimeout)
		defer cancel()
		ctx = limited
	}
	cmd := exec.Command(r.config.Args[0], r.config.Args[1:]...)
	cmd.Env = environment(cmd.Environ(), e, r.config.Address)
	p, err := start(cmd, e.Payload, func(line string) { log.Info("stderr", "line", line) })
	if err != nil {
		log.Error("could not start program", "error", err)
		return nil, fmt.Errorf("start program: %w", err)
	}
	if err := p.end(ctx, r.config.KillAfter); err != nil {
		log.Warn("could not close the program's pipes cleanly", "error", err)
	}
	log = log.With("state", cmd.ProcessState, "took", time.Since(began).Round(time.Millisecond))
	if ctx.Err() != nil {
		log = log.With("stopped", context.Cause(ctx))
	}
	result, err := r.outcome(ctx, p)
	if err != nil && isFailure(ctx, p) {
		first, _, _ := strings.Cut(err.Error(), "\n") // the rest is standard error, which is already logged
		log.Warn("program failed", "error", first)
	} else {
		log.Info("program ended")
	}
	return result, err
}

// isFailure reports whether an unsuccessful run counts as a failure, as opposed to a
// snooze or being stopped by the worker.
func isFailure(ctx context.Context, p *process) bool {
	if ctx.Err() != nil {
		return errors.Is(context.Cause(ctx), errTimeout) || errors.Is(context.Cause(ctx), client.ErrAttemptTimeout)
	}
	return p.cmd.ProcessState.ExitCode() != ExitTempFail
}

// outcome converts the program's exit status to a handler's return values.
func (r *Runner) outcome(ctx context.Context, p *process) ([]byte, error) {
	code := p.cmd.ProcessState.ExitCode() // -1 if killed by a signal
	switch {
	case code == 0 && p.result.total > client.MaxResult:
		return nil, fmt.Errorf("result is too long: %d bytes of standard output, the limit is %d", p.result.total, client.MaxResult)
	case code == 0:
		return p.result.kept, nil
	case code == ExitTempFail && ctx.Err() == nil:
		return nil, client.SnoozeFor(r.config.TempFailDelay)
	}
	text := p.cmd.ProcessState.String()
	if meaning := meanings[code]; meaning != "" {
		text += " (" + meaning + ")"
	}
	err := errors.New(withStderrTail(text, p.last.String()))
	switch {
	case errors.Is(context.Cause(ctx), errTimeout):
		return nil, fmt.Errorf("timeout after %s: %w", r.config.Timeout, err)
	case errors.Is(context.Cause(ctx), client.ErrAttemptTimeout):
		return nil, fmt.Errorf("%w: %w", client.ErrAttemptTimeout, err)
	case ctx.Err() != nil:
		return nil, fmt.Errorf("stopped, %w: %w", context.Cause(ctx), err)
	case slices.Contains(r.config.FatalCodes, code):
		return nil, client.NonRetryable(err)
	}
	return nil, err
}

// meanings explains the exit codes that shells reserve.
var meanings = map[int]string{126: "a command cannot be executed", 127: "a command was not found"}

// withStderrTail appends the last line of standard error to text, followed by the
// whole tail if that has more lines.
func withStderrTail(text, tail string) string {
	tail = strings.TrimRight(tail, "\n")
	last := tail[strings.LastIndexByte(tail, '\n')+1:]
	if last == "" {
		return text
	}
	text += ": " + last
	if last != tail {
		text += "\nstandard error:\n" + tail
	}
	return text
}
