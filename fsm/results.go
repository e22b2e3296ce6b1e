package fsm

import "github.com/carillon-scheduler/carillon/fsm/internal/result"

// ActivityKind says what an Activity reports.
type ActivityKind = result.ActivityKind

const (
	// FirstAttemptStarted is the first start of an execution that was not backfilled. MS is its lateness.
	FirstAttemptStarted = result.FirstAttemptStarted
	// OtherAttemptStarted is any other start.
	OtherAttemptStarted = result.OtherAttemptStarted
	// AttemptEnded is the end of an attempt. MS is its duration, and Outcome is set.
	AttemptEnded = result.AttemptEnded
	// DeadLettered means that an execution became a dead letter.
	DeadLettered = result.DeadLettered
)

// Activity is something that happened to an execution, for statistics by tenant and queue. The names may share memory with a
// row, so they must be cloned to be kept.
type Activity = result.Activity

// Effects describes what an entry changed, so that the leader can update its in-memory
// structures. Followers ignore all fields except Verifies.
type Effects = result.Effects

// ReadyRef is a ready execution, as the dispatcher needs it.
type ReadyRef = result.ReadyRef

// LeaseRef names a lease.
type LeaseRef = result.LeaseRef

// PermitRef is a shard's share of a queue's or tenant's limits. Permits is immutable.
type PermitRef = result.PermitRef

// UsageRef is a metered tenant's usage in one shard, with its settings. Usage is nil
// once the tenant is no longer metered. Both messages are immutable.
type UsageRef = result.UsageRef

// KeyBucketRef is the token bucket of a fairness key's rate limit.
type KeyBucketRef = result.KeyBucketRef

// Code classifies a [Refusal]. Package rpc maps it to a Connect code.
type Code = result.Code

const (
	OK              = result.OK
	InvalidArgument = result.InvalidArgument
	NotFound        = result.NotFound
	AlreadyExists   = result.AlreadyExists
	// Aborted means that an expected version did not match.
	Aborted = result.Aborted
	// FailedPrecondition means that the current state does not allow the command, as
	// with a stale lease token or rescheduling a one-shot job that has fired.
	FailedPrecondition = result.FailedPrecondition
	ResourceExhausted  = result.ResourceExhausted
	// StaleTerm means that the command was proposed by a former leader. Nothing was
	// applied.
	StaleTerm = result.StaleTerm
	// Moved means that the leader's hint was out of date. The leader should look it up
	// again and retry.
	Moved = result.Moved
)

// Refusal says why a command, or one item of it, was not applied. It is part of the replicated result.
type Refusal = result.Refusal

// Result is what one command did. Which fields are set depends on the command.
type Result = result.Result

// Item is the result of one item of a batch.
type Item = result.Item
