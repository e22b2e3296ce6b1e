package maintenance

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/rpc"
)

// permitsTimeout bounds how long all words of one step of an asking may take. Each step has its own: a shard without a leader
// uses it up, and what the others took is to be told all the same, or nothing would move between them.
const permitsTimeout = time.Second

// Permits gets for the shards led here what limits allow them: it carries the words of a dispatch.Asking.
type Permits struct {
	wants   func() []dispatch.Want
	shards  []uint32
	shardOf func(tenant, jobID string) uint32
	doAll   func(ctx context.Context, cmds []rpc.ShardCommand) []rpc.Outcome
	logger  *slog.Logger
	wake    loop.Signal
	// exchange is held while one is under way.
	mu sync.Mutex
}

// NewPermits returns the permits of the shards in local.
func NewPermits(local *hosted.Shards, proposer rpc.Proposer, logger *slog.Logger) *Permits {
	return &Permits{
		wants: func() []dispatch.Want { return local.Dispatcher.Wants() }, shards: local.Slots.IDs, shardOf: local.Slots.ShardOf,
		doAll: proposer.DoAll, logger: logger, wake: loop.NewSignal(),
	}
}

// Starved is called when a limit holds executions back. It never blocks.
func (p *Permits) Starved() { p.wake.Notify() }

// Run asks as long as something is held back, until ctx ends.
func (p *Permits) Run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.wake:
		}
		rest := time.Duration(0)
		for exchange := p.Ask(ctx); exchange != nil; exchange = p.Ask(ctx) {
			rest = exchange.Rest(rest)
			if p.rest(ctx, exchange, rest) != nil {
				return nil
			}
		}
	}
}

// rest waits after an asking: that long, or until permits are to spare.
func (p *Permits) rest(ctx context.Context, exchange *dispatch.Asking, left time.Duration) error {
	for {
		err := loop.Sleep(ctx, dispatch.AskingPace)
		if left -= dispatch.AskingPace; err != nil || left <= 0 || exchange.Spares(p.wants()) {
			return err
		}
	}
}

// Ask asks once for what is held back; nil: nothing is.
func (p *Permits) Ask(ctx context.Context) *dispatch.Asking {
	p.mu.Lock()
	defer p.mu.Unlock()
	wants := p.wants()
	if len(wants) == 0 {
		return nil
	}
	exchange := dispatch.NewAsking(wants, p.shards, p.shardOf)
	if err := p.carry(ctx, exchange); err != nil {
		p.logger.Debug("permits not asked for", "error", err)
	}
	return exchange
}

// carry carries the words of an asking until it is over. The error says what did not arrive.
func (p *Permits) carry(ctx context.Context, exchange *dispatch.Asking) (err error) {
	for messages := exchange.Next(); len(messages) > 0; messages = exchange.Next() {
		cmds, results := make([]rpc.ShardCommand, len(messages)), make([]fsm.Result, len(messages))
		for i, w := range messages {
			cmds[i] = rpc.ShardCommand{Shard: w.Shard, Command: w.Command}
		}
		within, cancel := context.WithTimeout(ctx, permitsTimeout)
		for i, o := range p.doAll(within, cmds) {
			results[i], err = o.Result, errors.Join(err, errorOf(o))
		}
		cancel()
		exchange.Answered(results)
	}
	return err
}

// errorOf is what went wrong with all of a command; that a limit is another one by now goes with its item.
func errorOf(o rpc.Outcome) error {
	if o.Err == nil && o.Result.Refusal != nil {
		return fmt.Errorf("refused: %s", o.Result.Refusal.Message)
	}
	return o.Err
}
