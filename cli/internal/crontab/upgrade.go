package crontab

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/text/jobtitle"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// postponement is a table of which some jobs are not updated until a time on the server's clock.
type postponement struct {
	table *table
	until time.Time
}

// postponeDelayed returns the jobs of t that can be stored now. Earlier releases, whose jobs have no origin, stored RANDOM_DELAY as a
// spread. Replacing that during a run's delay could repeat or skip the run.
func (p *publisher) postponeDelayed(ctx context.Context, t *table) (jobs []manifest.Job, later postponement, err error) {
	clock, err := p.api.GetClock(ctx, &carillonv1.GetClockRequest{})
	if err != nil {
		return nil, later, err
	}
	isPostponed := map[string]bool{}
	for job, err := range p.api.ListJobs(ctx, p.source.listRequest()) {
		if err != nil {
			return nil, later, fmt.Errorf("list the crontab's jobs: %w", err)
		}
		if line := t.lines[job.GetId()]; line == nil || jobtitle.Origin(job) != "" || !slices.Contains(line.Keys, job.GetLabels()[lineLabel]) {
			continue
		}
		if end, ok := endOfDelay(job.GetSchedule(), clock.GetTime().AsTime()); ok {
			if isPostponed[job.GetId()] = true; later.table == nil || end.Before(later.until) {
				later = postponement{t, end}
			}
		}
	}
	return slices.DeleteFunc(slices.Clone(t.scheduled), func(j manifest.Job) bool { return isPostponed[j.Spec.GetId()] }), later, nil
}

// endOfDelay returns when the spread of the current occurrence is over. It returns false if there is none, or if the next one begins
// before that, because waiting might then never end.
func endOfDelay(s *carillonv1.Schedule, now time.Time) (time.Time, bool) {
	compiled, err := cron.Compile(cron.Spec{Lines: s.GetCron().GetLines(), Zone: s.GetCron().GetZone()})
	if err != nil || s.GetSpread().AsDuration() == 0 {
		return time.Time{}, false
	}
	window := s.GetSpread().AsDuration() + maxLateness
	current, ok := compiled.Next(now.Add(-window))
	if !ok || current.At.After(now) {
		return time.Time{}, false
	}
	end := current.At.Add(window)
	next, hasNext := compiled.Next(current.At)
	return end, !hasNext || next.At.After(end)
}

// takePostponed returns the postponed table once its time has come, and otherwise nil.
func (p *publisher) takePostponed(ctx context.Context) *table {
	t := p.postponed.table
	if t == nil {
		return nil
	}
	if clock, err := p.api.GetClock(ctx, &carillonv1.GetClockRequest{}); err != nil || clock.GetTime().AsTime().Before(p.postponed.until) {
		return nil // the watcher calls again
	}
	p.postponed = postponement{}
	return t
}
