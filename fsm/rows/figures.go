package rows

import (
	"google.golang.org/protobuf/encoding/protowire"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// RecordsFigures reports whether a shard stores figures per task. A stale read of data from before version 0.5.0 may find that it does not.
func RecordsFigures(meta *storagev1.Meta) bool { return meta.Level >= bound.FiguresLevel }

// NoteFiguresMissing records that the attempts that ended in a period may not be in the figures. A shard remembers one such period, so the
// previous one is extended, unless it ended more than a day earlier than any window can begin.
func NoteFiguresMissing(m *storagev1.Meta, fromMS, toMS int64) {
	const longestWindowMS = 7 * bound.DayMS
	if m.FiguresMissingToMs != 0 && m.FiguresMissingToMs > m.ClockMs-longestWindowMS-bound.DayMS {
		fromMS, toMS = min(fromMS, m.FiguresMissingFromMs), max(toMS, m.FiguresMissingToMs)
	}
	m.FiguresMissingFromMs, m.FiguresMissingToMs = fromMS, toMS
}

// DueMS returns when the attempt that e is leased for was due.
func DueMS(e *storagev1.Execution) int64 {
	if n := len(e.Attempts); n > 0 {
		return max(e.ReadyMs, e.Attempts[n-1].EndedMs) // a lost attempt can be followed by a lease without becoming ready
	}
	switch {
	case !IsLateByDesign(e) && e.RequeuesTotal == 0:
		return e.NominalMs + e.OffsetMs
	case e.ReadyMs != 0:
		return e.ReadyMs
	}
	return e.LeasedMs
}

// IsFiguresValue reports whether value is a well-formed protobuf message, which is all that the state machine knows of a row of figures.
func IsFiguresValue(value []byte) bool {
	for len(value) > 0 {
		_, _, n := protowire.ConsumeField(value)
		if n < 0 {
			return false
		}
		value = value[n:]
	}
	return true
}
