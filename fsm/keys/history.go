package keys

import (
	"math"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// History rows are keyed by the bucket in which they expire, so that range deletions can
// remove them. A bucket is the number of an hour since 1970 or, for a retention below an
// hour, the number of a minute plus firstMinuteBucket.

const firstMinuteBucket = 1 << 31

// HistoryBucket returns the bucket for history that is kept for retentionMS from now.
func HistoryBucket(meta *storagev1.Meta, retentionMS int64) uint32 {
	if retentionMS < bound.HourMS && meta.Level >= bound.ShortRetentionLevel {
		return minuteBucket(meta.ClockMs, retentionMS)
	}
	return ExpiryBucket(meta.ClockMs, retentionMS)
}

// ExpiryBucket returns the hour since 1970 at which a retention period starting now
// ends. To keep the number of buckets small, it rounds up to an hour for periods up to
// a day, to a day for periods up to 30 days, and to 60 days beyond that.
func ExpiryBucket(nowMS, retentionMS int64) uint32 {
	unit := int64(1)
	switch {
	case retentionMS > 30*bound.DayMS:
		unit = 60 * 24
	case retentionMS > bound.DayMS:
		unit = 24
	}
	hours := (max(nowMS, 0) + retentionMS + bound.HourMS - 1) / bound.HourMS
	return uint32((hours + unit - 1) / unit * unit)
}

// minuteBucket is ExpiryBucket for periods below an hour. It rounds up to a minute for
// periods up to ten minutes, and to ten minutes beyond that. After the year 6000, when
// minutes no longer fit in a bucket number, it falls back to hours.
func minuteBucket(nowMS, retentionMS int64) uint32 {
	unit := int64(bound.MinuteMS)
	if retentionMS > 10*bound.MinuteMS {
		unit *= 10
	}
	minutes := (max(nowMS, 0) + retentionMS + unit - 1) / unit * unit / bound.MinuteMS
	if minutes >= math.MaxUint32-firstMinuteBucket {
		return ExpiryBucket(nowMS, retentionMS)
	}
	return uint32(firstMinuteBucket + minutes)
}

// BucketEnd returns the time at which a bucket expires.
func BucketEnd(bucket uint32) int64 {
	if bucket >= firstMinuteBucket {
		return int64(bucket-firstMinuteBucket) * bound.MinuteMS
	}
	return int64(bucket) * bound.HourMS
}

// ExpiredHistory returns the key ranges of the hour buckets and the minute buckets whose
// time has come at nowMS.
func ExpiredHistory(nowMS int64) [2]Span {
	nowMS = max(nowMS, 0)
	return [2]Span{
		{[]byte{KindEnded}, EndedBucket(uint32(nowMS/bound.HourMS) + 1)},
		{EndedBucket(firstMinuteBucket), EndedBucket(uint32(min(firstMinuteBucket+nowMS/bound.MinuteMS+1, math.MaxUint32)))},
	}
}
