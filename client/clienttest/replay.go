package clienttest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/internal/journal"
)

// ForceReplays returns middleware that runs a handler again from the top after each new outcome of
// a durable call, as if its worker had crashed there. The replays use no attempts.
//
// If a replay does not make a durable call that an earlier run made, the handler is not
// deterministic: the test fails, and the execution becomes a dead letter.
//
//	config.Middleware = append(config.Middleware, clienttest.ForceReplays(t))
//	srv.Work(config, handler)
func ForceReplays(t testing.TB) client.Middleware {
	var requested sync.Map // the names that the latest complete run of each execution has used
	return func(next client.Handler) client.Handler {
		return func(ctx context.Context, e *client.Execution) ([]byte, error) {
			scope, ok := ctx.Value(journal.ScopeKey{}).(journal.Scope)
			if !ok {
				return next(ctx, e)
			}
			id, calls := e.ID, scope.Attempt()
			calls.ForceReplays(func() bool { return true })
			result, err := next(ctx, e)
			isFinished := !errors.Is(err, journal.ErrSuspended)
			if isFinished && err != nil && !errors.As(err, new(*journal.RecordedError)) {
				return result, err // an ordinary failure may come before the calls of an earlier run
			}
			names := calls.Requested()
			previous, _ := requested.Swap(id, names)
			if isFinished {
				requested.Delete(id) // a requeue may forget steps
			}
			before, _ := previous.([]string)
			if missing := without(before, names); len(missing) > 0 {
				err = fmt.Errorf("the handler of job %s is not deterministic: a replay left out the durable calls %q, and added %q; "+
					"put whatever may differ between runs into durable.Run",
					e.JobID, missing, without(names, before))
				t.Errorf("clienttest: %v", err)
				calls.FailPermanently(err)
			}
			return result, err
		}
	}
}

func without(names, others []string) []string {
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return slices.Contains(others, name) })
}
