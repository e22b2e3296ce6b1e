package node

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/rpc"
)

// permitsTimeout bounds how long all words of one step of an asking may take. Each step has its own: a shard without a leader
// uses it up, and what the others took is to be told all the same, or nothing would move between them.
const permitsTimeout = time.Second

// permits gets for the shards led here what limits allow them: it carries the words of a dispatch.Asking.
type permits struct {
	wants   func() []dispatch.Want
	shards  []uint32
	shardOf func(tenant, jobID string) uint32
	doAll   func(ctx context.Context, cmds []rpc.ShardCommand) []rpc.Outcome
	logger  *slog.Logger
	wake    wake
	// asking is held while one is under way.
	asking sync.Mutex
}

func newPermits(n *Node) *permits {
	return &permits{
		wants: func() []dispatch.Want { return n.dispatcher.Wants() }, shards: n.slots.shards, shardOf: n.slots.shardOf,
		doAll: n.DoAll, logger: n.logger, wake: newWake(),
	}
}

// run asks as long as something is held back, until ctx ends.
func (p *permits) run(ctx context.Context) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-p.wake:
		}
		rest := time.Duration(0)
		for asking := p.ask(ctx); asking != nil; asking = p.ask(ctx) {
			rest = asking.Rest(rest)
			if p.rest(ctx, asking, rest) != nil {
				return nil
			}
		}
	}
}

// rest waits after an asking: that long, or until permits are to spare.
func (p *permits) rest(ctx context.Context, asking *dispatch.Asking, left time.Duration) error {
	for {
		err := pause(ctx, dispatch.AskingPace)
		if left -= dispatch.AskingPace; err != nil || left <= 0 || asking.Spares(p.wants()) {
			return err
		}
	}
}

// ask asks once for what is held back; nil: nothing is.
func (p *permits) ask(ctx context.Context) *dispatch.Asking {
	p.asking.Lock()
	defer p.asking.Unlock()
	wants := p.wants()
	if len(wants) == 0 {
		return nil
	}
	asking := dispatch.NewAsking(wants, p.shards, p.shardOf)
	if err := p.carry(ctx, asking); err != nil {
		p.logger.Debug("permits not asked for", "error", err)
	}
	return asking
}

// carry carries the words of an asking until it is over. The error says what did not arrive.
func (p *permits) carry(ctx context.Context, asking *dispatch.Asking) (err error) {
	for words := asking.Next(); len(words) > 0; words = asking.Next() {
		cmds, results := make([]rpc.ShardCommand, len(words)), make([]fsm.Result, len(words))
		for i, w := range words {
			cmds[i] = rpc.ShardCommand{Shard: w.Shard, Command: w.Command}
		}
		within, cancel := context.WithTimeout(ctx, permitsTimeout)
		for i, o := range p.doAll(within, cmds) {
			results[i], err = o.Result, errors.Join(err, errorOf(o))
		}
		cancel()
		asking.Answered(results)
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
