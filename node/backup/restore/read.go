package restore

import (
	"context"
	"fmt"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/undo"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/store"
)

// ReadOptions configures ReadFull and ReadPoint.
type ReadOptions struct {
	// TempDir and OnFatal are as in CheckOptions, but the store needs room for all shards.
	TempDir string
	OnFatal func(error)
	// Progress is required. It is called with how many of total steps of the loading are done.
	Progress func(done, total uint64)
}

// ReadFull calls use with the shards of a full backup, after all of them have matched their checksums.
func ReadFull(ctx context.Context, source archive.Source, options ReadOptions, use func([]undo.Shard) error) error {
	return withStore(options.TempDir, options.OnFatal, func(engine store.Engine) error {
		shards := source.Description().Shards
		for i, one := range shards {
			if err := checkLevel(one); err != nil {
				return fmt.Errorf("shard %d: %w", one.ID, err)
			}
			if err := load(ctx, source, one.ID, engine, func(check.Violation) {}); err != nil {
				return fmt.Errorf("shard %d: %w", one.ID, err)
			}
			options.Progress(uint64(i+1), uint64(len(shards)))
		}
		return use(readers(engine, shards))
	})
}

// ReadPoint calls use with the shards as they were at a point of an archive.
func ReadPoint(ctx context.Context, point *Point, options ReadOptions, use func([]undo.Shard) error) error {
	return withStore(options.TempDir, options.OnFatal, func(engine store.Engine) error {
		if err := Replay(ctx, point, options.TempDir, engine, options.Progress); err != nil {
			return err
		}
		return use(readers(engine, point.Description().Shards))
	})
}

func readers(engine store.Engine, shards []archive.Shard) (all []undo.Shard) {
	for _, one := range shards {
		all = append(all, store.NewReader(engine, one.ID))
	}
	return all
}
