package shard

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Sharding maps jobs to shards. Shards split, so two calls may see different maps.
type Sharding interface {
	// Shards returns the ids of the cluster's shards in ascending order. The caller must not change the slice.
	Shards() []uint32
	// ShardOf returns the shard that holds a job and its executions.
	ShardOf(tenant, jobID string) uint32
	// Current returns the newest map.
	Current() *Map
}

// Proposer applies commands to shards, on whichever node leads them.
type Proposer interface {
	// Do appends cmd to the shard's log and returns its result. An *Unavailable with Ambiguous set means that the command may
	// have been applied, so only a retry with the same identity is safe.
	Do(ctx context.Context, shard uint32, cmd *storagev1.Command) (result.Result, error)
	// DoAll is Do for several commands at once. The outcomes are in the order of the commands.
	DoAll(ctx context.Context, cmds []Command) []Outcome
}

// Viewer reads the state of shards.
type Viewer interface {
	// View calls fn with a snapshot of the shard's committed rows. Unless stale is set, it includes everything that was
	// acknowledged before the call.
	View(ctx context.Context, shard uint32, stale bool, fn func(rows.Reader) error) error
}

// Command is a command on its way to a shard's log. The caller of a Proposer sets only Shard and Command. The other fields belong to
// the node that leads the shard, and are not sent between nodes.
type Command struct {
	Shard uint32
	// Relaxed means that the result is not reported outside the process. If the replica is its group's only member,
	// the entry may then be applied before it is durable. It becomes durable with the store's next sync.
	Relaxed bool
	// Last puts a command that is not sheddable behind the other commands of its entry, so that it sees their changes.
	// Such a Claim is exempt from the limits of the mailbox and the queues, so the caller must bound those that it proposes.
	Last bool
	// Command must not be modified once it has been proposed.
	Command *storagev1.Command
	// Encoded is the encoding of Command, if it is already known.
	Encoded []byte
	// Done is called exactly once with the outcome.
	Done func(result.Result, error)
}

// Outcome is the result or error of one command, as Proposer.Do would return them.
type Outcome struct {
	Result result.Result
	Err    error
}
