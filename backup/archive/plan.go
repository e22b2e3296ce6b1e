package archive

import (
	"cmp"
	"context"
	"fmt"
	"iter"
	"maps"
	"slices"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// Step is a way to rebuild a shard: begin with a base or with what the parent's seal derives, and replay the log.
type Step struct {
	Shard        uint32
	ShardHistory uint64
	// Base is nil if the shard begins at its parent's seal, with a hash chain of 0.
	Base *Base
	// After is the index at the beginning, and Through is the last one that may be replayed.
	After, Through uint64
	// Seal is set if the step ends with the shard's seal, at Through.
	Seal *Seal
	// Interval has the times that the step can restore. It may be empty if the step only leads to a seal.
	Interval
}

// Steps returns a step for every base and for every child whose parent's seal can be reached, in order of shard and then of index.
// Parents come before their children.
func (c *Catalog) Steps() (steps []Step) {
	for _, id := range slices.Sorted(maps.Keys(c.steps)) {
		steps = append(steps, c.steps[id]...)
	}
	return steps
}

// Plan says how to restore a time.
type Plan struct {
	TimeMS int64
	// Map is the shard map at that time.
	Map *shard.Map
	// Steps has one step for each shard of Map, and one with a Seal for each ancestor that must be replayed. Parents come first. A
	// child that has a Base does not use what its parent's seal derives.
	Steps []Step
	// ControlMS is the time of the snapshot of the control records, which is the last at or before TimeMS.
	ControlMS int64

	controlSegment string
}

// Plan returns the fastest way to restore a time. The error matches ErrNotRestorable, and says why, if there is none.
func (c *Catalog) Plan(ms int64) (Plan, error) {
	if !c.times.contains(ms) {
		return Plan{}, c.refusal(ms)
	}
	p := Plan{TimeMS: ms, Map: c.newest.First()}
	for _, s := range c.snapshots {
		if s.timeMS <= ms {
			p.ControlMS, p.controlSegment = s.timeMS, s.segment
		}
	}
	steps := map[uint32]Step{}
	var splits []shard.Split
	for pending := slices.Clone(p.Map.Shards()); len(pending) > 0; pending = pending[1:] {
		if step, ok := c.stepAt(pending[0], ms); ok {
			c.addWithAncestors(steps, step)
		} else {
			split, _ := c.newest.SplitOf(pending[0]) // timesOf found the time in its descendants
			splits, pending = append(splits, split), append(pending, split.Heir, split.Other)
		}
	}
	slices.SortFunc(splits, func(a, b shard.Split) int { return cmp.Compare(a.Version, b.Version) })
	for _, split := range splits {
		next, err := p.Map.Apply(split)
		if err != nil {
			return Plan{}, fmt.Errorf("%s %w, because the nodes' clocks disagree on the order of two splits; choose another time",
				FormatTime(ms), ErrNotRestorable)
		}
		p.Map = next
	}
	for _, id := range slices.Sorted(maps.Keys(steps)) {
		p.Steps = append(p.Steps, steps[id])
	}
	return p, nil
}

// stepAt returns the newest step that restores a shard at a time before its seal.
func (c *Catalog) stepAt(id uint32, ms int64) (Step, bool) {
	for _, s := range slices.Backward(c.steps[id]) {
		if s.Contains(ms) {
			if s.Seal != nil {
				s.Through, s.Seal = s.Seal.Index-1, nil
			}
			return s, true
		}
	}
	return Step{}, false
}

func (c *Catalog) addWithAncestors(steps map[uint32]Step, s Step) {
	for steps[s.Shard] = s; s.Base == nil; steps[s.Shard] = s {
		birth, _ := c.newest.BirthOf(s.Shard)
		s, _ = c.stepToSeal(birth.Parent) // findSteps began the child with it
	}
}

// StepsFor returns the steps that lead to some of the shards of Map, parents first.
func (p Plan) StepsFor(shards []uint32) (steps []Step) {
	needed := slices.Clone(shards)
	for _, s := range slices.Backward(p.Steps) {
		if !slices.Contains(needed, s.Shard) {
			continue
		}
		steps = append(steps, s)
		if birth, ok := p.Map.BirthOf(s.Shard); ok && s.Base == nil {
			needed = append(needed, birth.Parent)
		}
	}
	slices.Reverse(steps)
	return steps
}

// ReadControl calls fn for each control record of a plan.
func (c *Catalog) ReadControl(ctx context.Context, p Plan, fn func(*carillonv1.ControlRecord) error) error {
	return c.History.readControl(ctx, p.controlSegment, fn)
}

// ControlTime returns the last time, up to the plan's, at which its control records were seen to be current. Changes between the two
// times are not restored. They are far apart after an outage of the archive or of the control plane.
func (c *Catalog) ControlTime(ctx context.Context, p Plan) (int64, error) {
	seenMS := p.ControlMS
	for _, hr := range c.hours {
		if hr.ControlMS <= p.TimeMS {
			seenMS = max(seenMS, hr.ControlMS)
		} else if hr.startMS <= p.TimeMS {
			_, err := c.History.readIndexes(ctx, hr, func(index *segmentIndex) error {
				if ms, _ := timeOf(index.name); index.Control != nil && ms <= p.TimeMS {
					seenMS = max(seenMS, ms)
				}
				return nil
			})
			if err != nil {
				return 0, err
			}
		}
	}
	return seenMS, nil
}

// NextControl is the snapshot of the control records that the first control note after a plan's time begins. It is the only
// evidence of the changes between ControlTime and the plan's time, and it includes later ones too.
type NextControl struct {
	// Read is nil if that note says that nothing has changed, or if IsUnknown is true.
	Read ControlReader
	// IsUnknown is true if the snapshot is lost, or was taken over a minute after the plan's time.
	IsUnknown bool
}

// NextControl returns what the first control note after a plan's time reveals.
func (c *Catalog) NextControl(ctx context.Context, p Plan) (NextControl, error) {
	i := slices.IndexFunc(c.snapshots, func(s controlSnapshot) bool { return s.timeMS > p.TimeMS })
	if i < 0 {
		return NextControl{}, nil
	}
	next := c.snapshots[i]
	if unchangedMS, err := c.ControlTime(ctx, Plan{TimeMS: next.timeMS - 1}); err != nil || unchangedMS > p.TimeMS {
		return NextControl{}, err
	}
	if next.isLost || next.timeMS-p.TimeMS > lagMS {
		return NextControl{IsUnknown: true}, nil
	}
	return NextControl{Read: c.controlReader(next)}, nil
}

// ControlReader calls fn for each record of one snapshot of the control records.
type ControlReader = func(ctx context.Context, fn func(*carillonv1.ControlRecord) error) error

// ControlSnapshots yields every snapshot of the control records that the catalog has, with the name of its file.
func (c *Catalog) ControlSnapshots() iter.Seq2[string, ControlReader] {
	return func(yield func(string, ControlReader) bool) {
		for _, s := range c.snapshots {
			if !s.isLost && !yield(c.History.path(s.segment), c.controlReader(s)) {
				return
			}
		}
	}
}

func (c *Catalog) controlReader(s controlSnapshot) ControlReader {
	return func(ctx context.Context, fn func(*carillonv1.ControlRecord) error) error {
		return c.History.readControl(ctx, s.segment, fn)
	}
}

func (h *History) readControl(ctx context.Context, segment string, fn func(*carillonv1.ControlRecord) error) error {
	index, err := h.readIndex(ctx, segment)
	if err != nil {
		return err
	}
	note := cmp.Or(index.Control, &controlNote{})
	stored, err := h.readPart(ctx, segment, index.dataStart, note.Data)
	if err != nil {
		return err
	}
	return content{index.Encryption, h.header(segment, "control"), note.Records}.readBytes(index.Path, stored, h.archive.keys, recordReader(fn))
}
