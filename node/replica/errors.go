package replica

import (
	"errors"
	"fmt"
)

// Errors that a caller may receive instead of a result.
var (
	// ErrAmbiguous means that the command was proposed, but the leadership or the process ended before its result was
	// known. It may or may not have been applied, so the caller should retry with the same identity.
	ErrAmbiguous = errors.New("outcome unknown: leadership ended while the command was in flight")
	// ErrOverloaded means that the shard's queue is full, or that its delay is too long for new work of this priority.
	// The command had no effect.
	ErrOverloaded = errors.New("shard is overloaded: its queue is full, or too long for new work of this priority")
	// ErrTooLarge means that the command exceeds MaxCommandBytes. It had no effect.
	ErrTooLarge = errors.New("command is too large")
	// ErrNoReplica means that this store has no replica of the shard. The command had no effect.
	ErrNoReplica = errors.New("no replica of the shard on this store")
	// ErrStopped means that the host is stopping or has stopped. The command had no effect.
	ErrStopped = errors.New("replica host has stopped")
	// ErrSealNotReady means that SealSplit was proposed before the leader had applied its BeginSplit, or during a joint
	// configuration. The command had no effect.
	ErrSealNotReady = errors.New("the shard cannot be sealed yet: its split has not begun, or its membership is changing")
)

// Errors that stop a Core because its log is inconsistent with the rest of its group.
var (
	// ErrLogBehind means that the log lacks entries which this replica has acknowledged to its leader.
	ErrLogBehind = errors.New("a shard's log lacks entries that this node has acknowledged")
	// ErrLogDiverged means that the leader's log lacks entries which this replica knows to be committed.
	ErrLogDiverged = errors.New("a shard's leader lacks entries that are committed on this node")
)

// SealedError reports that a shard cannot be read because it has been split. Its children are in the map from Version on.
type SealedError struct {
	Shard   uint32
	Version uint64
}

// Error names the map version that the caller needs.
func (e *SealedError) Error() string {
	return fmt.Sprintf("shard %d was split in map version %d", e.Shard, e.Version)
}

// NotLeaderError reports that this replica does not lead the shard. The request had no effect. Store is the leader's
// store, or empty if the leader is unknown.
type NotLeaderError struct {
	Shard uint32
	Term  uint64
	Store string
}

// Error names the leader's store, if it is known.
func (e *NotLeaderError) Error() string {
	if e.Store == "" {
		return fmt.Sprintf("shard %d has no leader known here at term %d", e.Shard, e.Term)
	}
	return fmt.Sprintf("shard %d is led by store %s at term %d", e.Shard, e.Store, e.Term)
}
