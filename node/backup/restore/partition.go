package restore

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/recovery"
	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
	"github.com/carillon-scheduler/carillon/store"
)

const (
	// firstReplica is the id that the control plane gives the first replica of a new shard.
	firstReplica = 1
	// progressRows is how many rows are copied between two reports of progress.
	progressRows = 1024
)

// Full returns the Source for a full backup.
func Full(source archive.Source) Source { return fullBackup{source} }

// fullBackup is a Source whose restore cannot be resumed, because every new shard may get rows from every file.
type fullBackup struct{ archive.Source }

func (fullBackup) begin(r *restorer) (*datadir.Dir, error) {
	return datadir.BeginRestore(r.DataDir, func([]byte) bool { return false })
}

func (b fullBackup) writeShards(ctx context.Context, r *restorer) error {
	return r.partition(ctx, b, r.Progress)
}

func (fullBackup) abandon(dir *datadir.Dir) error { return dir.DiscardRestore() }

func (fullBackup) complete(ctx context.Context, r *restorer) error { return r.completeCluster(ctx) }

func (fullBackup) archiveTarget() control.ArchiveTarget { return control.ArchiveTarget{} }

// rowSource is the part of a archive.Source that has the shards.
type rowSource interface {
	Description() archive.Description
	ReadShard(ctx context.Context, shard uint32, fn func(key, value []byte) error) error
}

// partition is Source.writeShards for new shards of equal size, which have no events. Replicas that are added later start from a
// snapshot, because a new group's log does not begin at zero.
func (r *restorer) partition(ctx context.Context, source rowSource, progress func(done, total uint64)) (err error) {
	if err := os.RemoveAll(r.dir.PebbleDir()); err != nil {
		return err
	}
	if r.engine, err = r.openStore(r.dir.PebbleDir()); err != nil {
		return err
	}
	var rows uint64
	for _, shard := range source.Description().Shards {
		rows += shard.Rows
	}
	ids := make([]uint32, cmp.Or(r.Shards, len(r.backup.Shards)))
	for i := range ids {
		ids[i] = uint32(i) + 1
	}
	r.slots = shard.EvenMap(1, ids...)
	// Copying is the first half of the progress, and checking the second.
	old := recordMetas(source)
	metas, err := r.copyRows(ctx, old, func(copied uint64) { progress(copied, 2*rows) })
	if err != nil {
		return err
	}
	var seeds []replica.Seed
	for i, id := range ids {
		violations, err := checkShard(ctx, r.engine, id)
		if err != nil {
			return err
		}
		r.result.Violations, r.result.Jobs = r.result.Violations+violations, r.result.Jobs+metas[i].Jobs
		progress(rows+rows*uint64(i+1)/uint64(len(ids)), 2*rows)
		seeds = append(seeds, replica.Seed{Shard: id, ID: firstReplica, Voters: []uint64{firstReplica}})
	}
	oldEnd, newStart := recovery.EndOfLogs(r.backup.ClusterID, old.metas), eventlog.End(r.result.ClusterID, metas)
	r.carry = func(checkpoint string) (string, bool) { return eventlog.Carry(checkpoint, oldEnd, newStart) }
	return replica.Bootstrap(r.engine, seeds) // it syncs the rows too
}

// copyRows distributes the source's rows over the new shards, and returns their meta rows in order.
func (r *restorer) copyRows(ctx context.Context, source rowSource, progress func(copied uint64)) (_ []*storagev1.Meta, err error) {
	w := newRowWriter(ctx, r.engine)
	defer func() {
		switch p := recover().(type) {
		case nil:
		case keys.CorruptRow:
			err = cmp.Or(w.err, fmt.Errorf("the backup is damaged: %w", p))
		default:
			panic(p)
		}
	}()
	backupMS := map[uint32]int64{}
	for _, shard := range r.backup.Shards {
		backupMS[shard.ID] = shard.Time.UnixMilli()
	}
	slots := r.slots.Slots()
	partition, err := partition.New(partition.Config{
		From: r.backup.Slots, To: slots[:], BackupMS: backupMS, NowMicros: uint64(time.Now().UnixMicro()), Open: w.shard,
	})
	if err != nil {
		return nil, err
	}
	for key, value := range r.records.Settings {
		if err := partition.AddSetting([]byte(key), value); err != nil {
			return nil, fmt.Errorf("control records: %w", err)
		}
	}
	var copied uint64
	for _, shard := range r.backup.Shards {
		var rowErr error
		err := source.ReadShard(ctx, shard.ID, func(key, value []byte) error {
			if copied++; copied%progressRows == 0 {
				progress(copied)
			}
			// After a bad row the file is still read to its end, because a wrong checksum is the better explanation.
			if rowErr == nil {
				rowErr = partition.Add(shard.ID, key, value)
			}
			return cmp.Or(w.err, ctx.Err())
		})
		if err = cmp.Or(err, rowErr); err != nil {
			return nil, err
		}
	}
	metas, err := partition.Finish()
	w.flush()
	return metas, cmp.Or(w.err, err)
}

// checkShard refuses a row that cannot be decoded, because it would stop the node. It only counts other violations: a cluster with
// those runs and can be repaired, and this backup may be the only one.
func checkShard(ctx context.Context, engine store.Engine, shard uint32) (violations uint64, err error) {
	var damaged error
	w := newRowWriter(ctx, engine)
	check.Shard(w.shard(shard), func(v check.Violation) {
		violations++
		if v.Rule == check.RuleRow && strings.Contains(v.Detail, "cannot be decoded") && damaged == nil {
			damaged = fmt.Errorf("the backup is damaged: %s", v)
		}
	})
	return violations, cmp.Or(w.err, damaged)
}
