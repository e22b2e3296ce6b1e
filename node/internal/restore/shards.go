package restore

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
)

const (
	// firstReplica is the id that the control plane gives the first replica of a new shard.
	firstReplica = 1
	// progressRows is how many rows are copied between two reports of progress.
	progressRows = 1024
)

// restoreShards writes and checks the rows of the new shards, and makes each a raft group with this store as its only voter.
// Replicas that are added later start from a snapshot, because a new group's log does not begin at zero.
func (r *restorer) restoreShards(ctx context.Context, settings map[string][]byte) error {
	var rows uint64
	for _, shard := range r.backup.Shards {
		rows += shard.Rows
	}
	// Copying is the first half of the progress, and checking the second.
	if err := r.copyRows(ctx, settings, func(copied uint64) { r.Progress(copied, 2*rows) }); err != nil {
		return err
	}
	var seeds []replica.Seed
	for i, shard := range r.slots.Shards() {
		if err := r.checkShard(ctx, shard); err != nil {
			return err
		}
		r.Progress(rows+rows*uint64(i+1)/uint64(r.Shards), 2*rows)
		seeds = append(seeds, replica.Seed{Shard: shard, ID: firstReplica, Voters: []uint64{firstReplica}})
	}
	if err := replica.Bootstrap(r.engine, seeds); err != nil { // it syncs the rows too
		return err
	}
	return hosted.SaveMap(r.engine, r.slots)
}

// copyRows distributes the backup's rows over the new shards.
func (r *restorer) copyRows(ctx context.Context, settings map[string][]byte, progress func(copied uint64)) (err error) {
	w := newRowWriter(ctx, r.engine)
	defer func() {
		switch p := recover().(type) {
		case nil:
		case fsm.CorruptRow:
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
	partition, err := fsm.NewPartition(fsm.PartitionConfig{
		From: r.backup.Slots, To: slots[:], BackupMS: backupMS, NowMicros: uint64(time.Now().UnixMicro()), Open: w.shard,
	})
	if err != nil {
		return err
	}
	for key, value := range settings {
		if err := partition.AddSetting([]byte(key), value); err != nil {
			return fmt.Errorf("control records: %w", err)
		}
	}
	var copied uint64
	for _, shard := range r.backup.Shards {
		var rowErr error
		err := r.source.ReadShard(ctx, shard.ID, func(key, value []byte) error {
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
			return err
		}
	}
	metas, err := partition.Finish()
	for _, meta := range metas {
		r.result.Jobs += meta.Jobs
	}
	w.flush()
	return cmp.Or(w.err, err)
}

// checkShard refuses a row that cannot be decoded, because it would stop the node. It only counts other violations: a cluster with
// those runs and can be repaired, and this backup may be the only one.
func (r *restorer) checkShard(ctx context.Context, shard uint32) error {
	var damaged error
	w := newRowWriter(ctx, r.engine)
	fsm.Check(w.shard(shard), func(v fsm.Violation) {
		r.result.Violations++
		if v.Rule == fsm.RuleRow && strings.Contains(v.Detail, "cannot be decoded") && damaged == nil {
			damaged = fmt.Errorf("the backup is damaged: %s", v)
		}
	})
	return cmp.Or(w.err, damaged)
}
