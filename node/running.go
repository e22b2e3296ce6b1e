package node

import (
	"context"
	"net/http"

	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
)

// Running is the handle that Config.Ready passes to a program that runs a node in its own process. It is safe for concurrent use.
type Running struct {
	// Address is the host:port of the API.
	Address string
	// Handler serves what Address serves, but without TLS and without the checks of a request's host and origin.
	Handler http.Handler

	dispatcher *dispatch.Dispatcher
	work       *admin.ClockWork
}

// Work is a snapshot of a node's ready executions, leases and waiting claims.
type Work struct {
	// Settled is true if the node is idle: everything due has fired, and every waiting claim has received the executions that it
	// may have. If it is false, the counts may be in the middle of a change.
	Settled bool
	// Leased is the number of executions that are leased to workers.
	Leased int
	// Queues has an entry for each queue with ready executions or waiting claims.
	Queues map[string]QueueWork
}

// QueueWork holds the counts of one queue.
type QueueWork struct {
	// Ready is the number of executions that wait for a worker, and Claims the number of claims that wait for an execution. If both
	// are positive while the node is settled, a pause or a limit is holding the executions back.
	Ready, Claims int
}

// Work returns a snapshot of the node's work. If a limit is throttling executions, it first requests permits, within ctx's deadline.
func (r *Running) Work(ctx context.Context) (Work, error) {
	dispatcher := r.dispatcher
	rounds := dispatcher.Stats().Rounds
	_, idle, err := r.work.Idle()
	if err != nil {
		return Work{}, err
	}
	stats := dispatcher.Stats()
	// Executions that wait for permits count as throttled only if a request for permits gets none.
	if r.work.MayUnthrottle(ctx) {
		idle = false
	}
	// A claim that arrived after the first check is counted next to the executions that it is about to get, which would make them
	// appear throttled. The second check detects such a claim.
	_, stillIdle, err := r.work.Idle()
	if err != nil {
		return Work{}, err
	}
	// Any activity that both checks missed has increased the dispatcher's count of rounds.
	settled := idle && stillIdle && dispatcher.Stats().Rounds == rounds
	work := Work{Settled: settled, Leased: stats.Leases, Queues: make(map[string]QueueWork, len(stats.Queues))}
	for name, q := range stats.Queues {
		work.Queues[name] = QueueWork{Ready: int(q.Ready), Claims: q.Polls}
	}
	return work, nil
}
