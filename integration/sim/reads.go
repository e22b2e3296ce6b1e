package sim

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// read simulates a caller that has just created a job and reads it from a random node. A follower's rows must include
// everything that was acknowledged before the read began.
func (w *crew) read(j acceptedJob) {
	c := w.c
	n := c.nodes[c.rng.IntN(len(c.nodes))]
	if !n.live() {
		return
	}
	j.shard = n.shardToRead(j.job)
	if at, ok := n.core.Inspect(j.shard); !ok || at.Leader {
		return
	}
	life := n.life
	shown := func(err error) {
		if err != nil || n.life != life {
			return // the leader did not respond in time, or there is none
		}
		rows := n.rows(j.shard)
		got, ok := query.GetJob(rows, j.tenant, j.id)
		if rows.Err() != nil {
			return // the disk has failed, but the node has not noticed yet
		}
		c.count(ReadAtFollower)
		if !ok || got.Job.Incarnation < j.incarnation {
			c.fail("read of shard %d on %s does not show job %s, incarnation %d, which was acknowledged before", j.shard, n, j.id, j.incarnation)
		}
	}
	if c.cfg.Faults.FollowerReadsUnasked {
		shown(nil)
		return
	}
	n.core.ReadIndex(j.shard, shown)
	n.poke()
}

// shardToRead returns a job's shard in the node's map or, as for a request that began before the last split, that shard's parent.
func (n *node) shardToRead(j job) uint32 {
	m := n.shards.Current()
	id := m.ShardOf(j.tenant, j.id)
	if birth, isChild := m.BirthOf(id); isChild && n.has(birth.Parent) && n.c.rng.IntN(2) == 0 {
		return birth.Parent
	}
	return id
}

// verify simulates an operator who periodically verifies a shard's replicas.
func (w *crew) verify() {
	c := w.c
	if !c.busy {
		return
	}
	w.verifies++
	v := &storagev1.Verify{Id: fmt.Sprintf("verify-%d", w.verifies)}
	w.ask(c.randomShard(), func(*node) *storagev1.Command {
		return &storagev1.Command{Verify: v}
	}, func(result.Result) { c.after(c.between(second, 5*second), w.verify) })
}

// sight is what a replica computed when it verified its rows.
type sight struct{ chain, sum, rows uint64 }

// look handles a request that one of the replicas on this node verify its rows.
func (n *node) look(v replica.Verify) {
	if split.IsCopyVerification(v.ID) {
		n.splits.verify(v)
		return
	}
	if n.c.cfg.Faults.RowLost && n == n.c.nodes[1] {
		n.loseRow(v.Shard)
	}
	source, err := n.engine.NewSnapshot()
	if err != nil {
		n.stopped(err)
		return
	}
	n.c.count(Verified)
	n.c.checks.looked(n, v, source)
	if err := source.Close(); err != nil {
		n.c.fail("%s: close snapshot: %w", n, err)
	}
}

// looked checks that the rows belong to the requested log index, are the same on every replica, and break no consistency rule.
// Only the first replica to report is checked against the rules.
func (k *checks) looked(n *node, v replica.Verify, source store.Snapshot) {
	index, chain, err := replica.AppliedAt(source, v.Shard)
	if err != nil || index != v.Index || chain != v.Chain {
		n.c.fail("verify: shard %d on %s: the rows are those of %d, not of %d, or of another chain (%v)", v.Shard, n, index, v.Index, err)
	}
	rows := store.NewReader(source, v.Shard)
	seen := sight{chain: chain}
	seen.sum, seen.rows = check.Digest(rows)
	at := [2]uint64{uint64(v.Shard), v.Index}
	first, known := k.sights[at]
	if !known {
		k.sights[at] = seen
		if !n.c.model.shards[v.Shard].damage.covers(v.Index) {
			n.c.recount(n, v.Shard, rows)
		}
	} else if first != seen {
		n.c.fail("verify: shard %d at %d: %s has %+v, another store %+v", v.Shard, v.Index, n, seen, first)
	}
	if err := rows.Err(); err != nil {
		n.c.fail("verify: shard %d on %s: %w", v.Shard, n, err)
	}
}

// recount checks that a shard's rows are consistent with each other.
func (c *cluster) recount(n *node, shard uint32, rows rows.Reader) {
	check.Shard(rows, func(v check.Violation) { c.fail("verify: shard %d on %s: %s", shard, n, v) })
}

// loseRow deletes one job's row from the node's disk.
func (n *node) loseRow(shard uint32) {
	b := n.engine.NewBatch()
	n.rows(shard).Scan([]byte{keys.KindJob}, []byte{keys.KindJob + 1}, func(key, _ []byte) bool {
		b.Delete(store.AppendKey(nil, shard, key))
		return false
	})
	if _, err := n.engine.Commit(b, false); err != nil {
		n.c.fail("%s: %w", n, err)
	}
}
