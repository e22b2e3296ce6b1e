package result

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ActivityKind says what an Activity reports.
type ActivityKind uint8

const (
	// FirstAttemptStarted is the first start of an execution that is not late by design. MS is its lateness.
	FirstAttemptStarted ActivityKind = iota
	// OtherAttemptStarted is any other start.
	OtherAttemptStarted
	// AttemptEnded is the end of an attempt. MS is its duration, and Outcome is set.
	AttemptEnded
	// DeadLettered means that an execution became a dead letter.
	DeadLettered
)

// Activity is something that happened to an execution, for statistics by tenant and queue. The names may share memory with a
// row, so they must be cloned to be kept.
type Activity struct {
	Tenant, Queue string
	MS            int64
	Outcome       storagev1.Outcome
	Kind          ActivityKind
}

// Effects describes what an entry changed, so that the leader can update its in-memory
// structures. Followers ignore all fields except Verifies.
type Effects struct {
	// Timers that were added to the index.
	Timers []rows.TimerRef
	// TimerChanges are all writes and removals of timers, in order. A timer that a command names in vain counts as removed.
	TimerChanges []rows.TimerChange
	// LowWaterMS is the time before which the shard has no timers, or 0 if the entry was refused.
	LowWaterMS int64
	// Ready executions that were added, in the order they became ready.
	Ready []ReadyRef
	// Unready are the keys of ready rows that were removed other than by a claim's
	// leases.
	Unready [][]byte
	// Cancels are leased executions whose workers should be asked to stop.
	Cancels []LeaseRef
	// Ended leases: completed, lost or released.
	Ended []LeaseRef
	// Journals has the keys.JournalWatchID of each journal that got a signal or a cancellation, in which an entry finished, or whose
	// lease ended.
	Journals []uint64
	// Expand are the cron jobs whose horizon is nearly or fully used up, for the
	// expander to extend.
	Expand []keys.JobRef
	// ExpandPhasesMS has the phase under which each job of Expand is stored.
	ExpandPhasesMS []int64
	// Settings names the queues, tenants and pause rules whose settings were replaced, whose pause is over, or whose permits were removed.
	Settings []SettingRef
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

// ReadyRef is a ready execution, as the dispatcher needs it.
type ReadyRef struct {
	Key         []byte
	Queue       string
	Priority    uint32
	Tenant      string
	FairnessKey string
	NominalMS   int64
	ReadyMS     int64
	// LeaseBytes is rows.LeaseBytes of the row.
	LeaseBytes int
	// UnblockedMS is rows.UnblockedMS of the execution.
	UnblockedMS int64
}

// LeaseRef names a lease.
type LeaseRef struct {
	Fencing     uint64
	ClaimID     string
	Queue       string
	Tenant      string
	FairnessKey string
	Worker      string
}

// SettingRef names the settings of a queue or tenant, or a pause rule. Scope is as in keys.Settings.
type SettingRef struct {
	Scope byte
	Name  string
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
