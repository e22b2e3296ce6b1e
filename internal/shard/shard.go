package shard

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm"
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
	Do(ctx context.Context, shard uint32, cmd *storagev1.Command) (fsm.Result, error)
	// DoAll is Do for several commands at once. The outcomes are in the order of the commands.
	DoAll(ctx context.Context, cmds []Command) []Outcome
}

// Viewer reads the state of shards.
type Viewer interface {
	// View calls fn with a snapshot of the shard's committed rows. Unless stale is set, it includes everything that was
	// acknowledged before the call.
	View(ctx context.Context, shard uint32, stale bool, fn func(fsm.Reader) error) error
}

// Command is a command and the shard it is for.
type Command struct {
	Shard   uint32
	Command *storagev1.Command
}

// Outcome is the result or error of one command, as Proposer.Do would return them.
type Outcome struct {
	Result fsm.Result
	Err    error
}
