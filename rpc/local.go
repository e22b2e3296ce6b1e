package rpc

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/schedule"
)

// zoneOf returns a schedule's time zone. It returns nil, meaning UTC, if the schedule has none or the time zone database no
// longer contains it.
func zoneOf(cal *schedule.Calendar, s *storagev1.Schedule) *cron.Zone {
	name := s.GetCron().GetZone()
	if name == "" {
		return nil
	}
	zone, err := cal.ZoneData().Load(name)
	if err != nil {
		return nil
	}
	return zone
}

// localOf formats a time in RFC 3339 with the offset of zone. A nil zone means UTC.
func localOf(zone *cron.Zone, ms int64) string {
	at := time.UnixMilli(ms).UTC()
	if zone != nil {
		_, offset := zone.Local(at)
		at = at.In(time.FixedZone("", offset))
	}
	return at.Format(time.RFC3339Nano)
}

// resolveLocalRange sets from and to by interpreting fromLocal and toLocal in the job's time zone. A missing job is not an
// error here; the caller detects it later.
func (s *jobService) resolveLocalRange(
	ctx context.Context, ref jobRef, stale bool, fromLocal, toLocal string, from, to **timestamppb.Timestamp,
) error {
	if fromLocal == "" && toLocal == "" {
		return nil
	}
	var v violations
	begin, _ := v.civil("from_local", fromLocal, *from)
	end, wholeDay := v.civil("to_local", toLocal, *to)
	if err := v.err(); err != nil {
		return err
	}
	zone, err := s.eval.calendar.ZoneData().Load("UTC")
	if err != nil {
		return err
	}
	view, err := query.FindJob(ctx, s.shards, ref.key(), stale)
	if err != nil {
		return err
	}
	zone = cmp.Or(zoneOf(s.eval.calendar, view.Job.GetSchedule()), zone)
	if fromLocal != "" {
		first, _ := zone.Instants(begin)
		*from = timestamppb.New(first)
	}
	switch {
	case wholeDay:
		next, _ := zone.Instants(end + daySeconds)
		*to = timestamppb.New(next.Add(-time.Millisecond))
	case toLocal != "":
		_, last := zone.Instants(end)
		*to = timestamppb.New(last)
	}
	return nil
}

const daySeconds = 24 * 60 * 60

// civil parses a local date, or date and time, that is given instead of the timestamp other.
func (v *violations) civil(field, text string, other *timestamppb.Timestamp) (c cron.Civil, isDay bool) {
	if text == "" {
		return 0, false
	}
	if other != nil {
		v.add(field, "cannot be combined with the corresponding timestamp field; set only one of them")
	}
	for _, layout := range []string{time.DateOnly, "2006-01-02T15:04", "2006-01-02T15:04:05"} {
		if at, err := time.Parse(layout, text); err == nil && at.Year() >= cron.FirstYear && at.Year() <= cron.LastYear {
			return cron.Civil(at.Unix()), layout == time.DateOnly
		}
	}
	v.add(field, "is %q; it must be a local date or time such as 2026-03-08 or 2026-03-08T02:30, in the years %d to %d", cutText(text, 64), cron.FirstYear, cron.LastYear)
	return 0, false
}
