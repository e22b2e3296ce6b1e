package rpc

import (
	"bytes"
	"context"
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/schedule"
)

const (
	// shownTimes and shownInError are the numbers of upcoming times included in a response and in an error message.
	shownTimes   = 5
	shownInError = 3

	dayMS = 24 * 60 * 60 * 1000

	// horizonInstants is the number of future times in the horizon of a cron job's command. The horizon starts
	// horizonSlackMS before this node's clock, so that it starts before the timestamp of the log entry that accepts it.
	horizonInstants = 16
	horizonSlackMS  = 10_000
	// batchHorizonMS is how long a batch may spend computing horizons. The shard's leader computes those of the remaining
	// jobs.
	batchHorizonMS = 250
)

// timetable computes the times of a recurring schedule. Either every is set, with an anchor, or cron is.
type timetable struct {
	every *storagev1.Every
	cron  *cron.Schedule
}

// timetableOf returns a schedule's timetable, or nil for a one-shot schedule or one that this version can no longer
// evaluate. An interval without an anchor is anchored at nowMS.
func timetableOf(cal *schedule.Calendar, s *storagev1.Schedule, nowMS int64) *timetable {
	if c := s.GetCron(); c != nil {
		compiled, err := cal.Compile(c)
		if err != nil {
			return nil
		}
		return &timetable{cron: compiled}
	}
	e := s.GetEvery()
	if e == nil {
		return nil
	}
	if e.AnchorMs == 0 {
		e = e.CloneVT()
		e.AnchorMs = nowMS
	}
	return &timetable{every: e}
}

// after returns the first nominal time after ms, or false if there is none.
func (t *timetable) after(ms int64) (at int64, ok bool) {
	if t.every != nil {
		return fsm.EveryAfter(t.every, ms)
	}
	o, ok := t.cron.Next(time.UnixMilli(ms))
	return o.At.UnixMilli(), ok
}

// times returns the first n times after afterMS. known is a prefix of those times that was computed earlier.
func (t *timetable) times(n int, afterMS int64, known []int64) []*carillonv1.FireTime {
	var out []*carillonv1.FireTime
	add := func(at int64) bool {
		out = append(out, &carillonv1.FireTime{Time: timeOf(at), Local: t.local(at)})
		afterMS = at
		return len(out) < n
	}
	for _, at := range known {
		if len(out) < n {
			add(at)
		}
	}
	if len(out) < n {
		t.all(afterMS)(add)
	}
	return out
}

// all iterates over the nominal times after afterMS.
func (t *timetable) all(afterMS int64) iter.Seq[int64] {
	return func(yield func(int64) bool) {
		if t.every != nil {
			for at, ok := fsm.EveryAfter(t.every, afterMS); ok && yield(at); {
				at, ok = fsm.EveryAfter(t.every, at)
			}
			return
		}
		for o := range t.cron.All(time.UnixMilli(afterMS)) {
			if !yield(o.At.UnixMilli()) {
				return
			}
		}
	}
}

// local formats a time in the schedule's time zone, with its offset.
func (t *timetable) local(ms int64) string {
	if t.every != nil {
		return localOf(nil, ms)
	}
	return localOf(t.cron.Zone(), ms)
}

// firstAfter is the first time of a recurring schedule after an instant; 0 if there is none, and for one-shots.
func firstAfter(cal *schedule.Calendar, s *storagev1.Schedule, ms int64) int64 {
	t := timetableOf(cal, s, ms)
	if t == nil {
		return 0
	}
	if at, ok := t.after(ms); ok {
		return at
	}
	return 0
}

// rate estimates how often the schedule fires in the 365 days from an instant on.
func (t *timetable) rate(fromMS int64) cron.Rate {
	if e := t.every; e != nil {
		up := func(span int64) int { return int((span + e.IntervalMs - 1) / e.IntervalMs) }
		return cron.Rate{BusiestDay: up(dayMS), Year: up(365 * dayMS)}
	}
	return t.cron.PerDay(time.UnixMilli(fromMS))
}

// upcoming holds the next times and the frequency shown in a response about a single job.
type upcoming struct {
	next        []*carillonv1.FireTime
	firesPerDay uint32
}

// show returns the first n times after afterMS and the schedule's frequency. known is as for times.
func (t *timetable) show(n int, afterMS int64, known []int64) (out upcoming) {
	if out.next = t.times(n, afterMS, known); len(out.next) > 0 {
		out.firesPerDay = uint32(t.rate(out.next[0].Time.AsTime().UnixMilli()).BusiestDay)
	}
	return out
}

// maxRuns returns a schedule's limit on occurrences, or 0 if it has none.
func maxRuns(s *storagev1.Schedule) uint64 {
	return s.GetEvery().GetMaxRuns() + s.GetCron().GetMaxRuns()
}

// runsLeft returns how many upcoming times to show for a schedule that has already fired runs times.
func runsLeft(s *storagev1.Schedule, runs uint64) int {
	limit := maxRuns(s)
	if limit == 0 {
		return shownTimes
	}
	return int(min(shownTimes, limit-min(limit, runs)))
}

// showTimes adds the next times to a response about a single job. It uses those stored in the job's row and computes the
// rest.
func showTimes(cal *schedule.Calendar, job *carillonv1.Job, j *storagev1.Job) {
	t := timetableOf(cal, j.GetSchedule(), j.GetCreatedMs())
	if t == nil || job.State != carillonv1.JobState_JOB_STATE_ACTIVE {
		return
	}
	after, known := j.NextMs-1, j.Horizon.GetNextMs()
	if j.NextMs == 0 {
		// The leader has not computed the job's next times yet.
		after, known = j.WatermarkMs, nil
	}
	for len(known) > 0 && known[0] <= after {
		known = known[1:]
	}
	s := t.show(runsLeft(j.Schedule, j.Runs+uint64(len(j.QueuedMs))), after, known)
	if job.NextTimes, job.FiresPerDay = s.next, s.firesPerDay; len(s.next) > 0 {
		job.NextTime = s.next[0].Time
	}
}

// firstTimes returns the upcoming times for a create response. They depend only on the original request, so every retry gets
// the same ones. firstMS is the first nominal time, or 0 if it was not known at creation.
func firstTimes(cal *schedule.Calendar, s *storagev1.Schedule, createdMS, firstMS int64) (out upcoming) {
	t := timetableOf(cal, s, createdMS)
	if t == nil {
		return out
	}
	after := createdMS
	if firstMS != 0 {
		after = firstMS - 1
	}
	return t.show(runsLeft(s, 0), after, nil)
}

// checkFrequency refuses a schedule that fires more often on its busiest day than it, or the server, allows.
func (e *evaluator) checkFrequency(sched *storagev1.Schedule, nowMS int64) error {
	if violation := e.frequencyViolation(sched, nowMS); violation != nil {
		return invalidArgument([]*carillonv1.FieldViolation{violation})
	}
	return nil
}

// frequencyViolation returns the violation for a schedule that fires too often, or nil.
func (e *evaluator) frequencyViolation(sched *storagev1.Schedule, nowMS int64) *carillonv1.FieldViolation {
	if e.allows(sched, 1<<63) {
		return nil // there is no bound
	}
	t := timetableOf(e.calendar, sched, nowMS)
	if t == nil || t.cron != nil && e.allows(sched, uint64(t.cron.MostPerDay())) {
		return nil
	}
	first, ok := t.after(nowMS)
	if !ok {
		return nil // the state machine refuses it
	}
	fires := uint64(t.rate(first).BusiestDay)
	if e.allows(sched, fires) {
		return nil
	}
	var next []string
	for _, at := range t.times(shownInError, nowMS, nil) {
		next = append(next, at.Local)
	}
	const format = "it fires %d times on its busiest day, next at %s"
	var v violations
	if own := uint64(sched.MaxFiresPerDay); own > 0 && fires > own {
		v.add("job.schedule.max_fires_per_day", "is %d, but "+format, own, fires, strings.Join(next, ", "))
	} else {
		v.add("job.schedule", format+"; this server allows %d a day", fires, strings.Join(next, ", "), e.maxFires)
	}
	return v.list[0]
}

// allows reports whether fires per day is within both the schedule's own limit and the server's.
func (e *evaluator) allows(sched *storagev1.Schedule, fires uint64) bool {
	own := uint64(sched.GetMaxFiresPerDay())
	return (own == 0 || fires <= own) && (e.maxFires == 0 || fires <= e.maxFires)
}

// checkFrequencyUnlessAccepted is checkFrequency for a create or put. If the same request was accepted before, a retry gets its
// original result, even if the limits have been lowered since. If the shard cannot be read to find that out, the read's error is
// returned, because a validation error would tell the caller that the job does not exist.
func (s *jobService) checkFrequencyUnlessAccepted(ctx context.Context, c *storagev1.CreateJob, nowMS int64) error {
	tooFrequent := s.eval.checkFrequency(c.Schedule, nowMS)
	if tooFrequent == nil {
		return nil
	}
	view, err := query.FindJob(ctx, s.shards, fsm.JobRef{Tenant: c.Tenant, JobID: c.JobId}, false)
	if err != nil || view.Job != nil && (bytes.Equal(view.Job.CreateHash, c.Hash) || bytes.Equal(view.Job.PutHash, c.Hash)) {
		return err
	}
	return tooFrequent
}

// horizonOf computes the next times of a cron schedule for a command, because the state machine cannot evaluate cron
// expressions or time zones. It returns nil for other schedules.
func horizonOf(cal *schedule.Calendar, s *storagev1.Schedule, nowMS int64) (h *storagev1.Horizon, fromMS int64) {
	c := s.GetCron()
	if c == nil {
		return nil, 0
	}
	fromMS = nowMS - horizonSlackMS
	_, _, past, _, err := cal.Pass(c, fromMS, nowMS, schedule.MaxHorizon-horizonInstants)
	if err == nil {
		h, err = cal.Horizon(c, fromMS, horizonInstants+int(past))
	}
	if err != nil {
		panic(fmt.Sprintf("evaluate a schedule that compiled: %v", err))
	}
	return h, fromMS
}
