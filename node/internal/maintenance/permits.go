package maintenance

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/shard"
)

// permitsTimeout limits one step of a permit exchange. Each step has its own timeout, because a shard without a leader uses all
// of it. The next step must still report what the other shards accepted, or no permits would move between them.
const permitsTimeout = time.Second

// Permits obtains rate and concurrency permits for the shards that this node leads. A shares.Asking produces the commands that
// pass between those shards and each limit's coordinator, and Permits proposes them.
type Permits struct {
	wants    func() []shares.Want
	shards   *shard.LiveMap
	doAll    func(ctx context.Context, cmds []shard.Command) []shard.Outcome
	failures *Failures
	wake     loop.Signal
	// mu is held during an exchange, so that only one runs at a time.
	mu sync.Mutex
}

// NewPermits returns a Permits for the shards in local.
func NewPermits(local *hosted.Shards, proposer shard.Proposer, failures *Failures) *Permits {
	return &Permits{
		wants: func() []shares.Want { return local.Dispatcher.Wants() }, shards: local.Map,
		doAll: proposer.DoAll, failures: failures, wake: loop.NewSignal(),
	}
}

// Starved wakes Run. The dispatcher calls it when a limit throttles executions. It never blocks.
func (p *Permits) Starved() { p.wake.Notify() }

// Run repeats the permit exchange whenever the dispatcher has demand for permits, until ctx ends.
func (p *Permits) Run(ctx context.Context) error {
	for p.wake.Wait(ctx) {
		rest := time.Duration(0)
		for exchange := p.Ask(ctx); exchange != nil; exchange = p.Ask(ctx) {
			rest = exchange.Rest(rest)
			if p.backOff(ctx, exchange, rest) != nil {
				return nil
			}
		}
	}
	return nil
}

// backOff waits between two exchanges. It returns after left, or earlier if a shard has permits to spare.
func (p *Permits) backOff(ctx context.Context, exchange *shares.Asking, left time.Duration) error {
	for {
		err := loop.Sleep(ctx, dispatch.AskingPace)
		if left -= dispatch.AskingPace; err != nil || left <= 0 || exchange.Spares(p.wants()) {
			return err
		}
	}
}

// Ask runs one exchange for the dispatcher's current demand and returns it. It returns nil if there is no demand.
func (p *Permits) Ask(ctx context.Context) *shares.Asking {
	p.mu.Lock()
	defer p.mu.Unlock()
	wants := p.wants()
	if len(wants) == 0 {
		return nil
	}
	m := p.shards.Current()
	exchange := shares.NewAsking(wants, m.Shards(), m.ShardOf)
	exchange.SetMapVersion(m.Version())
	if err := p.runExchange(ctx, exchange); err != nil {
		p.failures.report(ctx, workPermits, "could not obtain permits for limited queues; will retry", "error", err)
	}
	return exchange
}

// runExchange proposes the commands of an exchange, step by step, until it is complete. It returns the errors of all commands
// that failed.
func (p *Permits) runExchange(ctx context.Context, exchange *shares.Asking) (err error) {
	for messages := exchange.Next(); len(messages) > 0; messages = exchange.Next() {
		cmds, results := make([]shard.Command, len(messages)), make([]result.Result, len(messages))
		for i, w := range messages {
			cmds[i] = shard.Command{Shard: w.Shard, Command: w.Command}
		}
		within, cancel := context.WithTimeout(ctx, permitsTimeout)
		for i, o := range p.doAll(within, cmds) {
			if !shard.IsRetired(o.Err) { // the next exchange uses the new map
				results[i], err = o.Result, errors.Join(err, errorOf(o))
			}
		}
		cancel()
		exchange.Answered(results)
	}
	return err
}

// errorOf returns the error of a command that failed as a whole. A limit that has changed in the meantime is not an error here:
// it is reported in the result of its item.
func errorOf(o shard.Outcome) error {
	if o.Err == nil && o.Result.Refusal != nil {
		return fmt.Errorf("refused: %s", o.Result.Refusal.Message)
	}
	return o.Err
}
