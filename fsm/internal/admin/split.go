package admin

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The log decides only whether a split is running, cancelled or sealed. Each replica copies the rows
// at its own pace, outside the replicated state (see package partition).
//
// A former coordinator's commands may arrive late and in any order. A cancellation therefore bars its
// split permanently, so that at most one of CancelSplit and SealSplit ever succeeds for it.

// BeginSplit records that a split is running.
func BeginSplit(tx *txn.Tx, s *storagev1.Split) *result.Refusal {
	switch r := validSplit(tx, s); {
	case r != nil:
		return r
	case partition.SameSplit(tx.Meta.Split, s):
		return nil
	case s.Heir <= tx.Meta.CancelledHeir:
		return result.Refuse(result.FailedPrecondition, "the split into shards %d and %d was cancelled", s.Heir, s.Other)
	case tx.Meta.Split != nil:
		return result.Refuse(result.FailedPrecondition, "shard %d is already being split into shards %d and %d",
			tx.Shard, tx.Meta.Split.Heir, tx.Meta.Split.Other)
	}
	tx.Meta.Split = s.CloneVT()
	return nil
}

// CancelSplit ends or prevents a split, and all earlier ones.
func CancelSplit(tx *txn.Tx, s *storagev1.Split) *result.Refusal {
	if r := validSplit(tx, s); r != nil {
		return r
	}
	tx.Meta.CancelledHeir = max(tx.Meta.CancelledHeir, s.Heir)
	if running := tx.Meta.Split; running != nil && running.Heir <= s.Heir {
		tx.Meta.Split = nil
	}
	return nil
}

// SealSplit freezes the shard at the entry with this log index.
func SealSplit(tx *txn.Tx, s *storagev1.Split, index uint64, isAlone bool) *result.Refusal {
	if !isAlone {
		return result.Refuse(result.InvalidArgument, "a seal must be the only command of its log entry")
	}
	if r := validSplit(tx, s); r != nil {
		return r
	}
	if !partition.SameSplit(tx.Meta.Split, s) {
		return result.Refuse(result.FailedPrecondition, "the split into shards %d and %d is not running", s.Heir, s.Other)
	}
	tx.Meta.Seal = &storagev1.Seal{Index: index, Term: tx.Meta.LeaderTerm, AtMs: tx.Meta.ClockMs}
	return nil
}

// RefuseSealed returns the refusal of a command to the shard that s has sealed, or nil if the command
// repeats a step of that split.
func RefuseSealed(s *storagev1.Split, c *storagev1.Command) *result.Refusal {
	if partition.SameSplit(s, c.GetBeginSplit().GetSplit()) || partition.SameSplit(s, c.GetSealSplit().GetSplit()) {
		return nil
	}
	return partition.SealedRefusal(s)
}

func validSplit(tx *txn.Tx, s *storagev1.Split) *result.Refusal {
	switch {
	case s == nil || s.Parent != tx.Shard:
		return result.Invalid("split.parent", "is not shard %d", tx.Shard)
	case s.Heir <= s.Parent:
		return result.Invalid("split.heir", "must be greater than the parent")
	case s.Other <= s.Heir:
		return result.Invalid("split.other", "must be greater than the heir")
	case s.Pivot == 0 || s.Pivot >= keys.Slots:
		return result.Invalid("split.pivot", "must be from 1 to %d", keys.Slots-1)
	case s.MapVersion <= max(tx.Meta.Birth.GetMapVersion(), 1):
		return result.Invalid("split.map_version", "must be newer than the first map that has the parent")
	}
	return nil
}
