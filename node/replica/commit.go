package replica

import (
	"errors"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/store"
)

// write is the batch that a turn or an Apply builds, with the actions that depend on its sync.
type write struct {
	batch   store.Batch
	stampMS int64
	// responses are the messages to release after the sync.
	responses []responses
	// early forces a sync although responses were released before it. Only Faults.ReplyBeforeSync sets it.
	early bool
	// tombstones become durable with the sync, and installs may begin after it.
	tombstones []*removal
	installs   []*replica
	// births are started after the commit.
	births []birth
	// apart collects the writes that an injected fault keeps out of batch. It is nil without faults.
	apart  store.Batch
	faults *Faults
}

func newWrite(engine store.Engine, batch store.Batch, faults *Faults) *write {
	w := &write{batch: batch, faults: faults}
	if *faults != (Faults{}) {
		w.apart = engine.NewBatch()
	}
	return w
}

// setApplied puts the applied index into the batch that carries the state.
func (w *write) setApplied(shard uint32, applied appliedState) {
	b := w.batch
	if w.faults.AppliedIndexApart {
		b = w.apart
	}
	b.Set(rowKey(shard, keys.KindApplied), encodeApplied(applied))
}

// flush adds a shard's uncommitted rows.
func (w *write) flush(rows *store.Shard) error {
	if w.faults.IdempotencyApart {
		return rows.Flush(divertingBatch{w.batch, w.apart})
	}
	return rows.Flush(w.batch)
}

// commit commits the batch, and then the writes that an injected fault kept out of it.
func (w *write) commit(engine store.Engine, sync bool) (wait func() error, err error) {
	wait, err = engine.Commit(w.batch, sync)
	if err == nil && w.apart != nil && w.apart.Len() > 0 {
		_, err = engine.Commit(w.apart, false)
	}
	return wait, err
}

// commit writes the batch. If anything depends on its durability, commit returns a function that waits for the sync.
func (c *Core) commit(w *write) (wait func() error, err error) {
	sync := len(w.responses) > 0 || len(w.tombstones) > 0 || len(w.installs) > 0 || w.early
	if w.batch.Len() == 0 {
		// The writes of earlier turns may need a sync. The engine does not sync for an empty batch, so rewrite a row.
		var r *replica
		switch {
		case len(w.responses) > 0:
			r = w.responses[0].replica
		case len(w.installs) > 0:
			r = w.installs[0]
		default:
			return nil, nil
		}
		w.batch.Set(rowKey(r.shard, keys.KindHardState), encodeHardState(r.hard))
	}
	c.batch = nil
	if wait, err = w.commit(c.engine, sync); err != nil {
		return nil, err
	}
	if sync {
		if wait == nil {
			return nil, errors.New("engine returned no wait function for a synced batch")
		}
		c.out.counters.Syncs++
		c.unsynced = append(c.unsynced, unsynced{
			seq: c.seq, tick: c.leaders.ticks, responses: w.responses, tombstones: w.tombstones, installs: w.installs,
		})
	}
	return wait, nil
}

// divertingBatch implements Faults.IdempotencyApart by diverting idempotency records to another batch.
type divertingBatch struct {
	store.Batch
	apart store.Batch
}

func (b divertingBatch) Set(key, value []byte) {
	if key[kindAt] == keys.KindIdempotency {
		b.apart.Set(key, value)
		return
	}
	b.Batch.Set(key, value)
}
