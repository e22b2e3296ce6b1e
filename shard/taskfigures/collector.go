package taskfigures

import (
	"cmp"
	"errors"
	"slices"
	"sync"

	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxReadSeries is how many series of each kind of name one call keeps apart.
const maxReadSeries = 2000

// maxDetailedSeries is how many of them get a segment for each step, which finds the time of a change exactly. The others have the
// segments of coarseAges, to bound the memory of a call.
const maxDetailedSeries = 200

// coarseAges are short near the present, where a change should be noticed soon.
var coarseAges = []int{0, 1, 2, 3, 5, 10, 20, 40}

// history has the runs of one element of a response.
type history struct {
	Series
	// segments are the parts of the window, the newest first, and then the period before it. ages has the age, in steps, at which each
	// part begins.
	segments []Sum
	ages     []int
}

func (h *history) window() []Sum { return h.segments[:len(h.ages)] }

func (h *history) previous() *Sum { return &h.segments[len(h.ages)] }

type gap struct{ fromMS, toMS int64 }

// collector merges what the shards have for one query. Its methods are safe for concurrent use.
type collector struct {
	query *Query
	period
	// task is the name that Get asks for. It is empty for List, which needs neither points nor slowest.
	task string
	// everyAge lists the ages of all steps of the window.
	everyAge []int

	mu        sync.Mutex
	histories map[Series]*history
	perKind   map[taskname.Kind]int
	points    []Sum
	slowest   slowest
	gaps      map[carillonv1.TaskGapReason]gap
}

func newCollector(q *Query, task string) *collector {
	c := &collector{
		query: q, period: periodOf(q), task: task,
		histories: map[Series]*history{}, perKind: map[taskname.Kind]int{}, gaps: map[carillonv1.TaskGapReason]gap{},
	}
	for age := range c.steps() {
		c.everyAge = append(c.everyAge, age)
	}
	if task != "" {
		c.points = make([]Sum, c.steps())
	}
	return c
}

// historyOf returns the history that counts the runs of a stored series, or nil if the query does not select them.
func (c *collector) historyOf(s Series) *history {
	c.mu.Lock()
	defer c.mu.Unlock()
	q := c.query
	if q.Queue != "" && s.Queue != q.Queue || !q.MayRead(s.Tenant, s.Queue) {
		return nil
	}
	if s.Kind.IsProtected() && !q.MayReadNames(s.Tenant, s.Queue) {
		s.Task = hiddenTasks
	}
	if c.task != "" {
		return c.onlyHistory(s)
	}
	for _, candidate := range [...]Series{s, {s.Tenant, "", otherTasks}} {
		if h := c.histories[withoutKind(candidate)]; h != nil {
			h.Kind = min(h.Kind, candidate.Kind)
			return h
		}
		if c.perKind[candidate.Kind] < maxReadSeries {
			c.perKind[candidate.Kind]++
			return c.ensure(withoutKind(candidate), candidate)
		}
	}
	rest := Series{Task: otherTasks}
	return c.ensure(withoutKind(rest), rest)
}

// withoutKind makes a handler and a job of the same name one task, as they are for the filters.
func withoutKind(s Series) Series {
	s.Kind = 0
	return s
}

// onlyHistory is historyOf for Get, which sums a task's queues.
func (c *collector) onlyHistory(s Series) *history {
	if s.Name != c.task {
		return nil
	}
	h := c.ensure(Series{}, s)
	h.Kind = min(h.Kind, s.Kind)
	if h.Queue != s.Queue {
		h.Queue = ""
	}
	return h
}

func (c *collector) ensure(key, s Series) *history {
	if c.histories[key] == nil {
		ages := c.everyAge
		if len(c.histories) >= maxDetailedSeries {
			ages = coarseAges
		}
		c.histories[key] = &history{Series: s, segments: make([]Sum, len(ages)+1), ages: ages}
	}
	return c.histories[key]
}

// add adds a row for the interval that includes atMS.
func (c *collector) add(h *history, atMS int64, row *storagev1.Figures) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if atMS < c.startMS {
		return h.previous().mergeRow(row)
	}
	age := c.age(atMS)
	next, _ := slices.BinarySearch(h.ages, age+1)
	err := h.segments[next-1].mergeRow(row)
	if c.task != "" {
		err = errors.Join(err, c.points[len(c.points)-1-age].mergeRow(row), c.slowest.mergeRow(row, maxSlowest))
	}
	return err
}

// segmentStartMS returns when a segment of the window begins.
func (c *collector) segmentStartMS(h *history, segment int) int64 {
	if segment+1 == len(h.ages) {
		return c.startMS
	}
	return max(roundDown(c.nowMS, c.stepMS)-int64(h.ages[segment+1]-1)*c.stepMS, c.startMS)
}

// noteGap records that runs may be missing, as far as the period overlaps the window.
func (c *collector) noteGap(reason carillonv1.TaskGapReason, fromMS, toMS int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if toMS < c.startMS {
		return
	}
	g := gap{min(max(fromMS, c.startMS), c.nowMS), min(toMS, c.nowMS)}
	known := cmp.Or(c.gaps[reason], g)
	c.gaps[reason] = gap{min(known.fromMS, g.fromMS), max(known.toMS, g.toMS)}
}
