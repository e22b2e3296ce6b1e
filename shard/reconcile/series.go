package reconcile

import (
	"math"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// run is a number of consecutive occurrences.
type run struct {
	firstMS, lastMS int64
	count           uint64
}

func single(atMS int64) run { return run{atMS, atMS, 1} }

// timeSeries is the occurrences of a schedule, without regard to max_runs.
type timeSeries interface {
	// next returns the first occurrence at or after fromMS.
	next(fromMS int64) (atMS int64, ok bool)
	// take returns the first occurrences in [fromMS, toMS], at most limit of them. It may
	// return fewer to bound its work, but at least one if there is any.
	take(fromMS, toMS int64, limit uint64) run
}

func names(s timeSeries, atMS int64) bool {
	next, ok := s.next(atMS)
	return ok && next == atMS
}

// interval is the times anchorMS + k * stepMS in [startMS, endMS].
type interval struct{ anchorMS, stepMS, startMS, endMS int64 }

func once(atMS int64) interval { return interval{atMS, 1, atMS, atMS} }

// never has no occurrences.
var never = interval{stepMS: 1, endMS: -1}

func every(e *storagev1.Every) interval {
	s := interval{e.AnchorMs, e.IntervalMs, e.StartMs, e.EndMs}
	if s.endMS == 0 {
		s.endMS = math.MaxInt64
	}
	return s
}

func (s interval) next(fromMS int64) (int64, bool) {
	fromMS = max(fromMS, s.startMS)
	atMS := s.anchorMS + (fromMS-s.anchorMS)/s.stepMS*s.stepMS
	if atMS < fromMS {
		atMS += s.stepMS
	}
	return atMS, atMS <= s.endMS
}

func (s interval) take(fromMS, toMS int64, limit uint64) run {
	firstMS, ok := s.next(fromMS)
	if !ok || firstMS > toMS {
		return run{}
	}
	count := min(limit, uint64((min(toMS, s.endMS)-firstMS)/s.stepMS)+1)
	return run{firstMS, firstMS + int64(count-1)*s.stepMS, count}
}

// maxCronRun is the most cron occurrences that one call of take evaluates.
const maxCronRun = 1000

// cronSeries evaluates a cron schedule. It remembers its last search, which is often
// repeated and can be expensive if exclusions remove most matches.
type cronSeries struct {
	schedule *cron.Schedule
	// work is incremented for each occurrence that is evaluated.
	work *int
	// nextMS is the first occurrence at or after searchedMS, or MaxInt64 if there is none.
	// It is 0 before the first search.
	searchedMS, nextMS int64
}

func (s *cronSeries) next(fromMS int64) (int64, bool) {
	if s.nextMS == 0 || fromMS < s.searchedMS || fromMS > s.nextMS {
		*s.work++
		s.searchedMS, s.nextMS = fromMS, math.MaxInt64
		if o, ok := s.schedule.Next(time.UnixMilli(fromMS - 1)); ok {
			s.nextMS = o.At.UnixMilli()
		}
	}
	return s.nextMS, s.nextMS != math.MaxInt64
}

func (s *cronSeries) take(fromMS, toMS int64, limit uint64) (r run) {
	for r.count < min(limit, maxCronRun) {
		atMS, ok := s.next(fromMS)
		if !ok || atMS > toMS {
			break
		}
		if r.count == 0 {
			r.firstMS = atMS
		}
		r.lastMS, r.count, fromMS = atMS, r.count+1, atMS+1
	}
	return r
}
