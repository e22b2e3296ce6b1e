package sim

import (
	"time"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	"github.com/carillon-scheduler/carillon/shard"
)

// asker requests the permits that a node's shards lack, one request at a time, with the core of the real implementation. Its
// messages between shards may be lost, delayed or duplicated.
type asker struct {
	n *node
	// busy is set while a round of requests is in flight or scheduled.
	busy bool
	// rest is the delay before the next round.
	rest time.Duration
}

// wake schedules a round of requests. The dispatcher calls it when executions are throttled for lack of permits.
func (a *asker) wake() {
	if !a.busy {
		a.busy = true
		a.n.after(a.n.c.between(1, millisecond), a.ask)
	}
}

func (a *asker) ask() {
	wants := a.n.dispatcher.real.Wants()
	if len(wants) == 0 {
		a.busy, a.rest = false, 0
		return
	}
	a.n.c.count(PermitsAsked)
	m := a.n.shards.Current()
	asking := shares.NewAsking(wants, m.Shards(), m.ShardOf)
	asking.SetMapVersion(m.Version())
	a.carry(asking)
}

// carry sends the next batch of messages in a round of permit requests. It gives up on responses after one second.
func (a *asker) carry(asking *shares.Asking) {
	words := asking.Next()
	if len(words) == 0 {
		a.rest = asking.Rest(a.rest)
		a.askAfter(asking, a.rest)
		return
	}
	results, left := make([]result.Result, len(words)), len(words)
	goOn := func() {
		left = 0
		asking.Answered(results)
		a.carry(asking)
	}
	a.n.after(second, func() {
		if left > 0 {
			goOn()
		}
	})
	for i, w := range words {
		came := false
		a.say(w, func(r result.Result) {
			if came || left == 0 || a.n.permits != a {
				return
			}
			results[i], came = r, true
			if left--; left == 0 {
				goOn()
			}
		})
	}
}

// askAfter starts the next round after the delay left, or earlier if there are spare permits.
func (a *asker) askAfter(last *shares.Asking, left time.Duration) {
	a.n.after(dispatch.AskingPace.Microseconds(), func() {
		if left -= dispatch.AskingPace; left <= 0 || last.Spares(a.n.dispatcher.real.Wants()) {
			a.ask()
			return
		}
		a.askAfter(last, left)
	})
}

// say sends a permit message to its shard's leader, or sometimes to a former leader, and passes the result to answer.
func (a *asker) say(w shard.Command, answer func(result.Result)) {
	to := a.n.c.leader(w.Shard)
	if a.n.c.chance(8) {
		to = a.n.c.crew.leader(w.Shard)
	}
	if to == nil {
		answer(result.Result{})
		return
	}
	net := &a.n.c.net
	net.word(a.n, to, func() {
		cmd := w.Command.CloneVT()
		to.core.Propose(shard.Command{Shard: w.Shard, Command: cmd, Done: func(r result.Result, err error) {
			if to.up() {
				to.c.checks.acknowledged(to, w.Shard, cmd, r, err)
			}
			if err != nil {
				r = result.Result{}
			}
			net.word(to, a.n, func() { answer(r) })
		}})
		to.poke()
	})
}
