package restore_test

import (
	"fmt"
	"log/slog"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/backup/restore"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

const term = 6

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// cluster applies commands to shards in memory and archives them. Its clock starts an hour ago, and every entry and segment takes a second.
type cluster struct {
	t       *testing.T
	dir     string
	archive *archive.Continuous
	history *archive.History
	writer  *archive.SegmentWriter
	nowMS   int64
	// aheadMS is the error of the clock that stamps entries.
	aheadMS int64
	engine  *store.Memory
	slots   *shard.Map
	shards  map[uint32]*replica.Replayer
	pending map[uint32][]archive.Entry
	records []*carillonv1.ControlRecord
	jobs    int
	// warnings collects those of find.
	warnings []string
}

// newCluster returns a cluster at level 1 whose shards have a base and a first segment.
func newCluster(t *testing.T, shards ...uint32) *cluster {
	dir := t.TempDir()
	continuous, err := archive.InitContinuous(t.Context(), objstore.Directory(dir), archive.Keys{})
	must(t, err)
	return (&cluster{t: t, dir: dir, archive: continuous}).successor(time.Now().Add(-time.Hour).UnixMilli(), shards...)
}

// successor returns another cluster that writes to the same archive.
func (c *cluster) successor(startMS int64, shards ...uint32) *cluster {
	next := &cluster{
		t: c.t, dir: c.dir, archive: c.archive, nowMS: startMS, engine: store.OpenMemory(), slots: shard.EvenMap(1, shards...),
		shards: map[uint32]*replica.Replayer{}, pending: map[uint32][]archive.Entry{},
	}
	var err error
	next.history, err = c.archive.BeginHistory(c.t.Context(), archive.HistoryInfo{ClusterID: "old", StartMS: startMS})
	must(c.t, err)
	next.writer = next.history.NewSegmentWriter()
	for _, id := range shards {
		must(c.t, replica.Bootstrap(next.engine, []replica.Seed{{Shard: id, ID: 1, Voters: []uint64{1}}}))
		next.open(id)
		next.do(id, &storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: term}})
		next.base(id)
	}
	next.segment()
	return next
}

func (c *cluster) open(id uint32) {
	var err error
	c.shards[id], _, err = replica.OpenReplayer(c.engine, id)
	must(c.t, err)
}

func (c *cluster) meta(id uint32) *storagev1.Meta {
	return rows.ReadMeta(store.NewReader(c.engine, id))
}

func (c *cluster) do(id uint32, command *storagev1.Command) {
	c.nowMS += 1000
	data, err := (&storagev1.Entry{Term: term, StampMs: c.nowMS + c.aheadMS, Commands: []*storagev1.Command{command}}).MarshalVT()
	must(c.t, err)
	entry := archive.Entry{Index: c.shards[id].Index() + 1, Term: term, Data: data}
	_, err = c.shards[id].Apply(entry.Index, entry.Term, entry.Type, entry.Data, math.MaxInt64)
	must(c.t, err)
	must(c.t, c.shards[id].Commit())
	c.pending[id] = append(c.pending[id], entry)
}

// create adds n jobs, in one entry for each shard.
func (c *cluster) create(n int) {
	byShard := map[uint32][]*storagev1.CreateJob{}
	for range n {
		c.jobs++
		name := fmt.Sprint("job-", c.jobs)
		id := c.slots.ShardOf("t", name)
		byShard[id] = append(byShard[id], &storagev1.CreateJob{
			Tenant: "t", JobId: name, Hash: make([]byte, 16), Schedule: &storagev1.Schedule{AtMs: c.nowMS},
			Template: &storagev1.Template{
				Queue: "q", LeaseMs: 60_000, RetentionMs: 60_000,
				Retry: &storagev1.RetryPolicy{MaxAttempts: 3, FirstDelayMs: 1, FactorThousandths: 2000, MaxDelayMs: 10},
			},
		})
	}
	for _, id := range slices.Sorted(maps.Keys(byShard)) {
		c.do(id, &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: byShard[id]}})
	}
}

func (c *cluster) beginSplit(id uint32) *storagev1.Split {
	last, slots := slices.Max(c.slots.Shards()), c.slots.SlotsOf(id)
	split := &storagev1.Split{Parent: id, Heir: last + 1, Other: last + 2, Pivot: uint32(slots[len(slots)/2]), MapVersion: c.slots.Version() + 1}
	c.do(id, &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.MaxLevel}})
	c.do(id, &storagev1.Command{BeginSplit: &storagev1.BeginSplit{Split: split}})
	return split
}

// seal ends a split. The children have no bases.
func (c *cluster) seal(s *storagev1.Split) {
	c.do(s.Parent, &storagev1.Command{SealSplit: &storagev1.SealSplit{Split: s}})
	c.segment()
	must(c.t, c.shards[s.Parent].Divide(c.t.Context()))
	delete(c.shards, s.Parent)
	c.open(s.Heir)
	c.open(s.Other)
	var err error
	c.slots, err = c.slots.Apply(shard.Split{Parent: s.Parent, Heir: s.Heir, Other: s.Other, Pivot: uint16(s.Pivot), Version: s.MapVersion})
	must(c.t, err)
}

// base archives a shard's rows, except those whose key begins with one of the omitted kinds.
func (c *cluster) base(id uint32, omitted ...byte) archive.Base {
	meta := c.meta(id)
	base := archive.Base{
		Shard: id, Index: c.shards[id].Index(), Term: term, Chain: c.shards[id].Chain(), CoveredMS: c.nowMS, ClockMS: meta.ClockMs, Level: meta.Level,
	}
	base, err := c.history.WriteBase(c.t.Context(), base, func(add func(key, value []byte) error) (err error) {
		start, end := restore.RowSpan(id)
		store.NewReader(c.engine, id).Scan(start[len(start)-1:], end[len(end)-1:], func(key, value []byte) bool {
			if !slices.Contains(omitted, key[0]) {
				err = add(key, value)
			}
			return err == nil
		})
		return err
	})
	must(c.t, err)
	return base
}

// segment archives the pending entries and the control records, and returns the time that this covers.
func (c *cluster) segment(changes ...func(*archive.Section)) time.Time {
	c.nowMS += 1000
	c.writer.Begin(c.nowMS)
	for id, replayer := range c.shards {
		last, meta := replayer.Index(), c.meta(id)
		section := archive.Section{Shard: id, After: last - uint64(len(c.pending[id])), Last: last, CoveredMS: c.nowMS, Chain: new(replayer.Chain())}
		section.ReadMS = c.nowMS
		if s := meta.Split; meta.Seal != nil {
			section.Seal = &archive.Seal{
				Index: meta.Seal.Index, TimeMS: meta.Seal.AtMs, Heir: s.Heir, Other: s.Other, Pivot: uint16(s.Pivot), MapVersion: s.MapVersion,
			}
		}
		for _, change := range changes {
			change(&section)
		}
		must(c.t, c.writer.AddSection(section, c.pending[id]))
	}
	clear(c.pending)
	must(c.t, c.writer.AddControl(c.slots, c.records))
	_, err := c.writer.Commit(c.t.Context())
	must(c.t, err)
	return time.UnixMilli(c.nowMS)
}

// newestSegment returns its name in the archive.
func (c *cluster) newestSegment() string {
	files, err := filepath.Glob(filepath.Join(c.dir, c.history.ID, "log", "*", "*.seg"))
	must(c.t, err)
	name, err := filepath.Rel(c.dir, files[len(files)-1])
	must(c.t, err)
	return filepath.ToSlash(name)
}

// find returns the point at a time, or the latest one for the zero time.
func (c *cluster) find(at time.Time, history, dataDir string) (*restore.Point, error) {
	return restore.Find(c.t.Context(), restore.Request{
		Archive: c.archive, History: history, Time: at, At: at.String(),
		Warnf: func(format string, args ...any) { c.warnings = append(c.warnings, fmt.Sprintf(format, args...)) },
	}, dataDir)
}

func (c *cluster) point(at time.Time, dataDir string) *restore.Point {
	c.t.Helper()
	point, err := c.find(at, "", dataDir)
	must(c.t, err)
	return point
}

func optionsFor(dir string) restore.Options {
	return restore.Options{DataDir: dir, Logger: slog.New(slog.DiscardHandler), Progress: func(_, _ uint64) {}}
}

// restore restores a time, expects a number of jobs, and returns the shards' meta rows.
func (c *cluster) restore(at time.Time, options restore.Options, wantJobs int) map[uint32]*storagev1.Meta {
	c.t.Helper()
	result, err := restore.Run(c.t.Context(), c.point(at, options.DataDir), options)
	must(c.t, err)
	if result.Jobs != uint64(wantJobs) || result.Violations != 0 {
		c.t.Errorf("the restore has %d jobs and %d violations, want %d jobs", result.Jobs, result.Violations, wantJobs)
	}
	metas := map[uint32]*storagev1.Meta{}
	if result.Encrypted {
		return metas
	}
	must(c.t, store.Inspect(filepath.Join(options.DataDir, "pebble"), store.Options{}, func(engine store.Source) error {
		slots, err := hosted.LoadMap(engine)
		must(c.t, err)
		replicas, err := replica.LoadAll(engine)
		for _, r := range replicas {
			reader := store.NewReader(engine, r.Shard)
			metas[r.Shard] = rows.ReadMeta(reader)
			report := func(v check.Violation) { c.t.Errorf("shard %d: %s", r.Shard, v) }
			check.Shard(reader, report)
			check.Slots(reader, r.Shard, slots.ShardOf, report)
		}
		if held := slices.Sorted(maps.Keys(metas)); !slices.Equal(held, slots.Shards()) {
			c.t.Errorf("the store has the shards %v, and its map has %v", held, slots.Shards())
		}
		return err
	}))
	return metas
}

// verify returns the objects that a check of the history names, beside the problems of its files.
func (c *cluster) verify(catalog *archive.Catalog) (objects []string) {
	c.t.Helper()
	must(c.t, restore.CheckArchive(c.t.Context(), catalog, restore.ArchiveCheckOptions{
		TempDir: c.t.TempDir(), Progress: func(_, _ uint64) {},
		OnFinding: func(f restore.ArchiveFinding) {
			c.t.Log(f.Detail)
			objects = append(objects, f.Object)
		},
	}))
	return slices.Compact(objects)
}

func (c *cluster) catalog() *archive.Catalog {
	catalog, err := c.history.Catalog(c.t.Context())
	must(c.t, err)
	return catalog
}
