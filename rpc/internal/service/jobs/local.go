package jobs

import (
	"cmp"
	"context"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// ResolveLocalRange sets from and to by interpreting fromLocal and toLocal in the job's time zone. A missing job is not an
// error here; the caller detects it later.
func (s *Service) ResolveLocalRange(
	ctx context.Context, ref validate.JobRef, stale bool, fromLocal, toLocal string, from, to **timestamppb.Timestamp,
) error {
	if fromLocal == "" && toLocal == "" {
		return nil
	}
	var v validate.Violations
	begin, _ := parseCivil(&v, "from_local", fromLocal, *from)
	end, wholeDay := parseCivil(&v, "to_local", toLocal, *to)
	if err := v.Err(); err != nil {
		return err
	}
	zone, err := s.Eval.Calendar.ZoneData().Load("UTC")
	if err != nil {
		return err
	}
	view, err := reads.FindJob(ctx, s.Shards, ref.Key(), stale)
	if err != nil {
		return err
	}
	zone = cmp.Or(timetable.ZoneOf(s.Eval.Calendar, view.Job.GetSchedule()), zone)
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

// parseCivil parses a local date, or date and time, that is given instead of the timestamp other.
func parseCivil(v *validate.Violations, field, text string, other *timestamppb.Timestamp) (c cron.Civil, isDay bool) {
	if text == "" {
		return 0, false
	}
	if other != nil {
		v.Add(field, "cannot be combined with the corresponding timestamp field; set only one of them")
	}
	for _, layout := range []string{time.DateOnly, "2006-01-02T15:04", "2006-01-02T15:04:05"} {
		if at, err := time.Parse(layout, text); err == nil && at.Year() >= cron.FirstYear && at.Year() <= cron.LastYear {
			return cron.Civil(at.Unix()), layout == time.DateOnly
		}
	}
	v.Add(field, "is %q; it must be a local date or time such as 2026-03-08 or 2026-03-08T02:30, in the years %d to %d", apierror.CutText(text, 64), cron.FirstYear, cron.LastYear)
	return 0, false
}
