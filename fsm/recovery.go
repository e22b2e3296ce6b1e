package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/partition"
	"github.com/carillon-scheduler/carillon/fsm/internal/permits"
	"github.com/carillon-scheduler/carillon/fsm/internal/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// BeginHistory makes a shard that may have lost part of its log continue its fencing and
// incarnation numbers above floor, invalidates the cursors into its events, and revokes its
// permits. It must be called for every shard of the cluster.
//
// The caller passes the time in microseconds, which exceeds every number issued before
// because a shard issues fewer than a million a second. No Machine may be open on s.
func BeginHistory(s State, floor uint64) {
	meta := ReadMeta(s)
	floor = max(floor, meta.Fencing, meta.Incarnation)
	meta.Fencing, meta.Incarnation, meta.History = floor, floor, floor
	s.Set(MetaKey(), rows.MustEncode(meta.MarshalVT()))
	permits.Revoke(s)
}

// ErrCountersAhead means that a shard has issued fencing or incarnation numbers that are
// not below the current time in microseconds, so the clock must be behind.
var ErrCountersAhead = partition.ErrCountersAhead

// Partition turns the rows of a backup's shards, the sources, into quarantined shards of a
// new cluster, the targets. Any slot may move from any source to any target.
//
// A row that belongs to a job is copied to the target of the job's slot. The other rows
// belong to a shard as a whole, and are combined or derived again:
//
//   - Every target gets the newest version of each setting.
//   - A bulk task continues in every target that has slots from its shard.
//   - Audit records and lifetime counters go to one target, the source's heir, so that
//     sums over the cluster do not change.
//   - Gauges and usage are counted again, and every lease gets a timer of its own.
//   - Events, permits, grants and token buckets are dropped.
//
// It keeps only settings and bulk tasks in memory, and is not safe for concurrent use.
// After an error the targets must be discarded.
type Partition = partition.Partition

// PartitionConfig describes the shards before and after a [Partition].
type PartitionConfig = partition.Config

// PartitionRows is where a Partition writes a target shard. Reads must see earlier writes,
// and are rare. Set must copy its arguments.
type PartitionRows = partition.Rows

// NewPartition begins a partition. The caller passes every row of every source to Add, and
// then calls Finish.
func NewPartition(cfg PartitionConfig) (*Partition, error) { return partition.New(cfg) }

// QuarantineRefusal returns the refusal of a command that a shard in quarantine does not
// accept.
func QuarantineRefusal() *Refusal { return quarantine.Refusal() }

// InQuarantine reports whether a shard was restored and its release has not finished.
func InQuarantine(r Reader) bool { return quarantine.Active(r) }

// MayRunTask reports whether a shard starts and advances tasks of a kind. In quarantine,
// those are the ones that only remove work. They are safe during the release too: the next
// execution that a cancellation can create comes from a backfill or a queued occurrence,
// which the release ends before it scans the executions.
func MayRunTask(meta *storagev1.Meta, kind storagev1.TaskKind) bool {
	return quarantine.MayRunTask(meta, kind)
}

// CronRange is a range of a cron job's times that the leader has to count for a release.
type CronRange = quarantine.CronRange

// NextCronRanges returns, in order, the ranges whose counts the next step of a release can
// use. q is the shard's quarantine.
func NextCronRanges(r Reader, q *storagev1.Quarantine) (ranges []CronRange) {
	return quarantine.NextCronRanges(r, q)
}

// DueWork counts work that the cluster from which a backup was taken may already have run.
type DueWork = quarantine.DueWork

// ReleasePreview sums, over shards, the work that a release would affect.
type ReleasePreview = quarantine.ReleasePreview

// MaxReleaseStep is the largest limit of a step of a release. The last job of a step can
// add a verdict for each queued occurrence and skipped range, which still fits in MaxBatch.
const MaxReleaseStep = quarantine.MaxReleaseStep

// LatestQuarantine returns a shard's quarantine if it is in one, else the one that it left
// last, or nil if it was never restored.
func LatestQuarantine(meta *storagev1.Meta) *storagev1.Quarantine { return quarantine.Latest(meta) }
