package rpc

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ErrHeartbeatNow ends a worker's poll early because one of its executions was cancelled. The worker learns which one from
// its next heartbeat.
var ErrHeartbeatNow = errors.New("an execution of the worker was cancelled")

// Backend is everything that the API needs from a node. It must be safe for concurrent use. Each service receives only those
// of the embedded interfaces that it uses.
//
// The methods return *Unavailable, *Overloaded, *Refused or the context's error. Any other error is logged and reported to
// the caller as internal.
type Backend interface {
	Sharding
	Proposer
	Viewer
	Admitter
	Poller
	QueueStore
	TenantStore
	PauseStore
	TaskRunner
	Operator
	Verifier
	StatusReporter
	Timekeeper
}

// Sharding maps jobs to shards.
type Sharding interface {
	// Shards returns the ids of the cluster's shards in ascending order, starting at 1. The caller must not change the slice.
	Shards() []uint32
	// ShardOf returns the shard that holds a job and its executions.
	ShardOf(tenant, jobID string) uint32
}

// Proposer applies commands to shards, on whichever node leads them.
type Proposer interface {
	// Do appends cmd to the shard's log and returns its result. An *Unavailable with Ambiguous set means that the command may
	// have been applied, so only a retry with the same identity is safe.
	Do(ctx context.Context, shard uint32, cmd *storagev1.Command) (fsm.Result, error)
	// DoAll is Do for several commands at once. The outcomes are in the order of the commands.
	DoAll(ctx context.Context, cmds []ShardCommand) []Outcome
}

// Viewer reads the state of shards.
type Viewer interface {
	// View calls fn with a snapshot of the shard's committed rows. Unless stale is set, it includes everything that was
	// acknowledged before the call.
	View(ctx context.Context, shard uint32, stale bool, fn func(fsm.Reader) error) error
}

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
		ctx context.Context, timeout time.Duration, shard uint32, tenant string, work fsm.Usage,
	) (full string, done func(made bool))
	// TenantUsage returns the cluster-wide usage of a tenant that has a quota. isCounting is set while the usage from before the
	// quota is still being counted.
	TenantUsage(tenant string) (usage fsm.Usage, isCounting bool)
}

// Poller leases executions to workers.
type Poller interface {
	// Poll waits for executions as req describes. It fails with ErrHeartbeatNow if one of the worker's executions is cancelled
	// during the wait.
	Poll(ctx context.Context, req PollRequest) ([]*storagev1.Execution, error)
	// Release returns leases that could not be delivered. They do not count as attempts.
	Release(leases []*storagev1.Execution)
}

// QueueStore keeps the settings of queues.
//
// Settings are stored in the control plane and applied to every shard before a change returns. If some shards have not applied
// it yet, the stored value is returned together with a *Lagging. expected is the version to replace: 0 creates the settings and
// fails if they exist, and AnyVersion replaces any version.
type QueueStore interface {
	PutQueue(ctx context.Context, s *storagev1.QueueSettings, expected uint64) (*storagev1.QueueSettings, error)
	Queue(ctx context.Context, name string) (*storagev1.QueueSettings, error)
	Queues(ctx context.Context) ([]*storagev1.QueueSettings, error)
	DeleteQueue(ctx context.Context, name string, expected uint64) error
}

// TenantStore keeps the settings of tenants, under the rules of QueueStore.
type TenantStore interface {
	PutTenant(ctx context.Context, s *storagev1.TenantSettings, expected uint64) (*storagev1.TenantSettings, error)
	Tenant(ctx context.Context, name string) (*storagev1.TenantSettings, error)
	Tenants(ctx context.Context) ([]*storagev1.TenantSettings, error)
	// DeleteTenant marks the tenant as being deleted, removes its jobs from every shard, and returns when that is done.
	DeleteTenant(ctx context.Context, name string, expected uint64) (TaskProgress, error)
}

// PauseStore keeps pause rules, under the rules of QueueStore. A rule is deleted by storing its tombstone.
type PauseStore interface {
	PutPauseRule(ctx context.Context, r *storagev1.PauseRule, expected uint64) (*storagev1.PauseRule, error)
	PauseRule(ctx context.Context, id string) (*storagev1.PauseRule, error)
	PauseRules(ctx context.Context) ([]*storagev1.PauseRule, error)
}

// TaskRunner runs bulk operations.
type TaskRunner interface {
	// RunTask starts a bulk operation in every shard, or finds it there, and waits until it has finished or ctx ends. In the latter
	// case it continues in the background, and a call with the same id waits again. After an error it may exist in only some
	// shards until it is requested again. The error is then PartlyDone, and the progress covers what is known to be done.
	RunTask(ctx context.Context, task *storagev1.StartTask) (TaskProgress, error)
}

// StatusReporter describes the cluster.
type StatusReporter interface {
	// Cluster describes the cluster as this node sees it. It includes the topTenants tenants with the most jobs, and the topHot
	// tenants and fairness keys with the most work. A value of 0 skips that count.
	Cluster(ctx context.Context, topTenants, topHot int) (ClusterStatus, error)
}

// Timekeeper is the clock that jobs are scheduled by.
type Timekeeper interface {
	// NowMS returns the node's monotonic time, in milliseconds since 1970.
	NowMS() int64
	// Clock returns the time and whether the clock is virtual.
	Clock(ctx context.Context) (ClockStatus, error)
	// AdvanceClock moves a virtual clock forward. Shortly before ctx's deadline it returns how far it has come, without an error.
	AdvanceClock(ctx context.Context, goal ClockGoal) (ClockAdvance, error)
}

// ShardCommand is a command and the shard it is for.
type ShardCommand struct {
	Shard   uint32
	Command *storagev1.Command
}

// Outcome is the result or error of one command, as Proposer.Do would return them.
type Outcome struct {
	Result fsm.Result
	Err    error
}

// AnyVersion is the expected version that matches any stored version.
const AnyVersion = ^uint64(0)

// PollRequest asks for up to Max executions from Queues, waiting up to Wait for the first. A request that repeats the
// ClaimID of leases that are still active receives those leases again.
type PollRequest struct {
	ClaimID string
	Worker  string
	Queues  []string
	// Weights maps queue names to their weights. A queue without an entry has weight 1.
	Weights map[string]uint32
	Max     int
	// MaxBytes limits the sum of fsm.LeaseBytes over the leases, except that a single lease may exceed it. 0 means no limit.
	MaxBytes int
	// LeaseMS is the lease duration. 0 selects each job's own.
	LeaseMS int64
	Wait    time.Duration
	// FirstTry reports that the client has never sent this ClaimID to any node before.
	FirstTry bool
}

// TaskProgress is the progress of a bulk operation, summed over the shards.
type TaskProgress struct {
	ID       string
	Done     uint64
	Seen     uint64
	Finished bool
	// Refused counts the matching dead letters that could not be requeued.
	Refused uint64
}

// ClusterStatus describes nodes and shards.
type ClusterStatus struct {
	ClusterID string
	Nodes     []NodeStatus
	Shards    []ShardStatus
	Alarms    []Alarm
	Version   string
	// Tenants lists the tenants with the most jobs, largest first. UncountedShards is the number of shards whose jobs were
	// not all counted.
	Tenants         []TenantLoad
	UncountedShards int
	// HotTenants and HotKeys have the most starts or the most ready executions. Started counts all starts in the last
	// minute.
	HotTenants, HotKeys []HotSpot
	Started             int64
}

// HotSpot is the work of a tenant, or of one of its fairness keys in a queue.
type HotSpot struct {
	Tenant, Queue, FairnessKey string
	Started, Ready             int64
}

// TenantLoad is a tenant's number of jobs. More is set if the count is only a lower bound.
type TenantLoad struct {
	Tenant string
	Jobs   uint64
	More   bool
}

// Alarm is a condition that an operator should see until it ends.
type Alarm struct {
	Name    string
	Message string
	SinceMS int64
	// Node is the name of the node that raises it.
	Node string
}

// NodeStatus describes one node.
type NodeStatus struct {
	ID        uint64
	Name      string
	Store     string
	Address   string
	Version   string
	StartedMS int64
	Ready     bool
	ClockOK   bool
	// ClockVirtual reports that the node's clock moves only when it is advanced.
	ClockVirtual bool
	// State is the desired state of the node's store, or StateUnknown if it could not be read from the control plane.
	State StoreState
	// SilentSinceMS is the time since which the node has been unreachable, or 0 if it is reachable.
	SilentSinceMS int64
	// EtcdVoter and EtcdLearner give the node's role in the control plane. Controller is set on the node that places
	// replicas.
	EtcdVoter, EtcdLearner, Controller bool
	// ClockOffsetMS is that node's clock minus the local clock. It is valid only if ClockKnown is set.
	ClockOffsetMS int64
	ClockKnown    bool
	// Replicas counts the replicas on the node, including learners.
	Replicas int
	// ZoneVersion is the version of its time zone data, and ZoneDataStale that the data is more than a year old.
	ZoneVersion   string
	ZoneDataStale bool
	// Region and Zone are the node's locality. Either may be empty.
	Region, Zone string
}

// ShardStatus describes one shard at its leader.
type ShardStatus struct {
	ID              uint32
	LeaderStore     string
	ReplicaStores   []string
	Epoch           uint64
	Established     bool
	Degraded        bool
	Applied         uint64
	Jobs            uint64
	Waiting         uint64
	Ready           uint64
	Leased          uint64
	Retrying        uint64
	Dead            uint64
	Held            uint64
	OldestWaitingMS int64
	// LastVerifiedMS is when the last complete verification ended, or 0.
	LastVerifiedMS int64
	// Members lists all replicas as the leader sees them. It is empty if no leader has reported.
	Members []ReplicaStatus
}

// ReplicaStatus is one replica of a shard as its leader sees it.
type ReplicaStatus struct {
	Store   string
	Learner bool
	// Lag is the number of log entries that the replica has not confirmed.
	Lag uint64
	// Snapshot reports that the replica is receiving a snapshot, and Active that it responded within the last few seconds.
	Snapshot, Active bool
}

// Unavailable is the error for a request that cannot be served right now, for example because its shard has no leader.
type Unavailable struct {
	Reason     string
	RetryAfter time.Duration
	// Ambiguous reports that the command may have been applied despite the error.
	Ambiguous bool
}

func (e *Unavailable) Error() string { return "unavailable: " + e.Reason }

// Overloaded is the error for a request that was rejected because a bounded queue is full. Nothing was accepted.
type Overloaded struct {
	Reason     string
	RetryAfter time.Duration
}

func (e *Overloaded) Error() string { return "overloaded: " + e.Reason }

// PartlyDone adapts err for a call that may have done part of its work. An error that promises that nothing was done becomes
// an ambiguous *Unavailable. Any other error is returned unchanged.
func PartlyDone(err error) error {
	if !nothingDone(err) {
		return err
	}
	return &Unavailable{Reason: strings.TrimPrefix(err.Error(), "unavailable: "), Ambiguous: true}
}

// nothingDone reports whether err guarantees that the request had no effect.
func nothingDone(err error) bool {
	var unavailable *Unavailable
	if errors.As(err, &unavailable) {
		return !unavailable.Ambiguous
	}
	return errors.As(err, new(*Overloaded)) || errors.As(err, new(*Refused))
}

// Lagging is the error for a settings change that is stored but that Shards have not applied yet. They will apply it later.
type Lagging struct{ Shards []uint32 }

func (e *Lagging) Error() string {
	return fmt.Sprintf("the change is stored, but shards %v have not applied it yet", e.Shards)
}

// Refused wraps a rejection by the state machine or the control plane as an error.
type Refused struct{ Refusal *fsm.Refusal }

func (e *Refused) Error() string {
	return fmt.Sprintf("refused: %s", e.Refusal.Message)
}

// ClockStatus describes the clock that jobs are scheduled by.
type ClockStatus struct {
	NowMS int64
	// Virtual reports that the clock moves only when it is advanced. NextDueMS is then the next due time, or 0 if there is
	// none.
	Virtual   bool
	NextDueMS int64
}

// ClockGoal is the target of AdvanceClock: the time ToMS or, if that is 0, the current time plus ByMS.
type ClockGoal struct {
	ToMS, ByMS int64
}

// ClockAdvance is the progress of AdvanceClock.
type ClockAdvance struct {
	Clock ClockStatus
	// ToMS is the target time. Done reports that everything due by then has fired.
	ToMS int64
	Done bool
	// Fired counts the occurrences that became executions during the call.
	Fired uint64
}
