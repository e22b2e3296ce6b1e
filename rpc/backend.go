package rpc

import (
	"github.com/carillon-scheduler/carillon/internal/server/backend"
	"github.com/carillon-scheduler/carillon/internal/shard"
)

// Backend is everything that the API needs from a node. It must be safe for concurrent use. Each service receives only those
// of the embedded interfaces that it uses.
//
// The methods return *Unavailable, *Overloaded, *Refused or the context's error. Any other error is logged and reported to
// the caller as internal.
type Backend interface {
	shard.Sharding
	shard.Proposer
	shard.Viewer
	backend.Admitter
	backend.Poller
	backend.QueueStore
	backend.TenantStore
	backend.PauseStore
	backend.TaskRunner
	backend.Operator
	backend.Verifier
	backend.StatusReporter
	backend.Timekeeper
}

// How a Backend reaches shards, and the errors that it returns.
type (
	Sharding     = shard.Sharding
	Proposer     = shard.Proposer
	Viewer       = shard.Viewer
	ShardCommand = shard.Command
	Outcome      = shard.Outcome
	Unavailable  = shard.Unavailable
	Overloaded   = shard.Overloaded
	Refused      = shard.Refused
)

// Admission, claims, bulk operations and the clock.
type (
	Admitter     = backend.Admitter
	Poller       = backend.Poller
	TaskRunner   = backend.TaskRunner
	PollRequest  = backend.PollRequest
	TaskProgress = backend.TaskProgress
	Timekeeper   = backend.Timekeeper
	ClockStatus  = backend.ClockStatus
	ClockGoal    = backend.ClockGoal
	ClockAdvance = backend.ClockAdvance
)

// Settings, access records, event consumers and the audit log.
type (
	AccessStore   = backend.AccessStore
	QueueStore    = backend.QueueStore
	TenantStore   = backend.TenantStore
	PauseStore    = backend.PauseStore
	Lagging       = backend.Lagging
	ConsumerStore = backend.ConsumerStore
	AuditReader   = backend.AuditReader
	AuditQuery    = backend.AuditQuery
)

// The status of the cluster, and what operators do to it.
type (
	StatusReporter      = backend.StatusReporter
	ClusterStatus       = backend.ClusterStatus
	HotSpot             = backend.HotSpot
	TenantLoad          = backend.TenantLoad
	Alarm               = backend.Alarm
	NodeStatus          = backend.NodeStatus
	ShardStatus         = backend.ShardStatus
	ReplicaStatus       = backend.ReplicaStatus
	Operator            = backend.Operator
	TransferRequest     = backend.TransferRequest
	LeaderTransfer      = backend.LeaderTransfer
	StoreState          = backend.StoreState
	NodeChange          = backend.NodeChange
	BackupSource        = backend.BackupSource
	Repairer            = backend.Repairer
	Verifier            = backend.Verifier
	VerifyResult        = backend.VerifyResult
	ShardVerification   = backend.ShardVerification
	ReplicaVerification = backend.ReplicaVerification
)

// The values of StoreState and VerifyResult.
const (
	StateUnknown     = backend.StateUnknown
	StateUp          = backend.StateUp
	StateDraining    = backend.StateDraining
	StateGone        = backend.StateGone
	VerifyOK         = backend.VerifyOK
	VerifyIncomplete = backend.VerifyIncomplete
	VerifyWrong      = backend.VerifyWrong
)

// AnyVersion is the expected version that matches any stored version.
const AnyVersion = backend.AnyVersion

var (
	// ErrHeartbeatNow ends a worker's poll early because one of its executions was cancelled.
	ErrHeartbeatNow = backend.ErrHeartbeatNow
	// ErrConsumerChanged means that a stored consumer does not have the expected version.
	ErrConsumerChanged = backend.ErrConsumerChanged
)

// PartlyDone turns an error that promises that nothing was done into an ambiguous *Unavailable, and returns any other unchanged.
func PartlyDone(err error) error { return shard.PartlyDone(err) }

// DiskReserveReason returns the text with which Admitter.TakeQuota rejects new work because the named node is short of disk space.
func DiskReserveReason(node string) string { return backend.DiskReserveReason(node) }
