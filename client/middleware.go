package client

import (
	"context"
	"fmt"
	"log/slog"
	"runtime/debug"
	"strings"
)

// Middleware wraps a Handler: it sees every execution before it and every end after it.
type Middleware = func(next Handler) Handler

// wrapped is the handler within its middleware, the first outermost. A panic of the handler is an error to them; one of
// their own is left to the worker.
func wrapped(h Handler, middleware []Middleware) Handler {
	if len(middleware) > 0 {
		h = recovering(h)
	}
	for i := len(middleware) - 1; i >= 0; i-- {
		h = middleware[i](h)
	}
	return h
}

// recovering makes an error of a panic.
func recovering(next Handler) Handler {
	return func(ctx context.Context, e *Execution) (result []byte, err error) {
		defer func() {
			if p := recover(); p != nil {
				result, err = nil, panicked(ctx, p)
			}
		}()
		return next(ctx, e)
	}
}

// panicked is the failure of a handler that panicked with p. A deferred function calls it.
func panicked(ctx context.Context, p any) error {
	Logger(ctx).Error("handler panicked", "panic", p)
	return fmt.Errorf("panic: %v\n%s", p, panicStack())
}

// panicStack is the first lines of the stack below the panic.
func panicStack() string {
	const lines = 20
	stack := strings.Split(string(debug.Stack()), "\n")
	for i, line := range stack {
		// What stands before it is the recovery's own; its second line is the runtime's file.
		if strings.HasPrefix(line, "panic(") && i+2 < len(stack) {
			stack = stack[i+2:]
			break
		}
	}
	return strings.Join(stack[:min(len(stack), lines)], "\n")
}

type loggerKey struct{}

// Logger is the worker's logger with the attributes worker, execution and attempt, from the context that a handler was
// given or one made of it; slog.Default() from any other.
func Logger(ctx context.Context) *slog.Logger {
	if e, ok := ctx.Value(loggerKey{}).(executionLogger); ok {
		return e.logger.With("execution", e.execution.id, "attempt", e.execution.attempt)
	}
	return slog.Default()
}

// executionLogger makes its logger when it is asked for: most executions log nothing.
type executionLogger struct {
	logger    *slog.Logger
	execution *Execution
}
