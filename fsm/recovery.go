package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/rows"
)

// BeginHistory makes a shard that may have lost part of its log continue its fencing and
// incarnation numbers above floor, invalidates the cursors into its events, revokes its
// permits, and cancels its split unless that has sealed it. It must be called for every shard
// of the cluster, and invalidates a [partition.SplitCopy].
//
// The caller passes the time in microseconds, which exceeds every number issued before
// because a shard issues fewer than a million a second. No Machine may be open on s.
func BeginHistory(s rows.State, floor uint64) {
	meta := rows.ReadMeta(s)
	floor = max(floor, meta.Fencing, meta.Incarnation)
	meta.Fencing, meta.Incarnation, meta.History = floor, floor, floor
	if meta.Split != nil && meta.Seal == nil {
		meta.CancelledHeir, meta.Split = meta.Split.Heir, nil
	}
	s.Set(keys.Meta(), rows.MustEncode(meta.MarshalVT()))
	permits.Revoke(s)
}

// BeginQuarantine turns a shard of one cluster, as it was at backupMS, into a quarantined shard
// of a new cluster, in place. It has the effects of [BeginHistory] with the current time in
// microseconds, and raises the shard to MaxLevel. The shard keeps its events and its ancestry,
// so its raft group must continue after the last applied index and term.
//
// It may be repeated, and changes nothing if it returns an error, such as [partition.ErrCountersAhead].
// No Machine may be open on s.
func BeginQuarantine(s rows.State, backupMS int64, nowMicros uint64) error {
	if err := partition.Amend(s, backupMS, nowMicros); err != nil {
		return err
	}
	permits.Revoke(s)
	return nil
}
