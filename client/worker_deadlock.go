package client

import (
	"context"
	"log/slog"
	"sync"
	"time"
)

// deadlockAfter is how long all handlers may wait for results without a warning.
const deadlockAfter = 5 * time.Second

// resultWaits warns when all of a worker's handlers wait for other jobs, which the worker
// then has no slot to run. It is safe for concurrent use.
type resultWaits struct {
	slots int
	log   *slog.Logger

	mu sync.Mutex
	// calls counts each handler's waits, because it may have several goroutines.
	calls map[*Execution]int
	// warning is nil unless every slot is waiting.
	warning *time.Timer
}

// trackResultWait records that the handler which ctx belongs to, if any, waits for a result.
func trackResultWait(ctx context.Context) (done func()) {
	scope, ok := ctx.Value(scopeKey{}).(handlerScope)
	if !ok {
		return func() {}
	}
	scope.run.waits.add(scope.execution, 1)
	return func() { scope.run.waits.add(scope.execution, -1) }
}

func (w *resultWaits) add(e *Execution, calls int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.calls[e] += calls; w.calls[e] == 0 {
		delete(w.calls, e)
	}
	switch isFull := len(w.calls) >= w.slots; {
	case isFull && w.warning == nil:
		w.warning = time.AfterFunc(deadlockAfter, func() {
			w.log.Warn("every slot is waiting for the result of another job, which this worker therefore cannot run: "+
				"start those jobs as children with durable.Start, or give them a queue and a worker of their own", "slots", w.slots)
		})
	case !isFull && w.warning != nil:
		w.warning.Stop()
		w.warning = nil
	}
}
