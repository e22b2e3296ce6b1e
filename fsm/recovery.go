package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/partition"
	"github.com/carillon-scheduler/carillon/fsm/internal/permits"
	"github.com/carillon-scheduler/carillon/fsm/internal/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// BeginHistory makes a shard that may have lost part of its log continue its fencing and
// incarnation numbers above floor, invalidates the cursors into its events, revokes its
// permits, and cancels its split unless that has sealed it. It must be called for every shard
// of the cluster, and invalidates a [SplitCopy].
//
// The caller passes the time in microseconds, which exceeds every number issued before
// because a shard issues fewer than a million a second. No Machine may be open on s.
func BeginHistory(s State, floor uint64) {
	meta := ReadMeta(s)
	floor = max(floor, meta.Fencing, meta.Incarnation)
	meta.Fencing, meta.Incarnation, meta.History = floor, floor, floor
	if meta.Split != nil && meta.Seal == nil {
		meta.CancelledHeir, meta.Split = meta.Split.Heir, nil
	}
	s.Set(MetaKey(), rows.MustEncode(meta.MarshalVT()))
	permits.Revoke(s)
}

// BeginQuarantine turns a shard of one cluster, as it was at backupMS, into a quarantined shard
// of a new cluster, in place. It has the effects of [BeginHistory] with the current time in
// microseconds, and raises the shard to MaxLevel. The shard keeps its events and its ancestry,
// so its raft group must continue after the last applied index and term.
//
// It may be repeated, and changes nothing if it returns an error, such as [ErrCountersAhead].
// No Machine may be open on s.
func BeginQuarantine(s State, backupMS int64, nowMicros uint64) error {
	if err := partition.Amend(s, backupMS, nowMicros); err != nil {
		return err
	}
	permits.Revoke(s)
	return nil
}

// ErrCountersAhead means that a shard has issued fencing or incarnation numbers that are
// not below the current time in microseconds, so the clock must be behind.
var ErrCountersAhead = partition.ErrCountersAhead

// NewPartition begins a partition. The caller passes every row of every source to Add, and
// then calls Finish.
func NewPartition(cfg PartitionConfig) (*Partition, error) { return partition.New(cfg) }

// QuarantineRefusal returns the refusal of a command that a shard in quarantine does not
// accept.
func QuarantineRefusal() *Refusal { return quarantine.Refusal() }

// InQuarantine reports whether a shard was restored and its release has not finished.
func InQuarantine(r Reader) bool { return quarantine.Active(r) }

// MayRunTask reports whether a shard, which may be in quarantine, starts and advances tasks of a kind.
func MayRunTask(meta *storagev1.Meta, kind storagev1.TaskKind) bool {
	return quarantine.MayRunTask(meta, kind)
}

// NextCronRanges returns, in order, the ranges whose counts the next step of a release can
// use. q is the shard's quarantine.
func NextCronRanges(r Reader, q *storagev1.Quarantine) (ranges []CronRange) {
	return quarantine.NextCronRanges(r, q)
}

// LatestQuarantine returns a shard's quarantine if it is in one, else the one that it left
// last, or nil if it was never restored.
func LatestQuarantine(meta *storagev1.Meta) *storagev1.Quarantine { return quarantine.Latest(meta) }
