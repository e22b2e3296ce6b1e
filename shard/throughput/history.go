package throughput

import (
	"math"
	"slices"
	"strings"
	"sync"
	"unique"

	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// MaxSources is how many combinations of tenant and queue are recorded separately in one interval. Further ones count only
// towards the total. It limits a History to about 13 MiB, plus one copy of each name.
const MaxSources = 256

// Source is the tenant and queue that activity belongs to.
type Source struct{ Tenant, Queue string }

// Backlog is the number of ready executions of a source.
type Backlog struct {
	Source
	Ready int64
}

type row struct {
	source unique.Handle[Source]
	counts Counts[uint32]
}

// interval is the activity in one step. number is its start divided by the step.
type interval struct {
	number int64
	rows   []row
	// others is the activity of the sources without a row.
	others Point
}

// ring holds the intervals of one resolution. Past intervals are immutable, so a report reads them without holding the lock.
type ring struct {
	stepMS int64
	past   []*interval
	// current is the interval being recorded, and index locates its rows.
	current interval
	index   map[Source]int
}

// History is a node's recent activity. Activity is recorded at the finest resolution, and added to the others when its interval ends.
type History struct {
	sinceMS int64
	mu      sync.Mutex
	rings   [len(resolutions)]ring
}

// NewHistory returns a History that begins at nowMS.
func NewHistory(nowMS int64) *History {
	h := &History{sinceMS: nowMS}
	for i, r := range resolutions {
		stepMS := r.step.Milliseconds()
		h.rings[i] = ring{
			stepMS: stepMS, past: make([]*interval, r.window/r.step), current: interval{number: nowMS / stepMS}, index: map[Source]int{},
		}
	}
	return h
}

// Record counts the activities of a log entry.
func (h *History) Record(nowMS int64, activities []result.Activity) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.advance(nowMS)
	var counts Counts[uint32]
	for i, a := range activities {
		count(&counts, &a)
		if next := i + 1; next == len(activities) || activities[next].Queue != a.Queue || activities[next].Tenant != a.Tenant {
			h.rings[0].add(Source{a.Tenant, a.Queue}, &counts)
			counts = Counts[uint32]{}
		}
	}
}

func count(c *Counts[uint32], a *result.Activity) {
	switch a.Kind {
	case result.FirstAttemptStarted:
		c.Started++
		c.observeLateness(a.MS)
	case result.OtherAttemptStarted:
		c.Started++
	case result.DeadLettered:
		c.Dead++
	case result.AttemptEnded:
		switch a.Outcome {
		case storagev1.Outcome_OUTCOME_SUCCEEDED:
			c.Succeeded++
		case storagev1.Outcome_OUTCOME_FAILED, storagev1.Outcome_OUTCOME_FAILED_FINAL, storagev1.Outcome_OUTCOME_TIMED_OUT,
			storagev1.Outcome_OUTCOME_LOST:
			c.Failed++
		default:
		}
	}
}

// SetBacklog replaces the backlog of the current interval. backlogs should list the largest first. unattributed is the number of
// further ready executions, whose sources are not known.
func (h *History) SetBacklog(nowMS int64, backlogs []Backlog, unattributed int64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.advance(nowMS)
	r := &h.rings[0]
	r.current.clearBacklog()
	r.current.others.Backlog = uint64(unattributed)
	for _, b := range backlogs {
		r.add(b.Source, &Counts[uint32]{Backlog: uint32(min(b.Ready, math.MaxUint32))})
	}
}

// advance ends the intervals before nowMS. The caller must hold the lock.
func (h *History) advance(nowMS int64) {
	finest := &h.rings[0]
	if nowMS/finest.stepMS <= finest.current.number {
		return
	}
	for i := 1; i < len(h.rings); i++ {
		r := &h.rings[i]
		r.current.clearBacklog()
		Add(&r.current.others, &finest.current.others)
		for _, row := range finest.current.rows {
			r.add(row.source.Value(), &row.counts)
		}
		r.begin(nowMS / r.stepMS)
	}
	ended := finest.current.number
	finest.begin(nowMS / finest.stepMS)
	// The last sample holds until the next one, so that a late sample does not show as an empty backlog.
	previous := finest.past[finest.slot(ended)]
	finest.current.others.Backlog = previous.others.Backlog
	for _, row := range previous.rows {
		if row.counts.Backlog > 0 {
			finest.add(row.source.Value(), &Counts[uint32]{Backlog: row.counts.Backlog})
		}
	}
}

// begin makes the interval with that number the current one, unless it already is.
func (r *ring) begin(number int64) {
	if number == r.current.number {
		return
	}
	r.past[r.slot(r.current.number)] = r.current.clone()
	r.current = interval{number: number, rows: r.current.rows[:0]}
	clear(r.index)
}

func (r *ring) slot(number int64) int { return int(uint64(number) % uint64(len(r.past))) }

// add adds to a source's counts in the current interval.
func (r *ring) add(s Source, counts *Counts[uint32]) {
	i, ok := r.index[s]
	if !ok {
		if i = len(r.current.rows); i == MaxSources {
			Add(&r.current.others, counts)
			return
		}
		handle := unique.Make(Source{strings.Clone(s.Tenant), strings.Clone(s.Queue)})
		r.current.rows, r.index[handle.Value()] = append(r.current.rows, row{source: handle}), i
	}
	Add(&r.current.rows[i].counts, counts)
}

func (in *interval) clone() *interval { return &interval{in.number, slices.Clone(in.rows), in.others} }

func (in *interval) clearBacklog() {
	in.others.Backlog = 0
	for i := range in.rows {
		in.rows[i].counts.Backlog = 0
	}
}

// Report returns the activity that q selects. The report is marked as missing if q's intervals are not those of a resolution.
func (h *History) Report(q *Query) Report {
	i := slices.IndexFunc(resolutions[:], func(r resolution) bool { return r.step.Milliseconds() == q.StepMS })
	if i < 0 || q.Points < 0 || q.Points > int(resolutions[i].window/resolutions[i].step) {
		return Report{Missing: true}
	}
	report := Report{SinceMS: h.sinceMS, Points: make([]Point, q.Points)}
	selected, selectsAll := map[unique.Handle[Source]]bool{}, q.selectsAll()
	for _, in := range h.intervals(i) {
		at := in.number - q.FromMS/q.StepMS
		if at < 0 || at >= int64(q.Points) {
			continue
		}
		point := &report.Points[at]
		for k := range in.rows {
			row := &in.rows[k]
			is, known := selected[row.source]
			if !known {
				is = q.selects(row.source.Value())
				selected[row.source] = is
			}
			if is {
				Add(point, &row.counts)
			}
		}
		if selectsAll {
			Add(point, &in.others)
		} else if in.others != (Point{}) {
			report.Incomplete = true
		}
	}
	return report
}

// intervals returns the intervals of a resolution, in no particular order. At a coarse resolution the newest comes in two parts,
// because it does not include the current interval of the finest yet.
func (h *History) intervals(resolution int) []*interval {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := &h.rings[resolution]
	all := slices.DeleteFunc(slices.Clone(r.past), func(in *interval) bool { return in == nil })
	current := r.current.clone()
	if resolution == 0 {
		return append(all, current)
	}
	current.clearBacklog()
	latest := h.rings[0].current.clone()
	latest.number = current.number
	return append(all, current, latest)
}
