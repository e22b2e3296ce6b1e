package gateway

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// handoverWait is how long after a shard's first failure its requests are repeated, and handoverRetry is the pause between attempts.
	handoverWait  = time.Second
	handoverRetry = 20 * time.Millisecond
	// outageMemory is how long after its last failure a shard is assumed to have recovered.
	outageMemory = 5 * time.Second
)

// handovers hides from callers the moment in which a shard is between two leaders, as it is whenever a node stops or leaderships are
// balanced. It repeats requests that had no effect, but only at the beginning of an outage, so that a shard without a quorum does not
// slow down the batches that also concern others. The zero value is ready for concurrent use.
type handovers struct {
	mu      sync.Mutex
	outages map[uint32]outage
}

// outage is the period in which a shard's requests have failed.
type outage struct{ first, last time.Time }

// shouldRepeat records the result of an attempt, and reports whether to make another.
func (h *handovers) shouldRepeat(shardID uint32, err error, repeated bool) bool {
	unavailable, failed := errors.AsType[*shard.Unavailable](err)
	failed = failed && !shard.IsRetired(err) // no leader will follow
	if !failed && !repeated {
		return false
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	if !failed {
		delete(h.outages, shardID)
		return false
	}
	o, now := h.outages[shardID], time.Now()
	if !repeated && now.Sub(o.last) > outageMemory { // a slow attempt does not begin a new outage
		o.first = now
	}
	if h.outages == nil {
		h.outages = map[uint32]outage{}
	}
	h.outages[shardID] = outage{o.first, now}
	return !unavailable.Ambiguous && now.Add(unavailable.RetryAfter).Sub(o.first) < handoverWait
}

// propose sends commands, and sends again those that a handover has rejected.
func (h *handovers) propose(ctx context.Context, cmds []shard.Command, send shard.Sender) []shard.Outcome {
	return h.attempt(ctx, cmds, send, false)
}

func (h *handovers) attempt(ctx context.Context, cmds []shard.Command, send shard.Sender, repeated bool) []shard.Outcome {
	outcomes := send(ctx, cmds)
	var again []shard.Command
	var at []int
	for i := range outcomes {
		if h.shouldRepeat(cmds[i].Shard, outcomes[i].Err, repeated) {
			again, at = append(again, cmds[i]), append(at, i)
		}
	}
	if len(again) > 0 && pause(ctx) {
		for k, outcome := range h.attempt(ctx, again, send, true) {
			outcomes[at[k]] = outcome
		}
	}
	return outcomes
}

// call makes a request of one shard, and repeats it during a handover unless it reports that its result is final.
func (h *handovers) call(ctx context.Context, shard uint32, request func() (final bool, err error)) error {
	for repeated := false; ; repeated = true {
		if final, err := request(); !h.shouldRepeat(shard, err, repeated) || final || !pause(ctx) {
			return err
		}
	}
}

// pause waits before the next attempt. It returns false if the caller has no time for one.
func pause(ctx context.Context) bool {
	return loop.Sleep(ctx, handoverRetry) == nil && ctx.Err() == nil
}
