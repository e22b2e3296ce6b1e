package rows

import (
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// RaiseLevel raises a shard's level unless it is already as high. It leaves housekeeping a note of the rows that it must then move, and
// lets the figures per task begin.
func RaiseLevel(m *storagev1.Meta, level uint32) {
	if m.Level < bound.DueOrderLevel && level >= bound.DueOrderLevel && m.Ready > 0 {
		m.ReadyReorderCursor = []byte{keys.KindReady}
	}
	if m.Level < bound.FiguresLevel && level >= bound.FiguresLevel {
		m.FiguresOffset = m.EventOffset
		if m.Fencing > 0 { // attempts may have ended
			NoteFiguresMissing(m, 0, m.ClockMs)
		}
	}
	m.Level = max(m.Level, level)
}
