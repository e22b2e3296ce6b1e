// Package result defines what applying a command returns: results, refusals and effects. The parts
// of the state machine fill them in. It has no state.
//
// The package is not stable: any release may change it.
package result

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Code classifies a [Refusal]. Package rpc maps it to a Connect code.
type Code uint8

const (
	OK Code = iota
	InvalidArgument
	NotFound
	AlreadyExists
	// Aborted means that an expected version did not match.
	Aborted
	// FailedPrecondition means that the current state does not allow the command, as
	// with a stale lease token or rescheduling a one-shot job that has fired.
	FailedPrecondition
	ResourceExhausted
	// StaleTerm means that the command was proposed by a former leader. Nothing was
	// applied.
	StaleTerm
	// Moved means that the leader's hint was out of date. The leader should look it up
	// again and retry.
	Moved
	// Sealed means that the shard has been split. Nothing was applied, and the command belongs to
	// its children.
	Sealed
)

// Refusal says why a command, or one item of it, was not applied. It is part of the replicated result.
type Refusal struct {
	Code    Code
	Message string
	// Field names the offending field of the request, if any.
	Field string
	// Fields lists the fields that differ from the first request with the same
	// idempotency key or id.
	Fields []string
	// Version is the job's current version, with Aborted. With Sealed, it is the first version of
	// the shard map that has the children.
	Version uint64
}

// Result is what one command did. Which fields are set depends on the command.
type Result struct {
	Refusal *Refusal
	// Job is set by update, put and delete. A retry gets the same value as the first
	// request.
	Job *storagev1.Job
	// Put says what a put did.
	Put storagev1.PutOutcome
	// ExecutionID is set by trigger.
	ExecutionID string
	// Items has one element per item of a create, heartbeat, completion, requeue or
	// purge command, and one for cancel.
	Items []Item
	// Leases are the executions leased by a claim or an advance. Execution.ClaimId
	// identifies the claim of each. They are shared and must not be modified.
	Leases []*storagev1.Execution
	// UnprefetchableQueue is set if a claim has stopped at an execution that may not be prefetched. It is that execution's queue.
	UnprefetchableQueue string
	// Task is set by commands that start or step a task, including a resume with more
	// held executions than it can release itself.
	Task *storagev1.Task
	// Fired is how many timers an advance popped; MoreDue says that timers due at its stamp remain.
	// NextDueMS is then a lower bound on the time of the first of them.
	Fired     int
	MoreDue   bool
	NextDueMS int64
	// Removed is how many rows a housekeep removed; More says that there is more to do now.
	Removed int
	More    bool
}

// Item is the result of one item of a batch.
type Item struct {
	Refusal *Refusal
	// Incarnation, CreatedMS and FirstMS are the receipt of a create. Duplicate means
	// that the result is that of an earlier, identical request.
	Incarnation uint64
	CreatedMS   int64
	FirstMS     int64
	Duplicate   bool
	// JobID, Version and Create complete the receipt of a create with a unique or
	// debounce key.
	JobID   string
	Version uint64
	Create  storagev1.CreateOutcome
	// DeadlineMS and CancelRequested are the result of a heartbeat.
	DeadlineMS      int64
	CancelRequested bool
	// State is the execution's state after a completion or cancel.
	State storagev1.ExecutionState
	// Grants is the result of AskPermits: the grants of all shards. Taken is the
	// result of SetPermits: the most that this shard may now use.
	Grants *storagev1.Grants
	Taken  *storagev1.PermitsTaken
	// Undeleted is the result of UndeleteJobs.
	Undeleted *storagev1.UndeleteResult
	// Notes has the warnings about a requeued dead letter.
	Notes *storagev1.RequeueNotes
	// Entry is the result of a JournalWrite. It must not be modified.
	Entry *storagev1.JournalEntry
	// Journal describes the journal just after a JournalWrite, from level 5.
	Journal *storagev1.JournalStatus
}

// Refuse makes a refusal.
func Refuse(code Code, format string, args ...any) *Refusal {
	return &Refusal{Code: code, Message: fmt.Sprintf(format, args...)}
}

// Invalid makes a refusal of a request's field.
func Invalid(field, format string, args ...any) *Refusal {
	return &Refusal{Code: InvalidArgument, Field: field, Message: fmt.Sprintf(format, args...)}
}

// LeaseEnded refuses a JournalWrite whose lease is not valid. No other refusal of a write has its field.
func LeaseEnded() *Refusal {
	return &Refusal{Code: FailedPrecondition, Field: "lease_token", Message: "the lease has ended; stop working on this execution"}
}

// Conflict refuses a request that differs in fields from an earlier one with the same identity.
func Conflict(fields []string, format string, args ...any) *Refusal {
	return &Refusal{Code: AlreadyExists, Fields: fields, Message: fmt.Sprintf(format, args...)}
}

// EachItem applies the items of a batch in order.
func EachItem[T any](batch []T, apply func(T) Item) Result {
	if len(batch) > bound.MaxBatch {
		return Result{Refusal: Invalid("items", "more than %d", bound.MaxBatch)}
	}
	items := make([]Item, len(batch))
	for i, item := range batch {
		items[i] = apply(item)
	}
	return Result{Items: items}
}
