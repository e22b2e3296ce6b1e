package reads

import (
	"math"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/cron/schedule"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	minuteMS = 60_000
	dayMS    = 24 * 60 * minuteMS
	// additionsPerRow is the number of additions to a minute that cost as much as scanning one row.
	additionsPerRow = 32
	// A probe leaves a cron schedule with more than maxProbedOccurrences to the later steps, which accept any.
	maxProbedOccurrences = 25_000
	maxCronOccurrences   = math.MaxInt
)

// loadWindow is the time that a count covers: [fromMS, endMS). startMS is the start of the bucket that holds fromMS.
type loadWindow struct{ startMS, fromMS, endMS int64 }

func loadWindowOf(q LoadQuery, nowMS int64) loadWindow {
	endMS := nowMS + q.HorizonMS + q.WidthMS - 1
	return loadWindow{startMS: nowMS - nowMS%q.WidthMS, fromMS: nowMS, endMS: endMS - endMS%q.WidthMS}
}

func (w loadWindow) newMinutes() loadMinutes { return make(loadMinutes, (w.endMS-w.startMS)/minuteMS) }

func (w loadWindow) minuteOf(ms int64) int64 { return (ms - w.startMS) / minuteMS }

// loadMinutes holds the runs in each minute of a loadWindow.
type loadMinutes []struct{ oneShot, recurring uint64 }

// addScaled adds other × times / per. It carries each remainder over to the next minute, so that rounding does not change the sum.
func (m loadMinutes) addScaled(other loadMinutes, times, per int) {
	var oneShot, recurring uint64
	for i := range m {
		oneShot = oneShot%uint64(per) + other[i].oneShot*uint64(times)
		recurring = recurring%uint64(per) + other[i].recurring*uint64(times)
		m[i].oneShot += oneShot / uint64(per)
		m[i].recurring += recurring / uint64(per)
	}
}

// loadTally is the query.LoadSink of one step. It groups the recurring jobs whose occurrences fall in the same minutes, so that a
// million hourly jobs are expanded once.
type loadTally struct {
	window loadWindow
	crons  *cronTimesCache
	// gaveUp is set if a cron schedule was left out because it may have more than maxOccurrences.
	maxOccurrences int
	gaveUp         bool

	runs   []int64
	series map[loadSeries]uint64
}

// loadSeries is n due times: cron.times[first:] plus offsetMS or, if cron is nil, every intervalMS from offsetMS on. offsetMS is
// rounded down as far as that moves no time to another minute.
type loadSeries struct {
	cron                 *cronTimes
	first, n             int64
	intervalMS, offsetMS int64
}

func newLoadTally(window loadWindow, crons *cronTimesCache, maxOccurrences int) *loadTally {
	return &loadTally{window: window, crons: crons, maxOccurrences: maxOccurrences, series: map[loadSeries]uint64{}}
}

// AddRun implements query.LoadSink.
func (t *loadTally) AddRun(atMS int64) { t.runs = append(t.runs, atMS) }

// AddSeries implements query.LoadSink.
func (t *loadTally) AddSeries(job query.LoadSeries) (cost int) {
	var s loadSeries
	if job.Schedule.Every != nil {
		s = t.intervalSeries(job)
	} else {
		s, cost = t.cronSeries(job)
	}
	if s.n <= 0 {
		return cost
	}
	s.n = int64(min(uint64(s.n), job.RunsLeft))
	if t.series[s]++; t.series[s] > 1 {
		return cost
	}
	additions := s.n
	if s.cron == nil {
		additions = min(s.n, t.window.minuteOf(t.window.endMS))
	}
	return cost + int(additions/additionsPerRow)
}

// lastNominalMS returns the latest nominal time that is due within the window, and not after endMS unless that is 0.
func (t *loadTally) lastNominalMS(s *storagev1.Schedule, endMS int64) int64 {
	last := t.window.endMS - 1 - s.OffsetMs
	if endMS != 0 {
		return min(last, endMS)
	}
	return last
}

func (t *loadTally) intervalSeries(job query.LoadSeries) loadSeries {
	every := job.Schedule.Every
	first, ok := series.EveryAfter(every, job.AfterMS)
	last := t.lastNominalMS(job.Schedule, every.EndMs)
	if !ok || first > last {
		return loadSeries{}
	}
	grain := every.IntervalMs // becomes the greatest common divisor of the interval and a minute
	for rest := int64(minuteMS); rest != 0; {
		grain, rest = rest, grain%rest
	}
	due := first + job.Schedule.OffsetMs
	return loadSeries{n: (last-first)/every.IntervalMs + 1, intervalMS: every.IntervalMs, offsetMS: due - due%grain}
}

func (t *loadTally) cronSeries(job query.LoadSeries) (s loadSeries, cost int) {
	c, offset := job.Schedule.Cron, job.Schedule.OffsetMs
	times, cost := t.crons.of(c, job.Schedule.SpreadMs, t.maxOccurrences)
	if times == nil {
		t.gaveUp = true
		return loadSeries{}, cost
	}
	first, _ := slices.BinarySearch(times.times, max(job.AfterMS+1, c.StartMs))
	end, _ := slices.BinarySearch(times.times, t.lastNominalMS(job.Schedule, c.EndMs)+1)
	return loadSeries{cron: times, first: int64(first), n: int64(end - first), offsetMS: offset - offset%times.grainMS}, cost
}

func (t *loadTally) addTo(minutes loadMinutes) {
	for _, atMS := range t.runs {
		minutes[t.window.minuteOf(atMS)].oneShot++
	}
	for s, jobs := range t.series {
		if s.cron != nil {
			for _, nominal := range s.cron.times[s.first : s.first+s.n] {
				minutes[t.window.minuteOf(nominal+s.offsetMS)].recurring += jobs
			}
			continue
		}
		for due, left := s.offsetMS, s.n; left > 0; {
			inMinute := min(left, (minuteMS-1-due%minuteMS)/s.intervalMS+1)
			minutes[t.window.minuteOf(due)].recurring += jobs * uint64(inMinute)
			due, left = due+inMinute*s.intervalMS, left-inMinute
		}
	}
}

// cronTimes holds the nominal times of a cron schedule that can be due in a window. All are multiples of grainMS.
type cronTimes struct {
	times   []int64
	grainMS int64
}

// cronTimesCache evaluates each cron schedule once per call. It is safe for concurrent use.
type cronTimesCache struct {
	calendar *schedule.Calendar
	window   loadWindow

	mu    sync.Mutex
	known map[string]*cronTimes
}

func newCronTimesCache(calendar *schedule.Calendar, window loadWindow) *cronTimesCache {
	return &cronTimesCache{calendar: calendar, window: window, known: map[string]*cronTimes{}}
}

// of returns the times of c, whatever its start, end and number of runs, and the cost of computing them in rows. They begin
// spreadMS before the window. It returns nil if there may be more than limit.
func (cache *cronTimesCache) of(c *storagev1.Cron, spreadMS int64, limit int) (_ *cronTimes, cost int) {
	const compileCost = 100
	c = c.CloneVT()
	// The end also stops the search of a schedule whose exclusions leave nothing for years.
	c.StartMs, c.EndMs, c.MaxRuns = max(cache.window.startMS-spreadMS, 1), cache.window.endMS, 0
	key, _ := c.MarshalVT() // it fails only for a buffer that is too small
	cache.mu.Lock()
	defer cache.mu.Unlock()
	if times := cache.known[string(key)]; times != nil {
		return times, 0
	}
	times := &cronTimes{grainMS: minuteMS}
	// A schedule that this version cannot compile does not fire either.
	if compiled, err := cache.calendar.Compile(c); err == nil {
		if int64(compiled.MostPerDay())*(c.EndMs-c.StartMs)/dayMS > int64(limit) {
			return nil, compileCost
		}
		for o := range compiled.All(time.UnixMilli(c.StartMs - 1)) {
			if times.times = append(times.times, o.At.UnixMilli()); o.At.Second() != 0 {
				times.grainMS = 1000
			}
		}
	}
	cache.known[string(key)] = times
	return times, compileCost + len(times.times)
}
