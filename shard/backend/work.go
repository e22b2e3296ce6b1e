package backend

import (
	"context"
	"errors"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ErrHeartbeatNow ends a worker's poll early because one of its executions was cancelled. The worker learns which one from
// its next heartbeat.
var ErrHeartbeatNow = errors.New("an execution of the worker was cancelled")

// Admitter decides whether new work is accepted.
type Admitter interface {
	// Admit returns nil, an *Overloaded or an *Unavailable. It is called before a create or a trigger is proposed. The queue is
	// empty if it is not known.
	Admit(shard uint32, queue string, priority uint32) error
	// TakeQuota reserves part of a tenant's quota for work that is about to be proposed to shard. The caller must call done,
	// which is never nil, as soon as it knows whether the work was created.
	//
	// If the quota is exhausted, full describes which part. The command then carries that text, and the state machine
	// rejects it unless it repeats an accepted request. If only other reservations are in the way, TakeQuota waits up to
	// timeout for them to end. A caller that already holds a reservation must pass 0.
	//
	// If the shard is short of disk space, full is a DiskReserveReason, whatever the tenant's quota is.
	TakeQuota(
		ctx context.Context, timeout time.Duration, shard uint32, tenant string, work rows.Usage,
	) (full string, done func(made bool))
	// TenantUsage returns the cluster-wide usage of a tenant that has a quota. isCounting is set while the usage from before the
	// quota is still being counted.
	TenantUsage(tenant string) (usage rows.Usage, isCounting bool)
}

// Poller leases executions to workers.
type Poller interface {
	// Poll waits for executions as req describes. It fails with ErrHeartbeatNow if one of the worker's executions is cancelled
	// during the wait.
	Poll(ctx context.Context, req PollRequest) ([]*storagev1.Execution, error)
	// Release returns leases that could not be delivered. They do not count as attempts.
	Release(leases []*storagev1.Execution)
}

// TaskRunner runs bulk operations.
type TaskRunner interface {
	// RunTask starts a bulk operation in every shard, or finds it there, and waits until it has finished or ctx ends. In the latter
	// case it continues in the background, and a call with the same id waits again. After an error it may exist in only some
	// shards until it is requested again. The error is then PartlyDone, and the progress covers what is known to be done.
	RunTask(ctx context.Context, task *storagev1.StartTask) (TaskProgress, error)
}

// PollRequest asks for up to Max executions from Queues, waiting up to Wait for the first. The API passes it to the node's poller,
// which passes what the claim still lacks to the dispatcher of each leader.
type PollRequest struct {
	// ClaimID identifies the claim. A request that repeats it receives the claim's active leases again.
	ClaimID string
	Worker  string
	Queues  []string
	// Weights maps queue names to their relative weights, up to 1,000. A queue without an entry has weight 1.
	Weights map[string]uint32
	// Max is 1 to dispatch.MaxLeasesPerPoll.
	Max int
	// Prefetch is how many of Max the worker has no free slot for. It requires a non-blocking poll.
	Prefetch int
	// MaxBytes limits the sum of fsm.LeaseBytes over the leases, or is 0 for no limit. The first lease may exceed it unless
	// Continued is set.
	MaxBytes int
	// LeaseMS is the lease duration. 0 selects each job's own.
	LeaseMS int64
	// Wait is how long to wait for the first lease. With 0 the poll is non-blocking: it takes only work that is already
	// available, though leasing that still takes one log entry.
	Wait time.Duration

	// The API sets these fields for the poller.

	// OnHome, if not nil, may be called before Poll returns, with the store that would serve the worker's next claim without forwarding it.
	OnHome func(store string)
	// FirstTry reports that the client has never sent this ClaimID to any node before.
	FirstTry bool
	// InExchange reports that the claim arrived together with completions.
	InExchange bool

	// The poller sets these fields for a dispatcher.

	// Continued means that the claim already has leases from another leader.
	Continued bool
	// CanWait marks a non-blocking poll that is made for a claim that will wait. It does not fire timers ahead of their tick.
	CanWait bool
	// Hurry, if not nil, ends the wait early when it is closed. Leases that are already in flight are still returned.
	Hurry <-chan struct{}
}

// TaskProgress is the progress of a bulk operation, summed over the shards.
type TaskProgress struct {
	ID       string
	Done     uint64
	Seen     uint64
	Finished bool
	// Refused counts the matching dead letters that could not be requeued.
	Refused uint64
	// Notes has the warnings of a requeue.
	Notes *storagev1.RequeueNotes
}

// Slots returns the part of Max that the worker can start at once.
func (r *PollRequest) Slots() int { return r.Max - r.Prefetch }
