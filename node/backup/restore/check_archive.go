package restore

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/node/replica"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// Rules that only apply to an archive.
const (
	ruleFile   = "file"
	ruleReplay = "replay"
)

// ArchiveCheckOptions configures CheckArchive.
type ArchiveCheckOptions struct {
	// TempDir and OnFatal are as in CheckOptions. A shard that is split needs room for its children too.
	TempDir string
	OnFatal func(error)
	// OnFinding and Progress are required. Progress is called often, with how many of total steps are done.
	OnFinding func(ArchiveFinding)
	Progress  func(done, total uint64)
}

// ArchiveFinding is a problem in an archive.
type ArchiveFinding struct {
	// Object is the file at fault or, for an inconsistent row, the base from which the shard was replayed.
	Object, Rule, Detail string
	// IsDamage is false for an inconsistent row, which the cluster had too. Key is that row's.
	IsDamage bool
	Key      []byte
}

// CheckArchive decodes all control records of a catalog and replays all its steps, one shard at a time. It compares the result with the
// hash chains and with each later base, and checks the rows at the end of each run of entries. After a finding it goes on with the next
// base.
func CheckArchive(ctx context.Context, catalog *archive.Catalog, options ArchiveCheckOptions) error {
	c := &historyCheck{ArchiveCheckOptions: options, catalog: catalog, steps: map[uint32][]archive.Step{}}
	if err := c.checkControl(ctx); err != nil {
		return err
	}
	all := catalog.Steps()
	slices.SortStableFunc(all, func(a, b archive.Step) int { return cmp.Compare(a.After, b.After) })
	var done, total uint64
	for _, step := range all {
		c.steps[step.Shard] = append(c.steps[step.Shard], step)
	}
	for _, steps := range c.steps {
		for i, step := range steps {
			if total += replayEntryCost * (untilNextBase(steps[i:]).Through - step.After); step.Base != nil {
				total += step.Base.Rows
			}
		}
	}
	log, err := catalog.Log(all, options.TempDir)
	if err != nil {
		return err
	}
	defer log.Close()
	return withStore(options.TempDir, options.OnFatal, func(engine store.Engine) error {
		c.replay = shardReplay{History: catalog.History, Log: log, Engine: engine, Advance: func(rows uint64) {
			done = min(done+rows, total)
			c.Progress(done, total)
		}}
		for _, id := range slices.Sorted(maps.Keys(c.steps)) {
			if err := c.checkShard(ctx, id); err != nil {
				return err
			}
		}
		return nil
	})
}

// historyCheck is one call of CheckArchive.
type historyCheck struct {
	ArchiveCheckOptions
	catalog *archive.Catalog
	replay  shardReplay
	// steps has those of the shards that are still to be checked, in order of index.
	steps map[uint32][]archive.Step
}

func (c *historyCheck) checkControl(ctx context.Context) error {
	for object, read := range c.catalog.ControlSnapshots() {
		var records []*carillonv1.ControlRecord
		err := read(ctx, func(r *carillonv1.ControlRecord) error { records = append(records, r); return nil })
		if err == nil {
			if err = CheckControl(records); err != nil {
				err = mismatchf(object, "%v", err)
			}
		}
		isListed := func(now *archive.Catalog) bool { return maps.Collect(now.ControlSnapshots())[object] != nil }
		if err := c.note(ctx, object, err, isListed); err != nil {
			return err
		}
	}
	return nil
}

// untilNextBase returns the first step, shortened to end at the next one's base if its entries lead there.
func untilNextBase(steps []archive.Step) archive.Step {
	step := steps[0]
	if len(steps) > 1 && steps[1].ShardHistory == step.ShardHistory && steps[1].After <= step.Through {
		step.Through, step.Seal = steps[1].After, nil
	}
	return step
}

// checkShard checks a shard and then its children, so that the store holds few shards at a time.
func (c *historyCheck) checkShard(ctx context.Context, id uint32) error {
	steps := c.steps[id]
	delete(c.steps, id)
	// shard is nil unless the entries so far have led to the next step. A child begins with what its parent's seal has derived.
	shard, _, err := replica.OpenReplayer(c.replay.Engine, id)
	var children []uint32
	for i := 0; err == nil && i < len(steps); i++ {
		step := untilNextBase(steps[i:])
		if shard, err = c.begin(ctx, shard, step); shard == nil {
			continue
		}
		err = c.replay.Entries(ctx, shard, step, math.MaxInt64)
		isLast := i == len(steps)-1 || steps[i+1].After != step.Through || steps[i+1].ShardHistory != step.ShardHistory
		if err == nil && isLast {
			err = c.checkRows(ctx, step)
		}
		if err == nil && step.Seal != nil {
			children, err = []uint32{step.Seal.Heir, step.Seal.Other}, c.replay.Divide(ctx, shard, step)
		}
		if err != nil || isLast {
			shard, err = nil, c.noteStep(ctx, step, err)
		}
	}
	if err := cmp.Or(err, replica.DiscardReplayed(c.replay.Engine, id)); err != nil {
		return fmt.Errorf("shard %d: %w", id, err)
	}
	for _, child := range children {
		if err := c.checkShard(ctx, child); err != nil {
			return err
		}
	}
	return nil
}

// begin returns the shard at the beginning of a step, or nil if that cannot be had. replayed is what earlier steps have led to, or nil.
func (c *historyCheck) begin(ctx context.Context, replayed *replica.Replayer, step archive.Step) (*replica.Replayer, error) {
	if step.Base == nil {
		return replayed, nil
	}
	if replayed != nil && replayed.Index() == step.After {
		// A base that differs is reported, and the replay goes on, because the later hash chains judge that.
		if err := c.noteStep(ctx, step, c.compare(ctx, replayed, *step.Base)); err != nil {
			return nil, err
		}
		return replayed, nil
	}
	loaded, err := c.replay.Load(ctx, *step.Base)
	if err != nil {
		return nil, c.noteStep(ctx, step, err)
	}
	return loaded, nil
}

// compare returns a Mismatch unless a base has exactly the rows and the hash chain of the replayed shard.
func (c *historyCheck) compare(ctx context.Context, replayed *replica.Replayer, base archive.Base) error {
	rows, err := c.replay.Engine.NewIter(RowSpan(base.Shard))
	if err != nil {
		return err
	}
	var differs []byte
	rows.First()
	ownKey := func() (key []byte) {
		if rows.Valid() {
			_, key, _ = store.SplitKey(rows.Key())
		}
		return key
	}
	err = c.replay.ReadBase(ctx, base, func(key, value []byte) error {
		switch own := ownKey(); {
		case differs != nil:
		case bytes.Equal(own, key) && bytes.Equal(rows.Value(), value):
			rows.Next()
		case own != nil && bytes.Compare(own, key) < 0:
			differs = bytes.Clone(own)
		default:
			differs = bytes.Clone(key)
		}
		return nil
	})
	if differs == nil {
		differs = bytes.Clone(ownKey())
	}
	switch err := cmp.Or(err, rows.Error(), rows.Close()); {
	case err != nil:
		return err
	case differs != nil:
		return mismatchf(base.File.Name, "replaying shard %d up to entry %d gives other rows than this base has, first at %q",
			base.Shard, base.Index, differs)
	case replayed.Chain() != base.Chain:
		return mismatchf(base.File.Name, "replaying shard %d up to entry %d gives the hash chain %016x, but this base has %016x",
			base.Shard, base.Index, replayed.Chain(), base.Chain)
	}
	return nil
}

func (c *historyCheck) checkRows(ctx context.Context, step archive.Step) error {
	rows := store.NewReader(c.replay.Engine, step.Shard)
	rows.Together(func() {
		check.Shard(cancelableReader{rows, ctx}, func(v check.Violation) {
			if ctx.Err() == nil && rows.Err() == nil {
				c.OnFinding(ArchiveFinding{Object: c.objectOf(step), Rule: v.Rule, Detail: fmt.Sprintf("shard %d: %s", step.Shard, v.Detail),
					Key: v.Key})
			}
		})
	})
	return errors.Join(rows.Err(), ctx.Err())
}

func (c *historyCheck) objectOf(step archive.Step) string {
	if step.Base == nil {
		return c.catalog.History.ID
	}
	return step.Base.File.Name
}

func (c *historyCheck) noteStep(ctx context.Context, step archive.Step, err error) error {
	return c.note(ctx, c.objectOf(step), err, func(now *archive.Catalog) bool {
		return slices.ContainsFunc(now.Steps(), func(s archive.Step) bool { return s.Shard == step.Shard && c.objectOf(s) == c.objectOf(step) })
	})
}

// note reports err if it is damage that the catalog does not know of, and returns any other error. isListed says whether a later
// catalog still has what was being read, because a running cluster may have pruned it.
func (c *historyCheck) note(ctx context.Context, object string, err error, isListed func(now *archive.Catalog) bool) error {
	damage, ok := errors.AsType[*archive.Damage](err)
	if !ok {
		return err
	}
	if mismatch, ok := errors.AsType[*Mismatch](err); ok {
		c.OnFinding(ArchiveFinding{Object: mismatch.Object, Rule: ruleReplay, Detail: damage.Detail, IsDamage: true})
		return nil
	}
	isNamed := func(p archive.Problem) bool { return strings.Contains(damage.Detail, p.Object) }
	if slices.ContainsFunc(c.catalog.Problems, isNamed) {
		return nil
	}
	now, err := c.catalog.History.Catalog(ctx)
	if err != nil {
		return err
	}
	if isListed(now) || slices.ContainsFunc(now.Problems, isNamed) {
		if named, _, _ := strings.Cut(damage.Detail, " "); strings.HasPrefix(named, c.catalog.History.ID+"/") {
			object = named
		}
		c.OnFinding(ArchiveFinding{Object: object, Rule: ruleFile, Detail: damage.Detail, IsDamage: true})
	}
	return nil
}
