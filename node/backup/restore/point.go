package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
	"github.com/carillon-scheduler/carillon/store"
)

// Point is a time that a history of an archive can restore. It is a Source for one Run at a time, which resumes an earlier Run of
// the same point.
type Point struct {
	Catalog   *archive.Catalog
	Plan      archive.Plan
	ArchiveID string
	// ControlTime is when the control records were last seen to be current.
	ControlTime time.Time
	// Shards are those of Plan.Map that are restored.
	Shards []uint32

	at, part string
	warnf    func(format string, args ...any)
	note     note
	// histories are all those of the archive.
	histories []*archive.History
	next      archive.NextControl
}

// Description implements Source. The id is that of the history.
func (p *Point) Description() archive.Description {
	h, at, slots := p.Catalog.History, time.UnixMilli(p.Plan.TimeMS).UTC(), p.Plan.Map.Slots()
	d := archive.Description{ID: h.ID, ClusterID: h.ClusterID, ServerVersion: h.ServerVersion, Time: at, Slots: slots[:]}
	d.Encrypted = slices.ContainsFunc(p.Catalog.Bases, func(b archive.Base) bool { return b.Encryption != archive.Unencrypted })
	for _, id := range p.Plan.Map.Shards() {
		d.Shards = append(d.Shards, archive.Shard{ID: id, Time: at})
	}
	return d
}

// ReadControl implements Source.
func (p *Point) ReadControl(ctx context.Context, fn func(*carillonv1.ControlRecord) error) error {
	return p.readNarrowedControl(ctx, fn)
}

func (p *Point) begin(r *restorer) (*datadir.Dir, error) {
	// The cluster of a later history has issued fencing numbers that continue from the time when it was restored.
	for _, h := range p.histories {
		if now := time.Now(); time.UnixMilli(h.StartMS).Sub(now) > maxClockLag {
			return nil, fmt.Errorf("this machine's clock shows %s, but history %s began later; correct the clock, "+
				"or move that history's folder out of the archive if its own clock was wrong", now.UTC().Format(time.RFC3339), h.ID)
		}
	}
	p.note = note{At: p.at, Finished: map[uint32]finishedShard{}, target: target{
		Archive: p.ArchiveID, History: p.Catalog.History.ID, TimeMS: p.Plan.TimeMS, MapVersion: p.Plan.Map.Version(),
		Repartitions: r.Shards != 0, Encrypted: r.EncryptionKeyFile != "", Part: p.part,
	}}
	return datadir.BeginRestore(r.DataDir, func(encoded []byte) bool {
		earlier := decodeNote(encoded)
		if earlier.target != p.note.target {
			p.warnf("starting again, because the unfinished restore in this directory has another source, time or options")
			return false
		}
		p.note.Finished = earlier.Finished
		p.warnf("resuming the unfinished restore to %s, in which %d of %d shards are complete; delete the directory to start again",
			archive.FormatTime(earlier.TimeMS), len(earlier.Finished), len(p.Shards))
		return true
	})
}

// abandon keeps everything for the next run.
func (p *Point) abandon(*datadir.Dir) error { return nil }

func (p *Point) complete(ctx context.Context, r *restorer) error { return r.completeCluster(ctx) }

func (p *Point) archiveTarget() control.ArchiveTarget {
	return control.ArchiveTarget{Archive: p.ArchiveID, Location: p.Catalog.History.Location()}
}

func (p *Point) writeShards(ctx context.Context, r *restorer) (err error) {
	r.result.ControlTime = p.ControlTime
	if err := r.dir.SaveDataKey(); err != nil {
		return err
	}
	if r.Shards != 0 {
		return p.repartition(ctx, r)
	}
	if r.engine, err = r.openStore(r.dir.PebbleDir()); err != nil {
		return err
	}
	if err := p.rebuild(ctx, r.dir, r.engine, r.Progress); err != nil {
		return err
	}
	r.slots = p.Plan.Map
	return p.amend(r)
}

// amend puts the replayed shards into quarantine, all with the same new history.
func (p *Point) amend(r *restorer) (err error) {
	nowMicros := uint64(time.Now().UnixMicro())
	before, after := map[uint32]*storagev1.Meta{}, map[uint32]*storagev1.Meta{}
	for _, id := range p.Shards {
		after[id], err = recovery.Amend(r.engine, id, func(rows rows.State) error { return fsm.BeginQuarantine(rows, p.Plan.TimeMS, nowMicros) })
		if err != nil {
			return err
		}
		finished := p.note.Finished[id]
		before[id] = after[id].CloneVT()
		before[id].History = finished.History
		r.result.Jobs, r.result.Violations = r.result.Jobs+after[id].Jobs, r.result.Violations+finished.Violations
	}
	oldEnd, newEnd := recovery.EndOfLogs(r.backup.ClusterID, before), recovery.EndOfLogs(r.result.ClusterID, after)
	r.carry = func(checkpoint string) (string, bool) { return eventlog.Continue(checkpoint, oldEnd, newEnd) }
	return nil
}

// repartition replays the shards in a store of their own, and then treats that as a full backup. Each is half of the progress.
func (p *Point) repartition(ctx context.Context, r *restorer) (err error) {
	engine, err := r.openStore(r.dir.ReplayDir())
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, engine.Close()) }()
	if err := p.rebuild(ctx, r.dir, engine, func(done, total uint64) { r.Progress(done, 2*total) }); err != nil {
		return err
	}
	source := replayedShards{engine, p.Description()}
	for i := range source.description.Shards {
		shard := &source.description.Shards[i]
		if err := source.ReadShard(ctx, shard.ID, func(_, _ []byte) error { shard.Rows++; return ctx.Err() }); err != nil {
			return err
		}
	}
	return r.partition(ctx, source, func(done, total uint64) { r.Progress(total+done, 2*total) })
}

// replayedShards is a rowSource that reads a store.
type replayedShards struct {
	engine      store.Engine
	description archive.Description
}

func (s replayedShards) Description() archive.Description { return s.description }

func (s replayedShards) ReadShard(_ context.Context, shard uint32, fn func(key, value []byte) error) error {
	rows, err := s.engine.NewIter(RowSpan(shard))
	if err != nil {
		return err
	}
	for ok := rows.First(); ok && err == nil; ok = rows.Next() {
		_, key, _ := store.SplitKey(rows.Key())
		err = fn(key, rows.Value())
	}
	return cmp.Or(err, rows.Error(), rows.Close())
}
