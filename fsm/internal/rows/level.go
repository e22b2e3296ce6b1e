package rows

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// RaiseLevel raises a shard's level unless it is already as high, and leaves housekeeping a note of the rows that it must then move.
func RaiseLevel(m *storagev1.Meta, level uint32) {
	if m.Level < bound.DueOrderLevel && level >= bound.DueOrderLevel && m.Ready > 0 {
		m.ReadyReorderCursor = []byte{keys.KindReady}
	}
	m.Level = max(m.Level, level)
}
