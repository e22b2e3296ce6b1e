package client

import (
	"context"
	"fmt"
	"runtime/debug"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/api/errorinfo"
)

// Middleware wraps a [Handler] to run code before and after every attempt, for example
// for logging or tracing. See [WorkerConfig.Middleware].
type Middleware = func(next Handler) Handler

// wrapped applies middleware to h, the first one outermost. Middleware sees a panic in
// the handler as an error. A panic in middleware is recovered by the worker.
func wrapped(h Handler, middleware []Middleware) Handler {
	if len(middleware) > 0 {
		h = settling(recovering(h))
	}
	for i := len(middleware) - 1; i >= 0; i-- {
		h = middleware[i](h)
	}
	return h
}

// recovering converts a panic in next to an error.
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

// panicked logs the panic value p and returns it as an error with a stack trace. It
// must be called from a deferred function.
func panicked(ctx context.Context, p any) error {
	stack := panicStack()
	logOf(ctx).SetMuted(false)
	Logger(ctx).Error("handler panicked", "panic", p, "stack", stack)
	return errorinfo.OfPanic(fmt.Errorf("panic: %v\n%s", p, stack), p)
}

// panicStack returns the top of the stack, starting at the function that panicked.
func panicStack() string {
	const lines = 20
	stack := strings.Split(string(debug.Stack()), "\n")
	for i, line := range stack {
		// Skip the recovery's own frames and the two lines of the panic frame.
		if strings.HasPrefix(line, "panic(") && i+2 < len(stack) {
			stack = stack[i+2:]
			break
		}
	}
	return strings.Join(stack[:min(len(stack), lines)], "\n")
}
