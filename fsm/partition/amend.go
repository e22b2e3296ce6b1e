package partition

import (
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Amend makes the changes of fsm.BeginQuarantine to the meta row.
func Amend(s rows.State, backupMS int64, nowMicros uint64) error {
	m := rows.ReadMeta(s)
	if m.Level > bound.MaxLevel {
		return fmt.Errorf("its state machine level %d is unknown; use a newer carillon", m.Level)
	}
	if m.Seal != nil {
		return errors.New("it has been split, so its children must be restored instead")
	}
	if err := requireBelow(m, nowMicros); err != nil {
		return err
	}
	m.PurgedToMs = series.PurgedToMS(m, nil)
	// The new cluster receives no late commands of the old one's splits, and may reuse their shard ids.
	m.Split, m.CancelledHeir, m.LeaderStore = nil, 0, ""
	markRestored(m, lastRunMS(m, backupMS), nowMicros)
	s.Set(keys.Meta(), rows.MustEncode(m.MarshalVT()))
	return nil
}

// markRestored begins a new history and a new quarantine, which replaces an unfinished release. Like any
// new cluster the shard has no upgrade to roll back, so it gets the highest level, and the release of
// an old backup follows the current rules.
func markRestored(m *storagev1.Meta, backupMS int64, nowMicros uint64) {
	rows.RaiseLevel(m, bound.MaxLevel)
	m.FiguresOffset, m.FiguresBatchEnd, m.FiguresCursor = m.EventOffset, 0, nil // a backup has no events
	rows.NoteFiguresMissing(m, 0, int64(nowMicros/1000))
	m.Fencing, m.Incarnation, m.History = nowMicros, nowMicros, nowMicros
	m.Quarantine, m.Released = &storagev1.Quarantine{BackupMs: backupMS, RestoredMs: int64(nowMicros / 1000)}, nil
}

// lastRunMS returns the time up to which a shard that was read at backupMS knows what has run. A shard in
// quarantine has run nothing since its earlier backup.
func lastRunMS(m *storagev1.Meta, backupMS int64) int64 {
	if q := m.Quarantine; q != nil {
		return min(backupMS, q.BackupMs)
	}
	return backupMS
}

// requireBelow returns an error unless all numbers that a shard has issued are less than limit.
func requireBelow(m *storagev1.Meta, limit uint64) error {
	if issued := max(m.Fencing, m.Incarnation, m.History); issued >= limit {
		return fmt.Errorf("%w: the highest is %d, and the time in microseconds is %d", ErrCountersAhead, issued, limit)
	}
	return nil
}
