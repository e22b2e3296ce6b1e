package archiver

import (
	"context"
	"fmt"
	"time"
)

const (
	// pruneEvery is measured by the node's clock, and pruneRetry in real time.
	pruneEvery = time.Hour
	pruneRetry = time.Minute
)

// pruner applies the retention while this node is the controller.
type pruner struct {
	*shared
	// dueMS is the time of the first round after which the history is pruned again, and retryAt follows a failure.
	dueMS   int64
	retryAt time.Time
}

// run goes by the time of the last successful round, whose clock was trusted. It begins once there is a recovery point.
func (p *pruner) run(ctx context.Context) {
	for p.wakePruner.Wait(ctx) {
		h, nowMS := p.history.Load(), p.roundMS.Load()
		switch {
		case !p.IsController():
			p.failures.set(pruning, nil)
		case h == nil || nowMS == 0 || nowMS < p.dueMS || time.Now().Before(p.retryAt):
		case p.ledger.recoveryPoint(p.Local.Map.Shards()) != 0:
			err := h.Prune(ctx, nowMS, p.Retention)
			if err != nil {
				err, p.retryAt = fmt.Errorf("prune %s: %w", p.location, err), time.Now().Add(pruneRetry)
			} else {
				p.dueMS = nowMS + pruneEvery.Milliseconds()
			}
			p.failures.note(ctx, pruning, err)
		}
	}
}
