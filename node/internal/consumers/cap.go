package consumers

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

// Cap applies eventlog.Cap to the checkpoint of every consumer. The shards in ends must not be running. It may be repeated, and may
// run concurrently for other shards. Errors: control.ErrUnavailable.
func Cap(ctx context.Context, records control.RecordPlane, m *shard.Map, ends map[uint32]uint64) error {
	for again := true; again; {
		all, err := records.ListRecords(ctx, control.ConsumerRecords)
		if err != nil {
			return err
		}
		again = false
		for _, stored := range all {
			err := capOne(ctx, records, stored, m, ends)
			if errors.Is(err, control.ErrRecordChanged) {
				again = true
			} else if err != nil {
				return fmt.Errorf("adjust the checkpoint in %s: %w", stored.Key, err)
			}
		}
	}
	return nil
}

func capOne(ctx context.Context, records control.RecordPlane, stored control.Record, m *shard.Map, ends map[uint32]uint64) (err error) {
	var r record
	if err := json.Unmarshal(stored.Value, &r); err != nil {
		return err
	}
	capped := eventlog.Cap(r.Cursor, m, ends)
	if capped == r.Cursor {
		return nil
	}
	r.Cursor = capped
	if stored.Value, err = json.Marshal(r); err != nil {
		return err
	}
	_, err = records.PutRecord(ctx, stored)
	return err
}
