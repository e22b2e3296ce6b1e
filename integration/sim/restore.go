package sim

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/store"
)

// disaster destroys every node and the control plane, and restores the shards into a new cluster. The backup is taken at the last
// moment, so the model stays valid. Clients survive, and send their retries and old lease tokens to the new cluster. It returns
// false and does nothing if some shard's latest rows cannot be read now.
func (c *cluster) disaster() bool {
	sources := map[uint32]rows.Reader{}
	for _, n := range c.nodes {
		if !n.up() || n.failed {
			continue
		}
		for shard, s := range c.model.shards {
			if at, ok := n.core.Inspect(shard); ok && !at.Installing && s.index > 0 && at.Applied >= s.index {
				sources[shard] = n.rows(shard)
			}
		}
	}
	if len(sources) < len(c.shardIDs()) {
		return false
	}
	restored, err := c.partition(sources)
	if err != nil {
		c.fail("restore: %w", err)
		return true
	}
	c.logf("the cluster is destroyed and restored")
	c.count(Restored)
	c.model.restored(sources)
	for _, n := range c.nodes {
		if n.lost = true; n.up() {
			n.end(0)
		}
	}
	for id := range c.claims {
		c.claims.excuse(id)
	}
	c.plane, c.checks = newPlane(c.layout), newChecks()
	if err := c.formWith(len(c.nodes), "r", restored); err != nil {
		c.fail("restore: %w", err)
	}
	c.after(c.between(millisecond, second), c.crew.startFilterTask)
	c.after(c.between(second, 4*second), c.crew.releaseQuarantine)
	return true
}

// partition returns a disk with the rows that a restore makes of the sources.
func (c *cluster) partition(sources map[uint32]rows.Reader) (*store.Memory, error) {
	engine := store.OpenMemory()
	cfg := partition.Config{
		BackupMS: map[uint32]int64{}, NowMicros: uint64(c.trueMS() * millisecond),
		Open: func(shard uint32) partition.Rows {
			return restoredRows{store.NewReader(engine, shard), c, engine, shard}
		},
	}
	for _, shard := range c.layout.Slots() {
		cfg.From, cfg.To, cfg.BackupMS[shard] = append(cfg.From, shard), append(cfg.To, shard), c.trueMS()
	}
	p, err := partition.New(cfg)
	if err != nil {
		return nil, err
	}
	for _, shard := range c.shardIDs() {
		sources[shard].Scan([]byte{keys.KindTruncated + 1}, nil, func(key, value []byte) bool {
			err = cmp.Or(err, p.Add(shard, key, value))
			return true
		})
	}
	if err == nil {
		_, err = p.Finish()
	}
	return engine.Crash(engine.Unsynced()), err
}

// restoredRows is a shard that a restore writes.
type restoredRows struct {
	rows.Reader
	c      *cluster
	engine *store.Memory
	shard  uint32
}

func (r restoredRows) Set(key, value []byte) {
	b := r.engine.NewBatch()
	b.Set(store.AppendKey(nil, r.shard, key), value)
	if _, err := r.engine.Commit(b, false); err != nil {
		r.c.fail("restore: %w", err)
	}
}

// restored adapts the model to a restore: logs, events and rate limits start again, and every shard is in quarantine and has the
// newest settings that any shard had.
func (m *model) restored(backup map[uint32]rows.Reader) {
	clear(m.limits.paces)
	for shard, s := range m.shards {
		s.noteRetries(backup[shard])
		s.noteQueued(m.c, backup[shard])
		wasDamaged := s.damage.covers(s.index)
		s.index, s.term, s.offset, s.standstills, s.damage, s.cancelledHeirs = 0, 0, 0, nil, nil, nil
		s.quarantined, s.level, s.backlogs = true, bound.MaxLevel, nil
		if wasDamaged {
			s.damage.begin(0)
		}
		for _, other := range m.shards {
			for _, q := range other.queues {
				s.putQueue(q)
			}
			for of, set := range other.limits.set {
				if set.version > s.limits.set[of].version {
					s.limits.set[of] = set
				}
			}
		}
	}
}
