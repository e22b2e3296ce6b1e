package backend

import (
	"context"

	"github.com/carillon-scheduler/carillon/fsm/check"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// BackupSource exports a cluster's data, as carillon.v1.BackupService describes.
type BackupSource interface {
	Layout(ctx context.Context) (*carillonv1.GetBackupLayoutResponse, error)
	// ShardPage and ControlPage return the first page if token is empty.
	ShardPage(ctx context.Context, shard uint32, token string) (*carillonv1.ExportShardResponse, error)
	ControlPage(ctx context.Context, token string) (*carillonv1.ExportControlRecordsResponse, error)
	// Record notes the recovery point of a completed backup.
	Record(ctx context.Context, timeMS int64) error
}

// Repairer repairs what a verification finds.
type Repairer interface {
	// PlanRepair verifies shards and returns their plans in order. An empty list means all shards. It changes nothing.
	PlanRepair(ctx context.Context, shards []uint32) ([]*carillonv1.ShardRepair, error)
	// ApplyRepair repairs a shard and verifies it again. discard holds the keys of unreadable rows to remove. It calls record, on the
	// caller's goroutine, for each step that has taken effect.
	ApplyRepair(ctx context.Context, shard uint32, discard [][]byte, record func(*carillonv1.RepairStep)) (*carillonv1.ShardRepair, error)
}

// Verifier checks the consistency of replicas.
type Verifier interface {
	// VerifyShards makes every replica of each shard check its rows at the same log index, and compares the results. An
	// empty list means all shards. The reports are ordered by shard.
	VerifyShards(ctx context.Context, shards []uint32) ([]ShardVerification, error)
}

// VerifyResult is how a verification ended.
type VerifyResult uint8

const (
	// VerifyOK means that the replicas agree and all invariants hold.
	VerifyOK VerifyResult = iota + 1
	// VerifyIncomplete means that some replicas could not be checked.
	VerifyIncomplete
	// VerifyWrong means that replicas differ or an invariant is violated.
	VerifyWrong
)

// ShardVerification is the result of checking a shard at the log entry Index, which is 0 if nothing was checked.
type ShardVerification struct {
	Shard    uint32
	Result   VerifyResult
	Index    uint64
	Problems []string
	Replicas []ReplicaVerification
	// ClusterViolations holds the first few violations of the rules that span shards.
	ClusterViolations []check.Violation
}

// ReplicaVerification is one replica's result. If Done is false, Reason explains why.
type ReplicaVerification struct {
	Node   string
	Done   bool
	Reason string

	Index, Chain, Digest, Rows uint64
	// ViolationCount is the total, and Violations holds the first few.
	ViolationCount uint64
	Violations     []check.Violation
}
