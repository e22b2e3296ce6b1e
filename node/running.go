package node

import (
	"context"

	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	"github.com/carillon-scheduler/carillon/node/internal/timecontrol"
)

// Running is a node that is ready, for a program that has it in its own process: see Config.Ready.
type Running struct {
	// Address is host:port of the API.
	Address string

	dispatcher *dispatch.Dispatcher
	clock      *timecontrol.Keeper
	permits    *maintenance.Permits
}

// Work is what a node had to do at one instant.
type Work struct {
	// Settled: nothing is under way. Everything due has fired, and whatever a claim that waits may have was given to it.
	// Without it the figures may be on their way from one state to another.
	Settled bool
	// Leased is how many executions workers hold.
	Leased int
	// Queues are those that anything waits in, or for.
	Queues map[string]QueueWork
}

// QueueWork is a queue's part of Work.
type QueueWork struct {
	// Ready executions wait for a worker, Claims for an execution. Of both together, in what is settled, the executions are
	// withheld by a pause or a limit.
	Ready, Claims int
}

// Work looks at what the node has to do. Where a limit holds something back it asks for permits, within ctx.
func (r *Running) Work(ctx context.Context) (Work, error) {
	dispatcher := r.dispatcher
	began := dispatcher.Stats().Rounds
	_, quiet, err := r.clock.Idle()
	if err != nil {
		return Work{}, err
	}
	stats := dispatcher.Stats()
	// What waits for permits is withheld only if asking brings none.
	if asking := r.permits.Ask(ctx); asking != nil && asking.Moved() || dispatcher.MayOfferMore() {
		quiet = false
	}
	// A claim that came in between stands in the figures beside what it is about to get, as if that were withheld: a second look sees it.
	_, still, err := r.clock.Idle()
	if err != nil {
		return Work{}, err
	}
	// What neither has seen has begun since, and counts as a round.
	work := Work{Settled: quiet && still && dispatcher.Stats().Rounds == began, Leased: stats.Leases, Queues: make(map[string]QueueWork, len(stats.Queues))}
	for name, q := range stats.Queues {
		work.Queues[name] = QueueWork{Ready: int(q.Ready), Claims: q.Polls}
	}
	return work, nil
}
