package schedule

import (
	"sync"

	"github.com/carillon-scheduler/carillon/cron"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Calendar evaluates schedules with one release of the time zone data. Each node has one, and all its parts share it.
type Calendar struct {
	data     *cron.ZoneData
	compiled cache
}

// NewCalendar returns a Calendar that takes its time zones from data.
func NewCalendar(data *cron.ZoneData) *Calendar { return &Calendar{data: data} }

// Builtin returns the Calendar of the built-in time zone data.
func Builtin() *Calendar { return builtin() }

var builtin = sync.OnceValue(func() *Calendar { return NewCalendar(cron.BuiltinZoneData()) })

// ZoneData is the time zone data that the calendar uses.
func (cal *Calendar) ZoneData() *cron.ZoneData { return cal.data }

// Compile is [Calendar.Compile] with the built-in time zone data.
func Compile(c *storagev1.Cron) (*cron.Schedule, error) { return Builtin().Compile(c) }

// Horizon is [Calendar.Horizon] with the built-in time zone data. Unless the schedule has ended, to_ms is its last instant.
func Horizon(c *storagev1.Cron, fromMS int64, n int) (*storagev1.Horizon, error) {
	h, err := Builtin().Horizon(c, fromMS, n)
	if last := len(h.GetNextMs()) - 1; last >= 0 && !h.Ended {
		h.ToMs = h.NextMs[last]
	}
	return h, err
}

// Pass is [Calendar.Pass] with the built-in time zone data.
func Pass(c *storagev1.Cron, fromMS, untilMS int64, limit int) (firstMS, lastMS int64, count uint64, more bool, err error) {
	return Builtin().Pass(c, fromMS, untilMS, limit)
}
