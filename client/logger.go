package client

import (
	"context"
	"io"
	"log/slog"

	"github.com/carillon-scheduler/carillon/client/internal/journal"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Logger returns the worker's logger with the attributes worker, execution and
// attempt, if ctx is or derives from a handler's context. Otherwise it returns
// [slog.Default].
//
// With [WorkerConfig.CaptureLogs], its records are also stored in the attempt's log:
// all from [slog.LevelInfo] up, and lower ones if the worker's logger prints them.
func Logger(ctx context.Context) *slog.Logger {
	e, ok := ctx.Value(scopeKey{}).(handlerScope)
	if !ok {
		return slog.Default()
	}
	logger := e.run.log.With("execution", e.execution.id, "attempt", e.execution.attempt)
	if log := e.execution.log; log != nil {
		return slog.New(newCaptureHandler(logger.Handler(), func(context.Context) *capturedLog { return log }))
	}
	return logger
}

// LogHandler wraps an application's own handler, so that records with a handler's
// context are also stored in that attempt's log, as those of [Logger] are:
//
//	slog.SetDefault(slog.New(client.LogHandler(slog.NewJSONHandler(os.Stderr, nil))))
//	slog.InfoContext(ctx, "sent", "to", address) // anywhere below a handler
//
// Without [WorkerConfig.CaptureLogs] it only passes records to next.
func LogHandler(next slog.Handler) slog.Handler { return newCaptureHandler(next, logOf) }

// LogWriter returns a writer whose lines are stored in the log of the attempt that ctx
// belongs to, for example to capture the output of a child process. Close it before the
// handler returns, which stores a last line that has no line break.
//
// The writer is safe for concurrent use, and never blocks or fails. Without
// [WorkerConfig.CaptureLogs] it discards everything.
func LogWriter(ctx context.Context, stream carillonv1.LogStream) io.WriteCloser {
	return &captureWriter{Log: logOf(ctx), Stream: stream}
}

// logOf returns the log of the attempt that ctx belongs to, or nil if none is captured.
func logOf(ctx context.Context) *capturedLog {
	if e, ok := ctx.Value(scopeKey{}).(handlerScope); ok {
		return e.execution.log
	}
	return nil
}

type scopeKey = journal.ScopeKey

// handlerScope is what a handler's context belongs to. Logger builds its logger from it on
// demand, because most executions log nothing.
type handlerScope struct {
	run       *run
	execution *Execution
}
