package rows

import "github.com/carillon-scheduler/carillon/fsm/keys"

// HousekeepDue reports whether a Housekeep command at nowMS would change anything, so
// that idle shards need no log entries.
func HousekeepDue(r Reader, nowMS, eventsMaxAgeMS int64) bool {
	if meta := ReadMeta(r); IsIndexingRecurring(meta) || len(meta.GetReadyReorderCursor()) > 0 {
		return true
	}
	if key, _ := First(r, []byte{keys.KindExpiry}, keys.AppendTime([]byte{keys.KindExpiry}, nowMS+1)); key != nil {
		return true
	}
	for _, expired := range keys.ExpiredHistory(nowMS) {
		if key, _ := First(r, expired.Start, expired.End); key != nil {
			return true
		}
	}
	if FirstExpiredFigures(r, nowMS) != nil {
		return true
	}
	if eventsMaxAgeMS <= 0 {
		return false
	}
	_, value := First(r, []byte{keys.KindEvent}, []byte{keys.KindEvent + 1})
	at, ok := FieldVarint(value, EventRecordAtMS)
	return value != nil && ok && int64(at) < nowMS-eventsMaxAgeMS
}

// FirstExpiredFigures returns the key of the first row of figures that has expired at nowMS, or nil.
func FirstExpiredFigures(r Reader, nowMS int64) []byte {
	key, _ := First(r, []byte{keys.KindExtended, keys.ExtendedFigures}, keys.Figures(nowMS+1))
	return key
}
