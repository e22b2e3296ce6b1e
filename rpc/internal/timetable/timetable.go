// Package timetable validates schedules and computes their times, for the job and schedule services. An Evaluator limits how many
// expensive schedules are evaluated at once, and is safe for concurrent use.
package timetable

import (
	"fmt"
	"iter"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

const (
	// shownTimes and shownInError are the numbers of upcoming times included in a response and in an error message.
	shownTimes   = 5
	shownInError = 3

	dayMS = 24 * 60 * 60 * 1000

	// HorizonInstants is the number of future times in the horizon of a cron job's command. The horizon starts
	// horizonSlackMS before this node's clock, so that it starts before the timestamp of the log entry that accepts it.
	HorizonInstants = 16
	horizonSlackMS  = 10_000
	// BatchHorizonMS is how long a batch may spend computing horizons. The shard's leader computes those of the remaining
	// jobs.
	BatchHorizonMS = 250
)

// Timetable computes the times of a recurring schedule. Either every is set, with an anchor, or cron is.
type Timetable struct {
	Every *storagev1.Every
	Cron  *cron.Schedule
}

// Of returns a schedule's timetable, or nil for a one-shot schedule or one that this version can no longer
// evaluate. An interval without an anchor is anchored at nowMS.
func Of(cal *schedule.Calendar, s *storagev1.Schedule, nowMS int64) *Timetable {
	if c := s.GetCron(); c != nil {
		compiled, err := cal.Compile(c)
		if err != nil {
			return nil
		}
		return &Timetable{Cron: compiled}
	}
	e := s.GetEvery()
	if e == nil {
		return nil
	}
	if e.AnchorMs == 0 {
		e = e.CloneVT()
		e.AnchorMs = nowMS
	}
	return &Timetable{Every: e}
}

// After returns the first nominal time after ms, or false if there is none.
func (t *Timetable) After(ms int64) (at int64, ok bool) {
	if t.Every != nil {
		return series.EveryAfter(t.Every, ms)
	}
	o, ok := t.Cron.Next(time.UnixMilli(ms))
	return o.At.UnixMilli(), ok
}

// Times returns the first n times after afterMS. known is a prefix of those times that was computed earlier.
func (t *Timetable) Times(n int, afterMS int64, known []int64) []*carillonv1.FireTime {
	var out []*carillonv1.FireTime
	add := func(at int64) bool {
		out = append(out, &carillonv1.FireTime{Time: convert.Time(at), Local: t.Local(at)})
		afterMS = at
		return len(out) < n
	}
	for _, at := range known {
		if len(out) < n {
			add(at)
		}
	}
	if len(out) < n {
		t.All(afterMS)(add)
	}
	return out
}

// All iterates over the nominal times after afterMS.
func (t *Timetable) All(afterMS int64) iter.Seq[int64] {
	return func(yield func(int64) bool) {
		if t.Every != nil {
			for at, ok := series.EveryAfter(t.Every, afterMS); ok && yield(at); {
				at, ok = series.EveryAfter(t.Every, at)
			}
			return
		}
		for o := range t.Cron.All(time.UnixMilli(afterMS)) {
			if !yield(o.At.UnixMilli()) {
				return
			}
		}
	}
}

// Local formats a time in the schedule's time zone, with its offset.
func (t *Timetable) Local(ms int64) string {
	if t.Every != nil {
		return LocalOf(nil, ms)
	}
	return LocalOf(t.Cron.Zone(), ms)
}

// FirstAfter is the first time of a recurring schedule after an instant; 0 if there is none, and for one-shots.
func FirstAfter(cal *schedule.Calendar, s *storagev1.Schedule, ms int64) int64 {
	t := Of(cal, s, ms)
	if t == nil {
		return 0
	}
	if at, ok := t.After(ms); ok {
		return at
	}
	return 0
}

// Rate estimates how often the schedule fires in the 365 days from an instant on.
func (t *Timetable) Rate(fromMS int64) cron.Rate {
	if e := t.Every; e != nil {
		up := func(span int64) int { return int((span + e.IntervalMs - 1) / e.IntervalMs) }
		return cron.Rate{BusiestDay: up(dayMS), Year: up(365 * dayMS)}
	}
	return t.Cron.PerDay(time.UnixMilli(fromMS))
}

// Upcoming holds the next times and the frequency shown in a response about a single job.
type Upcoming struct {
	Next        []*carillonv1.FireTime
	FiresPerDay uint32
}

// show returns the first n times after afterMS and the schedule's frequency. known is as for times.
func (t *Timetable) show(n int, afterMS int64, known []int64) (out Upcoming) {
	if out.Next = t.Times(n, afterMS, known); len(out.Next) > 0 {
		out.FiresPerDay = uint32(t.Rate(out.Next[0].Time.AsTime().UnixMilli()).BusiestDay)
	}
	return out
}

// MaxRuns returns a schedule's limit on occurrences, or 0 if it has none.
func MaxRuns(s *storagev1.Schedule) uint64 {
	return s.GetEvery().GetMaxRuns() + s.GetCron().GetMaxRuns()
}

// runsLeft returns how many upcoming times to show for a schedule that has already fired runs times.
func runsLeft(s *storagev1.Schedule, runs uint64) int {
	limit := MaxRuns(s)
	if limit == 0 {
		return shownTimes
	}
	return int(min(shownTimes, limit-min(limit, runs)))
}

// ShowTimes adds the next times to a response about a single job. It uses those stored in the job's row and computes the
// rest.
func ShowTimes(cal *schedule.Calendar, job *carillonv1.Job, j *storagev1.Job) {
	t := Of(cal, j.GetSchedule(), j.GetCreatedMs())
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
	if job.NextTimes, job.FiresPerDay = s.Next, s.FiresPerDay; len(s.Next) > 0 {
		job.NextTime = s.Next[0].Time
	}
}

// FirstTimes returns the upcoming times for a create response. They depend only on the original request, so every retry gets
// the same ones. firstMS is the first nominal time, or 0 if it was not known at creation.
func FirstTimes(cal *schedule.Calendar, s *storagev1.Schedule, createdMS, firstMS int64) (out Upcoming) {
	t := Of(cal, s, createdMS)
	if t == nil {
		return out
	}
	after := createdMS
	if firstMS != 0 {
		after = firstMS - 1
	}
	return t.show(runsLeft(s, 0), after, nil)
}

// CheckFrequency refuses a schedule that fires more often on its busiest day than it, or the server, allows.
func (e *Evaluator) CheckFrequency(sched *storagev1.Schedule, nowMS int64) error {
	if violation := e.FrequencyViolation(sched, nowMS); violation != nil {
		return apierror.InvalidArgument([]*carillonv1.FieldViolation{violation})
	}
	return nil
}

// FrequencyViolation returns the violation for a schedule that fires too often, or nil.
func (e *Evaluator) FrequencyViolation(sched *storagev1.Schedule, nowMS int64) *carillonv1.FieldViolation {
	if e.allows(sched, 1<<63) {
		return nil // there is no bound
	}
	t := Of(e.Calendar, sched, nowMS)
	if t == nil || t.Cron != nil && e.allows(sched, uint64(t.Cron.MostPerDay())) {
		return nil
	}
	first, ok := t.After(nowMS)
	if !ok {
		return nil // the state machine refuses it
	}
	fires := uint64(t.Rate(first).BusiestDay)
	if e.allows(sched, fires) {
		return nil
	}
	var next []string
	for _, at := range t.Times(shownInError, nowMS, nil) {
		next = append(next, at.Local)
	}
	const format = "it fires %d times on its busiest day, next at %s"
	var v validate.Violations
	if own := uint64(sched.MaxFiresPerDay); own > 0 && fires > own {
		v.Add("job.schedule.max_fires_per_day", "is %d, but "+format, own, fires, strings.Join(next, ", "))
	} else {
		v.Add("job.schedule", format+"; this server allows %d a day", fires, strings.Join(next, ", "), e.MaxFires)
	}
	return v.List[0]
}

// allows reports whether fires per day is within both the schedule's own limit and the server's.
func (e *Evaluator) allows(sched *storagev1.Schedule, fires uint64) bool {
	own := uint64(sched.GetMaxFiresPerDay())
	return (own == 0 || fires <= own) && (e.MaxFires == 0 || fires <= e.MaxFires)
}

// HorizonOf computes the next times of a cron schedule for a command, because the state machine cannot evaluate cron
// expressions or time zones. It returns nil for other schedules.
func HorizonOf(cal *schedule.Calendar, s *storagev1.Schedule, nowMS int64) (h *storagev1.Horizon, fromMS int64) {
	c := s.GetCron()
	if c == nil {
		return nil, 0
	}
	fromMS = nowMS - horizonSlackMS
	_, _, past, _, err := cal.Pass(c, fromMS, nowMS, schedule.MaxHorizon-HorizonInstants)
	if err == nil {
		h, err = cal.Horizon(c, fromMS, HorizonInstants+int(past))
	}
	if err != nil {
		panic(fmt.Sprintf("evaluate a schedule that compiled: %v", err))
	}
	return h, fromMS
}

// ZoneOf returns a schedule's time zone. It returns nil, meaning UTC, if the schedule has none or the time zone database no
// longer contains it.
func ZoneOf(cal *schedule.Calendar, s *storagev1.Schedule) *cron.Zone {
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

// LocalOf formats a time in RFC 3339 with the offset of zone. A nil zone means UTC.
func LocalOf(zone *cron.Zone, ms int64) string {
	at := time.UnixMilli(ms).UTC()
	if zone != nil {
		_, offset := zone.Local(at)
		at = at.In(time.FixedZone("", offset))
	}
	return at.Format(time.RFC3339Nano)
}
