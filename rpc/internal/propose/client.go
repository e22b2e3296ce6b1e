// Package propose sends the services' commands to shards. It derives their ids and hashes, splits batches, turns the state machine's
// rejections into errors, waits for bulk tasks, and refuses features that a shard's level does not have yet. Client and LevelGate are safe
// for concurrent use.
package propose

import (
	"errors"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/shard"
)

// RetryIfMoved calls try up to MaxTries times, for as long as it fails because a row changed between lookup and proposal.
func RetryIfMoved(try func() error) error {
	var err error
	for range MaxTries {
		if err = try(); !RefusedWith(err, result.Moved) {
			return err
		}
	}
	return err
}

// Client reads shards and proposes commands to them. Its methods split batches into commands and turn the
// state machine's rejections into errors.
type Client struct {
	shard.Sharding
	shard.Viewer
	shard.Proposer
}

// ShardOfExecution returns the shard that holds an execution.
func (s Client) ShardOfExecution(id keys.Identity) uint32 { return s.ShardOf(id.Tenant, id.JobID) }

// RefusedWith reports whether err is a refusal with this code.
func RefusedWith(err error, code result.Code) bool {
	var refused *shard.Refused
	return errors.As(err, &refused) && refused.Refusal.Code == code
}

// MaxTries limits how often a call repeats a read and write that lost a race with another change.
const MaxTries = 5

// KeepsChanging replaces a version conflict with a retryable error. It is for callers that gave no expected version, for
// whom repeatedly losing a race is temporary and not a conflict.
func KeepsChanging(err error) error {
	if !RefusedWith(err, result.Aborted) {
		return err
	}
	return ErrKeepsChanging
}

var ErrKeepsChanging = &shard.Refused{Refusal: &result.Refusal{Code: result.Moved, Message: "too many concurrent updates; try again"}}
