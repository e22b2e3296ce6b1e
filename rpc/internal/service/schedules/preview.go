package schedules

import (
	"context"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// maxPreviewSkipped ends a preview after this many skipped times, so that it takes well under a second.
const maxPreviewSkipped = 100_000

func (s *Service) PreviewSchedule(ctx context.Context, req *carillonv1.PreviewScheduleRequest) (*carillonv1.PreviewScheduleResponse, error) {
	done, err := s.Eval.Slots.Take(ctx, timetable.EvalSlotTimeout)
	if err != nil {
		return nil, err
	}
	defer done()
	var v validate.Violations
	now := s.Clock.NowMS()
	count := int(req.Count)
	switch {
	case req.Count > limits.MaxPreviewed:
		v.Add("count", "is %d; it must be 1 to %d, or 0 for the default of %d", req.Count, limits.MaxPreviewed, limits.DefaultPreviewed)
	case count == 0:
		count = limits.DefaultPreviewed
	}
	v.OptionalName("job_id", req.JobId)
	after := v.Instant("after", req.After, now)
	if req.After == nil {
		after = now
	}
	sched := timetable.Parse(&v, s.Eval.Calendar, req.Schedule, now)
	v.List = append(v.List, v.TakeIfNew()...)
	for _, violation := range v.List {
		withoutJobPrefix(violation)
	}
	if err := v.Finish(ctx); err != nil {
		return nil, err
	}
	sched = resolved(sched, now)
	res := &carillonv1.PreviewScheduleResponse{
		Schedule: convert.Schedule(sched), ZoneVersion: s.Eval.Calendar.ZoneData().Version(), TooOften: withoutJobPrefix(s.Eval.FrequencyViolation(sched, now)),
	}
	if req.JobId != "" {
		timetable.SetOffset(sched, req.JobId)
		res.Offset = convert.OptionalDuration(sched.OffsetMs)
	}
	t := timetable.Of(s.Eval.Calendar, sched, now)
	if t == nil {
		if res.Ended = true; sched.AtMs > after {
			res.Times = []*carillonv1.PreviewedTime{firesAt(sched.AtMs, convert.Time(sched.AtMs).AsTime().Format(time.RFC3339Nano))}
		}
		return res, nil
	}
	if first, ok := t.After(after); ok {
		rate := t.Rate(first)
		res.FiresPerDay, res.FiresPerYear = uint32(rate.BusiestDay), uint64(rate.Year)
	}
	runs := timetable.MaxRuns(sched)
	left := runs - min(runs, req.Runs)
	switch {
	case runs > 0 && left == 0:
		res.Ended = true
		return res, nil
	case runs > 0:
		count = int(min(uint64(count), left))
	}
	var fired int
	if res.Times, fired, err = preview(t, ctx, count, after); err != nil {
		return nil, err
	}
	last := after
	if n := len(res.Times); n > 0 {
		last = res.Times[n-1].Time.AsTime().UnixMilli()
	}
	_, more := t.After(last)
	res.Ended = !more || runs > 0 && uint64(fired) == left
	return res, nil
}

// withoutJobPrefix removes "job." from a violation's field, for requests that carry a schedule but no job. It accepts nil.
func withoutJobPrefix(violation *carillonv1.FieldViolation) *carillonv1.FieldViolation {
	if violation != nil {
		violation.Field = strings.TrimPrefix(violation.Field, "job.")
	}
	return violation
}

// resolved is a schedule as the state machine would store it now.
func resolved(s *storagev1.Schedule, nowMS int64) *storagev1.Schedule {
	switch {
	case s.DelayMs != 0:
		return &storagev1.Schedule{AtMs: nowMS + s.DelayMs}
	case s.Every != nil && s.Every.AnchorMs == 0:
		s.Every.AnchorMs = nowMS
	}
	return s
}

// preview lists the fired and skipped times after afterMS, until limit times have fired or the schedule ends. It also
// returns the number that fired.
func preview(t *timetable.Timetable, ctx context.Context, limit int, afterMS int64) (out []*carillonv1.PreviewedTime, fired int, err error) {
	if t.Every != nil {
		for _, at := range t.Times(limit, afterMS, nil) {
			out = append(out, firesAt(at.Time.AsTime().UnixMilli(), at.Local))
		}
		return out, len(out), nil
	}
	skipped := 0
	for e := range t.Cron.Walk(time.UnixMilli(afterMS)) {
		if err := ctx.Err(); err != nil {
			return nil, 0, err
		}
		out = append(out, previewedOf(&e))
		if e.Verdict != cron.Fires {
			skipped += e.Count
			continue
		}
		if fired++; fired == limit || skipped >= maxPreviewSkipped {
			break
		}
	}
	return out, fired, nil
}

func firesAt(ms int64, local string) *carillonv1.PreviewedTime {
	return &carillonv1.PreviewedTime{
		Verdict: carillonv1.PreviewVerdict_PREVIEW_VERDICT_FIRES, Time: convert.Time(ms), Local: local,
		Rule: carillonv1.FireRule_FIRE_RULE_AS_NAMED, Count: 1,
	}
}

// previewVerdicts and fireRules map the values of package cron to API enums.
var (
	previewVerdicts = map[cron.Verdict]carillonv1.PreviewVerdict{
		cron.Fires:    carillonv1.PreviewVerdict_PREVIEW_VERDICT_FIRES,
		cron.InGap:    carillonv1.PreviewVerdict_PREVIEW_VERDICT_SKIPPED_GAP,
		cron.Excluded: carillonv1.PreviewVerdict_PREVIEW_VERDICT_SKIPPED_EXCLUDED,
	}
	fireRules = map[cron.Rule]carillonv1.FireRule{
		cron.AsNamed: carillonv1.FireRule_FIRE_RULE_AS_NAMED,
		cron.Shifted: carillonv1.FireRule_FIRE_RULE_SHIFTED,
		cron.Second:  carillonv1.FireRule_FIRE_RULE_SECOND_OF_REPEAT,
	}
)

func previewedOf(e *cron.Event) *carillonv1.PreviewedTime {
	out := &carillonv1.PreviewedTime{
		Verdict: previewVerdicts[e.Verdict], Time: convert.Time(e.At.UnixMilli()), Count: uint32(e.Count),
		Local: e.At.In(time.FixedZone("", e.OffsetSeconds)).Format(time.RFC3339), Rule: fireRules[e.Rule],
	}
	if e.Verdict == cron.InGap {
		out.Rule = carillonv1.FireRule_FIRE_RULE_UNSPECIFIED
	}
	if e.Named != e.Local {
		out.Named = strings.Replace(e.Named.String(), " ", "T", 1)
	}
	if e.Count > 1 {
		out.LastTime = convert.Time(e.LastAt.UnixMilli())
	}
	return out
}
