package archive

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// lagMS is how far one node's segments may trail another's before that counts as a gap.
	lagMS = 60_000
	// maxNamed is the most problems that an error quotes.
	maxNamed = 5
)

// ErrNotRestorable is the error for a time that a history does not cover.
var ErrNotRestorable = errors.New("cannot be restored")

// Interval is a range of times in milliseconds, including both ends.
type Interval struct{ FromMS, ToMS int64 }

// Contains reports whether a time lies in the interval.
func (i Interval) Contains(ms int64) bool { return i.FromMS <= ms && ms <= i.ToMS }

// intervals are ordered and do not touch.
type intervals []Interval

func union(all []Interval) (joined intervals) {
	all = slices.Clone(all)
	slices.SortFunc(all, func(a, b Interval) int { return cmp.Compare(a.FromMS, b.FromMS) })
	for _, i := range all {
		if n := len(joined) - 1; n >= 0 && i.FromMS <= joined[n].ToMS+1 {
			joined[n].ToMS = max(joined[n].ToMS, i.ToMS)
		} else if i.FromMS <= i.ToMS {
			joined = append(joined, i)
		}
	}
	return joined
}

func (s intervals) intersect(other intervals) intervals {
	var common []Interval
	for _, a := range s {
		for _, b := range other {
			common = append(common, Interval{max(a.FromMS, b.FromMS), min(a.ToMS, b.ToMS)})
		}
	}
	return union(common)
}

func (s intervals) contains(ms int64) bool {
	return slices.ContainsFunc(s, func(i Interval) bool { return i.Contains(ms) })
}

// coverage is what a catalog derives from its bases and hours.
type coverage struct {
	runs map[uint32][]run
	// newest is the newest shard map that the control records and seals reveal, or nil if there are no control records.
	newest *shard.Map
	// steps has all ways to begin each shard, oldest first.
	steps map[uint32][]Step
	// snapshots has the segments with control records in order of time, including those that are lost.
	snapshots []controlSnapshot
	control   intervals
	times     intervals
	// activeMS is the latest time for which anything was archived.
	activeMS int64
}

type controlSnapshot struct {
	segment string
	timeMS  int64
	isLost  bool
}

func (c *Catalog) joinRuns() {
	var all []run
	for _, hr := range c.hours {
		all = append(all, hr.Runs...)
	}
	c.runs = map[uint32][]run{}
	for _, r := range mergeRuns(all) {
		c.runs[r.Shard] = append(c.runs[r.Shard], r)
		c.activeMS = max(c.activeMS, r.CoveredMS)
	}
}

// cover works out which times can be restored.
func (c *Catalog) cover() {
	c.joinRuns()
	c.coverControl()
	c.findSteps()
	if c.newest == nil {
		return
	}
	c.times = c.control.intersect(intervals{{c.horizon.FromMS, math.MaxInt64}})
	for _, root := range c.newest.First().Shards() {
		c.times = c.times.intersect(c.timesOf(root))
	}
}

func (c *Catalog) coverControl() {
	var lastMS int64
	isIntact := map[string]bool{}
	for _, hr := range c.hours {
		lastMS = max(lastMS, hr.ControlMS)
		for _, name := range hr.NamedSnapshots {
			if !isIntact[name] {
				isIntact[name] = false
			}
		}
		for _, name := range hr.Snapshots {
			isIntact[name] = true
		}
		if m, err := shard.DecodeMap(hr.Map); err == nil && (c.newest == nil || m.Version() > c.newest.Version()) {
			c.newest = m
		}
	}
	for _, name := range slices.Sorted(maps.Keys(isIntact)) {
		timeMS, _ := timeOf(name)
		c.snapshots = append(c.snapshots, controlSnapshot{name, timeMS, !isIntact[name]})
	}
	var covered []Interval
	toMS := lastMS
	for _, s := range slices.Backward(c.snapshots) {
		if !s.isLost {
			covered = append(covered, Interval{s.timeMS, toMS})
		}
		toMS = s.timeMS - 1
	}
	c.control, c.activeMS = union(covered), max(c.activeMS, lastMS)
}

// findSteps follows each base to the end of its run, and through seals. Children have higher ids than their parents.
func (c *Catalog) findSteps() {
	c.steps = map[uint32][]Step{}
	ids := slices.Collect(maps.Keys(c.runs))
	for i, base := range c.Bases {
		c.steps[base.Shard], ids = append(c.steps[base.Shard], c.stepFrom(&c.Bases[i])), append(ids, base.Shard)
		c.activeMS = max(c.activeMS, base.CoveredMS)
	}
	slices.Sort(ids)
	var splits []shard.Split
	for _, id := range slices.Compact(ids) {
		parent, ok := c.stepToSeal(id)
		if !ok {
			continue
		}
		seal := parent.Seal
		splits = append(splits, seal.split(id))
		for _, child := range []uint32{seal.Heir, seal.Other} {
			bornMS := max(seal.TimeMS, parent.FromMS)
			born := c.follow(Step{Shard: child, ShardHistory: parent.ShardHistory, After: seal.Index, Interval: Interval{bornMS, seal.TimeMS}})
			c.steps[child] = slices.Insert(c.steps[child], 0, born)
		}
	}
	// The control plane learns of a split only after its seal.
	slices.SortFunc(splits, func(a, b shard.Split) int { return cmp.Compare(a.Version, b.Version) })
	for i := 0; i < len(splits) && c.newest != nil; i++ {
		if next, err := c.newest.Apply(splits[i]); err == nil {
			c.newest = next
		}
	}
}

func (c *Catalog) stepFrom(base *Base) Step {
	return c.follow(Step{
		Shard: base.Shard, ShardHistory: base.ShardHistory, Base: base, After: base.Index,
		Interval: Interval{max(base.CoveredMS, base.ClockMS), base.CoveredMS},
	})
}

// follow extends a step that has no entries yet to the end of its run.
func (c *Catalog) follow(s Step) Step {
	s.Through = s.After
	for _, r := range c.runs[s.Shard] {
		if r.ShardHistory != s.ShardHistory || r.After > s.After || r.Last < s.After {
			continue
		}
		s.Through, s.ToMS, s.Seal = r.Last, max(s.ToMS, r.CoveredMS), r.Seal
		if r.Seal != nil {
			s.Through, s.ToMS = r.Seal.Index, r.Seal.TimeMS-1
		}
	}
	return s
}

// stepToSeal returns the shortest way to a shard's seal.
func (c *Catalog) stepToSeal(id uint32) (Step, bool) {
	for _, s := range slices.Backward(c.steps[id]) {
		if s.Seal != nil {
			return s, true
		}
	}
	return Step{}, false
}

// timesOf returns the times at which the slots of a shard can be restored, in the shard itself or in its descendants.
func (c *Catalog) timesOf(id uint32) intervals {
	var all []Interval
	for _, s := range c.steps[id] {
		all = append(all, s.Interval)
	}
	if split, ok := c.newest.SplitOf(id); ok {
		all = append(all, c.timesOf(split.Heir).intersect(c.timesOf(split.Other))...)
	}
	return union(all)
}

// Times returns the times that can be restored, in order.
func (c *Catalog) Times() []Interval { return slices.Clone(c.times) }

// ActiveMS returns the latest time for which anything was archived.
func (c *Catalog) ActiveMS() int64 { return c.activeMS }

// Gap is a range of times after the first restorable one that cannot be restored.
type Gap struct {
	Interval
	// Reason says what the archive lacks, and Problems has the files that may explain it.
	Reason   string
	Problems []Problem
}

// Gaps returns the gaps in order. The last one has no restorable time after it if only a part of the cluster went on archiving.
func (c *Catalog) Gaps() (gaps []Gap) {
	for i, before := range c.times {
		last := i == len(c.times)-1
		gap := Gap{Interval: Interval{before.ToMS + 1, c.activeMS}}
		if !last {
			gap.ToMS = c.times[i+1].FromMS - 1
		}
		gap.Reason, gap.Problems = c.lacking(gap.FromMS), c.problemsIn(gap.Interval)
		if !last || gap.ToMS-before.ToMS > lagMS || len(gap.Problems) > 0 || c.hasHoleAt(gap.FromMS) {
			if len(gap.Problems) == 0 { // several segments may have the same time, as under a virtual clock
				gap.Problems = c.problemsIn(Interval{before.ToMS, before.ToMS})
			}
			gaps = append(gaps, gap)
		}
	}
	return gaps
}

// problemsIn returns the problems of the files whose names have a time in an interval.
func (c *Catalog) problemsIn(i Interval) []Problem {
	return slices.DeleteFunc(slices.Clone(c.Problems), func(p Problem) bool {
		ms, ok := timeOf(p.Object)
		return !ok || !i.Contains(ms)
	})
}

// uncovered returns the shards that lack a time. A retired shard stands for its descendants if they all lack it.
func (c *Catalog) uncovered(ms int64) (ids []uint32) {
	var visit func(id uint32)
	visit = func(id uint32) {
		split, isRetired := c.newest.SplitOf(id)
		switch {
		case c.timesOf(id).contains(ms):
		case isRetired && (c.timesOf(split.Heir).contains(ms) || c.timesOf(split.Other).contains(ms)):
			visit(split.Heir)
			visit(split.Other)
		default:
			ids = append(ids, id)
		}
	}
	for _, root := range c.newest.First().Shards() {
		visit(root)
	}
	return ids
}

// hasHoleAt reports whether a shard lacks a time although its log goes on afterwards, so that waiting will not help.
func (c *Catalog) hasHoleAt(ms int64) bool {
	return slices.ContainsFunc(c.uncovered(ms), func(id uint32) bool {
		return slices.ContainsFunc(c.runs[id], func(r run) bool { return r.CoveredMS >= ms })
	})
}

// Lacking says why a history without restorable times has none.
func (c *Catalog) Lacking() string { return c.lacking(c.activeMS) }

// lacking says why a time cannot be restored.
func (c *Catalog) lacking(ms int64) string {
	if c.newest == nil {
		return "the archive has no control records yet"
	}
	var parts []string
	if ids := c.uncovered(ms); len(ids) == 1 {
		parts = append(parts, fmt.Sprintf("the base or log of shard %d", ids[0]))
	} else if len(ids) > 1 {
		parts = append(parts, fmt.Sprintf("the bases or logs of shard %d and %d more", ids[0], len(ids)-1))
	}
	if !c.control.contains(ms) {
		parts = append(parts, "the control records")
	}
	return "the archive lacks " + strings.Join(parts, ", and ")
}

// Latest returns the newest time that can be restored. It fails if a missing, damaged or foreign file hides a newer one, so that
// the loss is the operator's choice.
func (c *Catalog) Latest() (int64, error) {
	if len(c.times) == 0 {
		return 0, fmt.Errorf("the archive %w yet: %s%s", ErrNotRestorable, c.Lacking(), quote(c.Problems))
	}
	latest := c.times[len(c.times)-1].ToMS
	if gaps := c.Gaps(); len(gaps) > 0 {
		if last := gaps[len(gaps)-1]; last.FromMS > latest && len(last.Problems) > 0 {
			return 0, fmt.Errorf("the latest time %w%s; put it back, or accept the loss with --at %s",
				ErrNotRestorable, quote(last.Problems), FormatTime(latest))
		}
	}
	return latest, nil
}

// refusal explains why a time is not among c.times.
func (c *Catalog) refusal(ms int64) error {
	if len(c.times) == 0 {
		_, err := c.Latest()
		return err
	}
	prefix := fmt.Errorf("%s %w", FormatTime(ms), ErrNotRestorable)
	for _, gap := range c.Gaps() {
		if gap.Contains(ms) {
			return fmt.Errorf("%w: it lies in a gap, for which %s%s; the last restorable time before it is %s",
				prefix, gap.Reason, quote(gap.Problems), FormatTime(gap.FromMS-1))
		}
	}
	if first := c.times[0].FromMS; ms < first {
		return fmt.Errorf("%w: the archive begins at %s%s", prefix, FormatTime(first), quote(c.problemsIn(Interval{0, first})))
	}
	return fmt.Errorf("%w: the archive ends at %s", prefix, FormatTime(c.times[len(c.times)-1].ToMS))
}

// quote returns the details of the first problems, to be appended to a sentence.
func quote(problems []Problem) string {
	var details []string
	for _, p := range problems[:min(len(problems), maxNamed)] {
		details = append(details, p.Detail)
	}
	if more := len(problems) - maxNamed; more > 0 {
		details = append(details, fmt.Sprintf("%d more files are unusable", more))
	}
	if details == nil {
		return ""
	}
	return " (" + strings.Join(details, "; ") + ")"
}
