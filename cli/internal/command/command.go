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
// when Handle returns. The exception is a background process that a shell script has
// detached from its output; see [Runner.Handle].
package command

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/errorinfo"
	"github.com/carillon-scheduler/carillon/internal/base/stopping"
)

// ExitTempFail is the exit code with which a program snoozes its execution: nothing
// failed, but it should run again later. It is EX_TEMPFAIL from sysexits.h.
const ExitTempFail = 75

// scriptType is the content type of converted crontab lines.
const scriptType = "text/x-shellscript"

// Config specifies the program to run and how to interpret its exit code. Args and
// Logger are required.
type Config struct {
	// Args holds the program and its arguments. A program name without a slash is
	// looked up in PATH.
	Args []string
	// Timeout is how long the program may run before it is sent SIGTERM. Default: no
	// limit.
	Timeout time.Duration
	// KillAfter is the time between SIGTERM and SIGKILL. The worker's
	// [client.WorkerConfig.StuckAfter] must be longer. Default: 0.
	KillAfter time.Duration
	// TempFailDelay is the delay before the next attempt after ExitTempFail. Default:
	// 0.
	TempFailDelay time.Duration
	// FatalCodes lists exit codes, 1 to 255, that mean a permanent failure, which is
	// not retried. Default: none.
	FatalCodes []int
	// AtMostOnce never starts the program twice for one execution, as under cron. Every
	// failure is permanent, including ExitTempFail and being stopped by a shutdown. If a
	// job allows several attempts, all but the first fail without running the program,
	// even after a requeue. Default: false.
	AtMostOnce bool
	// Session sets the program's environment, directory and user. Default: those of the
	// worker.
	Session *Session
	// NoResult leaves the result empty, for a program whose standard output is only a log.
	// Default: false.
	NoResult bool
	// LogStdout copies each line of standard output to Logger too. Default: false.
	LogStdout bool
	// Items maps the name of a workflow step to ancestors whose items it gets, as JSON lines
	// in the file CARILLON_ITEMS_FILE. Only the worker's user can read that. Default: none.
	Items map[string][]string
	// Address is the server address, passed to the program in CARILLON_ADDR.
	Address string
	// Logger receives the program's standard error and a record of how each run ended.
	Logger *slog.Logger
}

// Runner runs a program once per execution. Create one with [New].
type Runner struct {
	config Config
	starts *startFailures
}

// New returns a Runner, or an error if the configuration is invalid. If the program
// does not exist or cannot be executed, the error wraps an [*os/exec.Error].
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
	if err := checkProgram(config.Args[0]); err != nil {
		return nil, err
	}
	return &Runner{config: config, starts: new(startFailures)}, nil
}

// errTimeout is the context's cause when Config.Timeout expires.
var errTimeout = errors.New("the program timed out")

// errRepeat fails an attempt that Config.AtMostOnce rules out.
var errRepeat = errors.New("not started: an earlier attempt may have run the program, and this worker runs it at most once; " +
	"trigger the job to run it again")

// Handle is a [client.Handler] that runs the program. The program receives the payload
// on standard input and the execution's other fields in CARILLON_* environment
// variables. If it exits with code 0, its standard output is the result, without its
// middle if it exceeds [client.MaxResult]. Otherwise the error has the end of its output.
// With [client.WorkerConfig.CaptureLogs], both streams are also stored as the attempt's log.
//
// Processes that the program leaves in the background are killed. With Config.AtMostOnce
// or the content type text/x-shellscript they continue as under cron, and Handle waits for
// those that share the program's output.
func (r *Runner) Handle(ctx context.Context, e *client.Execution) ([]byte, error) {
	log := r.config.Logger.With("execution", e.ID, "attempt", e.Attempt)
	if !r.config.AtMostOnce {
		return r.run(ctx, e, log)
	}
	// With a single attempt, only a requeue raises the attempt number.
	if e.Attempt > 1 && e.MaxAttempts > 1 {
		log.Warn("program not started, because an earlier attempt may have run it")
		return nil, client.NonRetryable(errRepeat)
	}
	result, err := r.run(ctx, e, log)
	if err != nil {
		return nil, client.NonRetryable(err)
	}
	return result, nil
}

func (r *Runner) run(ctx context.Context, e *client.Execution, log *slog.Logger) ([]byte, error) {
	began := time.Now()
	if r.config.Timeout > 0 {
		limited, cancel := context.WithTimeoutCause(ctx, r.config.Timeout, errTimeout)
		defer cancel()
		ctx = limited
	}
	cmd, err := r.config.command(e)
	if err != nil {
		return nil, fmt.Errorf("start program: %w", err)
	}
	if ancestors := r.config.Items[e.Step]; len(ancestors) > 0 {
		path, err := saveItems(ctx, e, ancestors)
		if err != nil {
			log.Error("could not fetch the items", "error", err)
			return nil, fmt.Errorf("fetch items: %w", err)
		}
		defer os.Remove(path) // the program may have done that
		cmd.Env = append(cmd.Env, prefix+"ITEMS_FILE="+path)
	}
	p, err := start(ctx, cmd, r.streams(e, log))
	r.starts.record(err)
	if err != nil {
		log.Error("could not start program", "error", err)
		return nil, fmt.Errorf("start program: %w", err)
	}
	if p.tetherErr != nil {
		log.Debug("the program's children would survive if the worker were killed", "error", p.tetherErr)
	}
	if err := p.end(ctx, r.config.KillAfter, r.config.AtMostOnce || e.ContentType == scriptType); err != nil {
		log.Warn("could not close the program's pipes cleanly", "error", err)
	}
	log = log.With("state", cmd.ProcessState, "took", time.Since(began).Round(time.Millisecond))
	stopped := context.Cause(ctx)
	if stopped == nil && !p.succeeded() && !r.snoozes(p) && stopping.Ended(ctx, cmd.ProcessState) {
		stopped = client.ErrShutdown
	}
	if stopped != nil {
		log = log.With("stopped", stopped)
	}
	result, err := r.outcome(p, stopped)
	switch {
	case err != nil && r.isFailure(p, stopped):
		first, _, _ := strings.Cut(err.Error(), "\n")
		log.Warn("program failed", "error", first)
	case err == nil && p.result.truncated() && !r.config.NoResult:
		log.Warn("program ended, and its result was truncated", "bytes", p.result.total, "limit", client.MaxResult)
	default:
		log.Info("program ended")
	}
	return result, err
}

func (r *Runner) streams(e *client.Execution, log *slog.Logger) streams {
	return streams{
		stdin: e.Payload, isForOtherUser: r.config.Session != nil && r.config.Session.User != nil,
		stderr: func(line []byte) { log.Info("stderr", "line", string(line)) },
		stdout: func(line []byte) {
			if r.config.LogStdout {
				log.Info("stdout", "line", string(line))
			}
		},
	}
}

// snoozes reports whether the program asked for a later attempt, and may have one.
func (r *Runner) snoozes(p *process) bool {
	return p.cmd.ProcessState.ExitCode() == ExitTempFail && !r.config.AtMostOnce
}

// isFailure reports whether an unsuccessful run counts as a failure, as opposed to a
// snooze or an interruption. stopped is why the program was stopped, or nil.
func (r *Runner) isFailure(p *process, stopped error) bool {
	switch {
	case stopped == nil:
		return !r.snoozes(p)
	case errors.Is(stopped, client.ErrShutdown):
		return r.config.AtMostOnce
	}
	return errors.Is(stopped, errTimeout) || errors.Is(stopped, client.ErrAttemptTimeout)
}

// outcome converts the program's exit status to a handler's return values.
func (r *Runner) outcome(p *process, stopped error) ([]byte, error) {
	switch {
	case p.terminated && errors.Is(stopped, client.ErrAttemptTimeout): // too late to succeed
	case p.succeeded() && r.config.NoResult:
		return nil, nil
	case p.succeeded():
		return p.result.bytes(), nil
	case r.snoozes(p) && stopped == nil:
		return nil, client.SnoozeFor(r.config.TempFailDelay)
	}
	code, status := p.cmd.ProcessState.ExitCode(), p.cmd.ProcessState.String()
	if p.backgroundStopped {
		status += " (background processes were still running)"
	} else if meaning := meanings[code]; meaning != "" {
		status += " (" + meaning + ")"
	}
	text := withOutput(status, p.result.tail.text(maxStdoutTail), p.stderr.text(maxStderrTail))
	err := errorinfo.WithType(errors.New(text), p.cmd.ProcessState.String())
	switch {
	case errors.Is(stopped, errTimeout):
		return nil, fmt.Errorf("timeout after %s: %w", r.config.Timeout, err)
	case errors.Is(stopped, client.ErrAttemptTimeout):
		return nil, fmt.Errorf("%w: %w", client.ErrAttemptTimeout, err)
	case errors.Is(stopped, client.ErrShutdown):
		return nil, client.Release(fmt.Errorf("stopped, %w: %w", stopped, err)) // Config.AtMostOnce overrides this
	case stopped != nil:
		return nil, fmt.Errorf("stopped, %w: %w", stopped, err)
	case slices.Contains(r.config.FatalCodes, code):
		return nil, client.NonRetryable(err)
	}
	return nil, err
}

// meanings explains the exit codes that shells reserve.
var meanings = map[int]string{126: "a command cannot be executed", 127: "a command was not found"}
