package fsm

import (
	"bytes"
	"math"
)

// History rows are keyed by the bucket in which they expire, so that range deletions can
// remove them. A bucket is the number of an hour since 1970 or, for a retention below an
// hour, the number of a minute plus firstMinuteBucket.

const (
	// ShortRetentionLevel is the first level at which a retention below an hour is not
	// rounded up to the hour.
	ShortRetentionLevel = 2

	firstMinuteBucket = 1 << 31
)

// historyBucket returns the bucket for history that is kept for retentionMS from now.
func (a *apply) historyBucket(retentionMS int64) uint32 {
	if retentionMS < hourMS && a.meta.Level >= ShortRetentionLevel {
		return minuteBucket(a.meta.ClockMs, retentionMS)
	}
	return expiryBucket(a.meta.ClockMs, retentionMS)
}

// expiryBucket returns the hour since 1970 at which a retention period starting now
// ends. To keep the number of buckets small, it rounds up to an hour for periods up to
// a day, to a day for periods up to 30 days, and to 60 days beyond that.
func expiryBucket(nowMS, retentionMS int64) uint32 {
	unit := int64(1)
	switch {
	case retentionMS > 30*dayMS:
		unit = 60 * 24
	case retentionMS > dayMS:
		unit = 24
	}
	hours := (max(nowMS, 0) + retentionMS + hourMS - 1) / hourMS
	return uint32((hours + unit - 1) / unit * unit)
}

// minuteBucket is expiryBucket for periods below an hour. It rounds up to a minute for
// periods up to ten minutes, and to ten minutes beyond that. After the year 6000, when
// minutes no longer fit in a bucket number, it falls back to hours.
func minuteBucket(nowMS, retentionMS int64) uint32 {
	unit := int64(minuteMS)
	if retentionMS > 10*minuteMS {
		unit *= 10
	}
	minutes := (max(nowMS, 0) + retentionMS + unit - 1) / unit * unit / minuteMS
	if minutes >= math.MaxUint32-firstMinuteBucket {
		return expiryBucket(nowMS, retentionMS)
	}
	return uint32(firstMinuteBucket + minutes)
}

// expiredHistory returns the key ranges of the hour buckets and the minute buckets whose
// time has come at nowMS.
func expiredHistory(nowMS int64) [2]span {
	nowMS = max(nowMS, 0)
	return [2]span{
		{[]byte{KindEnded}, endedBucket(uint32(nowMS/hourMS) + 1)},
		{endedBucket(firstMinuteBucket), endedBucket(uint32(min(firstMinuteBucket+nowMS/minuteMS+1, math.MaxUint32)))},
	}
}

// expireHistory removes up to limit rows of expired buckets, and the one-shot jobs that
// they belong to.
func (a *apply) expireHistory(limit int) (removed int, more bool) {
	if limit <= 0 || a.stamp < 0 {
		return 0, limit <= 0
	}
	for _, expired := range expiredHistory(a.stamp) {
		n, more := a.expireHistoryIn(expired, limit-removed)
		if removed += n; more {
			return removed, true
		}
	}
	return removed, false
}

// expireHistoryIn removes the first limit rows in a range, and reports whether more remain.
func (a *apply) expireHistoryIn(expired span, limit int) (removed int, more bool) {
	rows, next := rowsFrom(a.s, expired.start, expired.end, limit)
	more = next != nil
	if len(rows) == 0 {
		return 0, more
	}
	for _, row := range rows {
		ref := mustEnded(row.key)
		if ref.char == charSchedule {
			if e := decodeNamed(row.key, row.value, &ref.id); e.OneShot {
				a.sweepOneShot(e)
			}
		}
	}
	if !more {
		next = append(bytes.Clone(rows[len(rows)-1].key), 0)
	}
	// Range deletions that overlap cost the storage engine the square of their number. The
	// writes are part of the hash chain, so level 1 must keep them as they were released.
	start := expired.start
	if a.meta.Level >= ShortRetentionLevel {
		start = rows[0].key
	}
	a.s.DeleteRange(start, next)
	return len(rows), more
}
