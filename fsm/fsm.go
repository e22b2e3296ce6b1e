// Package fsm is the replicated state machine of one shard. It holds all rules about
// jobs, executions and leases: [Machine.Apply] takes the shard's rows and the next
// committed log entry and decides what changes. The timing wheel, the dispatcher and
// the caches only propose commands, and can be rebuilt from the rows.
//
// # Determinism
//
// Every replica must compute the same rows from the same log. The package therefore
// reads no clock (time is the entry's stamp), uses no randomness, starts no
// goroutines, logs nothing and knows nothing of Pebble, raft or Connect. A rejected
// command is a [Refusal] value, identical on every replica. A panic means a corrupt
// row, an unsupported level or a bug. Any change to what Apply accepts or writes,
// including stored text, needs a new level; see [MaxLevel].
//
// # Callers
//
// Package node/replica calls Apply, one entry at a time per shard. Packages rpc and
// node use the read functions, such as [GetJob] and [Find], which work on any
// consistent [Reader] from any goroutine.
//
// # Terms
//
//   - An occurrence is one scheduled (nominal) time of a job. It gets either one
//     execution or a verdict that records why it was skipped.
//   - A job's watermark is the time up to which all its occurrences are decided.
//   - A horizon lists a cron job's next occurrences. The leader's expander computes
//     it, because this package never evaluates cron patterns.
//   - A template is the part of a job that is copied to its executions: queue,
//     payload, retry policy and so on. A large payload is stored in a separate blob
//     row.
//   - An incarnation distinguishes jobs that had the same id at different times.
//   - An execution is live from when it fires until it ends. A held execution is
//     ready but set aside by a pause. A parked job is a recurring job stopped by the
//     pause of its queue, its tenant or a rule.
//   - A stream is the ready executions with the same queue, priority, tenant and
//     fairness key, in order of scheduled time.
//   - A hint is the key of an execution's row, looked up by the leader and checked by
//     Apply.
//   - A task is a bulk operation that advances in steps of bounded size.
package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// Reader reads a shard's rows. Keys are relative to the shard, and their first byte is
// the row's kind (see keys.go). Returned slices must not be modified. A value from Get
// stays valid; those passed by Scan are valid only until fn returns.
//
// The methods return no errors. After an I/O error, the implementation finds no rows
// and reports the error on commit or from its Err method, and the caller discards what
// it computed.
type Reader interface {
	// Get returns the value of key.
	Get(key []byte) (value []byte, ok bool)
	// Scan calls fn for the rows in [start, end) in key order until it returns false.
	Scan(start, end []byte, fn func(key, value []byte) bool)
}

// State is the writable view of a shard's rows that Apply uses. Reads see earlier
// writes. Set takes ownership of key and value.
type State interface {
	Reader
	Set(key, value []byte)
	Delete(key []byte)
	DeleteRange(start, end []byte)
}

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
	// Version is the job's current version, with Aborted.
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
}

// Effects describes what an entry changed, so that the leader can update its in-memory
// structures. Followers ignore all fields except Verifies.
type Effects struct {
	// Timers that were added to the index.
	Timers []TimerRef
	// Ready executions that were added, in the order they became ready.
	Ready []ReadyRef
	// Unready are the keys of ready rows that were removed other than by a claim's
	// picks.
	Unready [][]byte
	// Cancels are leased executions whose workers should be asked to stop.
	Cancels []LeaseRef
	// Ended leases: completed, lost or released.
	Ended []LeaseRef
	// Expand are the cron jobs whose horizon is nearly or fully used up, for the
	// expander to extend.
	Expand []JobRef
	// SettingsChanged says that a queue's or tenant's settings were replaced, or that a pause of one is over.
	SettingsChanged bool
	// Permits are the shard's shares of limits that changed or were used. KeyBuckets
	// are the same for fairness keys.
	Permits    []PermitRef
	KeyBuckets []KeyBucketRef
	// Usage lists the metered tenants whose usage or quota changed.
	Usage []UsageRef
	// TasksStarted means that a task was created and needs to be stepped.
	TasksStarted bool
	// ReleaseBegan means that a release from quarantine needs to be stepped, and
	// QuarantineEnded that it has finished.
	ReleaseBegan, QuarantineEnded bool
	// LatenessMS has, for each execution that started for the first time, how long
	// after its due time that was.
	LatenessMS []int64
	// Activities are the starts and ends of attempts and the new dead letters, in order.
	Activities []Activity
	// Verifies are the ids of verification requests. Every replica, followers
	// included, checks its rows as of this entry.
	Verifies []string
}

// JobRef names a job.
type JobRef struct{ Tenant, JobID string }

// TimerRef is a timer of the index, as the wheel needs it.
type TimerRef struct {
	AtMS int64
	Kind TimerKind
	// Queue is set for timers that make an execution ready.
	Queue string
	// LeaseBytes is RowLeaseBytes of a row that holds its execution, that of a one-shot job or a retry; otherwise 0.
	LeaseBytes int
}

// ReadyRef is a ready execution, as the dispatcher needs it.
type ReadyRef struct {
	Key         []byte
	Queue       string
	Priority    uint32
	Tenant      string
	FairnessKey string
	NominalMS   int64
	ReadyMS     int64
	// LeaseBytes is RowLeaseBytes of the row.
	LeaseBytes int
}

// KeyRun is an ascending list of keys with few other rows between them, so that one
// scan can read them all.
type KeyRun [][]byte

// LeaseRef names a lease.
type LeaseRef struct {
	Fencing     uint64
	ExecutionID string
	ClaimID     string
	Queue       string
	Tenant      string
	FairnessKey string
	Worker      string
}

// PermitRef is a shard's share of a queue's or tenant's limits. Permits is immutable.
type PermitRef struct {
	Of      storagev1.LimitOf
	Name    string
	Permits *storagev1.Permits
}

// UsageRef is a metered tenant's usage in one shard, with its settings. Usage is nil
// once the tenant is no longer metered. Both messages are immutable.
type UsageRef struct {
	Tenant   string
	Settings *storagev1.TenantSettings
	Usage    *storagev1.Usage
}

// KeyBucketRef is the token bucket of a fairness key's rate limit.
type KeyBucketRef struct {
	Queue, Tenant, Key string
	Bucket             *storagev1.Bucket
}

// eachItem applies the items of a batch in order.
func eachItem[T any](batch []T, apply func(T) Item) Result {
	if len(batch) > MaxBatch {
		return Result{Refusal: refuseField("items", "more than %d", MaxBatch)}
	}
	items := make([]Item, len(batch))
	for i, item := range batch {
		items[i] = apply(item)
	}
	return Result{Items: items}
}
