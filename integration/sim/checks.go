package sim

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// checks holds the state for checking the replication invariants, which must hold after every event. Their numbers are those
// of docs/internals/replication.md.
type checks struct {
	// leaders maps a shard and term to the leader's replica id (R1).
	leaders map[[2]uint64]uint64
	// committed maps a shard and index to the applied entry's term (R2, R3). highest is each shard's highest applied index.
	committed map[[2]uint64]uint64
	highest   map[uint32]uint64
	// chains and rows map a shard and applied index to the log's hash chain and the hash of the rows (R4, R9, R10). Most
	// indexes are never compared, so their rows are hashed on demand.
	chains map[[2]uint64]uint64
	rows   map[[2]uint64]func() (uint64, error)
	// sights maps a shard and index to the first verification result reported for it.
	sights map[[2]uint64]sight
	// promised is the highest term in which each replica has sent a message, by shard and replica id. votes is the candidate
	// that it voted for, by shard, replica id and term (R6).
	promised map[[2]uint64]uint64
	votes    map[[3]uint64]uint64
	// owners maps a shard and replica id to its store. removed is the highest replica id removed from a store, keyed by seatOf
	// (R7).
	owners  map[[2]uint64]string
	removed map[string]uint64
	// confs maps a shard and index to the raft configuration (R8).
	confs map[[2]uint64]replica.Conf
	// latest is each shard's configuration at its highest applied index (H1). Only runs with regions use it.
	latest map[uint32]replica.Conf
	// lost keeps the contents of lost disks, by store. They still count towards the majority of entries that they helped
	// commit.
	lost map[string]*store.Memory
	// births holds the first state of each child of a split. corrupted marks the copies that the simulation has corrupted, keyed by
	// seatOf their heir (M2).
	births    map[uint32]birth
	corrupted map[string]bool
	// archived is the index through which the archive has each shard (R14).
	archived map[uint32]uint64
}

func newChecks() checks {
	return checks{
		leaders: map[[2]uint64]uint64{}, committed: map[[2]uint64]uint64{}, highest: map[uint32]uint64{},
		chains: map[[2]uint64]uint64{}, rows: map[[2]uint64]func() (uint64, error){}, sights: map[[2]uint64]sight{},
		promised: map[[2]uint64]uint64{},
		votes:    map[[3]uint64]uint64{}, owners: map[[2]uint64]string{}, removed: map[string]uint64{},
		confs: map[[2]uint64]replica.Conf{}, lost: map[string]*store.Memory{}, births: map[uint32]birth{}, corrupted: map[string]bool{},
		archived: map[uint32]uint64{}, latest: map[uint32]replica.Conf{},
	}
}

// created checks R7: a replica id belongs to only one store.
func (k *checks) created(c *cluster, shard uint32, id uint64, on string) {
	at := [2]uint64{uint64(shard), id}
	if owner, ok := k.owners[at]; ok && owner != on {
		c.fail("R7: replica %d of shard %d is made on %s, was on %s", id, shard, on, owner)
	}
	k.owners[at] = on
}

// gone records a removal. From now on, no replica with this id or a lower one may be on the store, or represent it in the
// group.
func (k *checks) gone(c *cluster, shard uint32, id uint64, from string) {
	k.removed[seatOf(shard, from)] = max(id, k.removed[seatOf(shard, from)])
	k.countsOnNobody(c, shard, k.confs[[2]uint64{uint64(shard), k.highest[shard]}])
}

// countsOnNobody checks R7: no removed replica is in its group's latest configuration.
func (k *checks) countsOnNobody(c *cluster, shard uint32, conf replica.Conf) {
	if c.layout.IsRetired(shard) {
		return // the whole group is being removed
	}
	for _, id := range slices.Concat(conf.Voters, conf.Outgoing, conf.Learners) {
		if owner := k.owners[[2]uint64{uint64(shard), id}]; id <= k.removed[seatOf(shard, owner)] {
			c.fail("R7: replica %d of shard %d is gone from %s and in its group: %+v", id, shard, owner, conf)
		}
	}
}

// seatOf returns the map key for a shard on a store.
func seatOf(shard uint32, store string) string { return fmt.Sprintf("%d on %s", shard, store) }

// elected checks R1: a term has at most one leader.
func (k *checks) elected(n *node, e replica.Event) {
	r, ok := n.core.Inspect(e.Shard)
	if !ok {
		return
	}
	at := [2]uint64{uint64(e.Shard), e.Term}
	if other, ok := k.leaders[at]; ok && other != r.ReplicaID {
		n.c.fail("R1: shard %d has two leaders at term %d: replicas %d and %d", e.Shard, e.Term, other, r.ReplicaID)
	}
	k.leaders[at] = r.ReplicaID
}

// established checks R3: a leader has every entry that was committed in earlier terms.
func (k *checks) established(n *node, e replica.Event) {
	r, ok := n.core.Inspect(e.Shard)
	if !ok {
		return
	}
	for index := r.LogFirst; index <= k.highest[e.Shard]; index++ {
		term, known := k.committed[[2]uint64{uint64(e.Shard), index}]
		own, has := n.core.LogTerm(e.Shard, index)
		if known && term < e.Term && (!has || own != term) {
			n.c.fail("R3: leader %d of shard %d at term %d lacks entry %d of term %d", r.ReplicaID, e.Shard, e.Term, index, term)
			return
		}
	}
}

// sent checks R6 and R11. A replica never sends a message with a lower term than before, or votes twice in a term (R6). No
// message that depends on an append or a vote is sent before that is synced (R11). Within one loop iteration, messages to
// different stores are unordered.
func (k *checks) sent(n *node, frames []replica.Frame) {
	spoken := map[[2]uint64]uint64{}
	var image *store.Memory
	for _, f := range frames {
		for _, m := range f.Messages {
			p, ok := m.Promise()
			if !ok {
				continue
			}
			if image == nil && (p.Appended || p.Voted) {
				image = n.engine.Crash(0)
			}
			k.promise(n, m.Shard, p, image)
			who := [2]uint64{uint64(m.Shard), p.From}
			spoken[who] = max(spoken[who], p.Term)
		}
	}
	for who, term := range spoken {
		k.promised[who] = max(k.promised[who], term)
	}
}

func (k *checks) promise(n *node, shard uint32, p replica.Promise, image *store.Memory) {
	who := [2]uint64{uint64(shard), p.From}
	if p.Term < k.promised[who] {
		n.c.fail("R6: replica %d of shard %d speaks at term %d, was at %d", p.From, shard, p.Term, k.promised[who])
	}
	if p.Appended || p.Voted {
		if kept, err := p.Kept(image, shard); err != nil || !kept {
			n.c.fail("R11: replica %d of shard %d sends %+v, which is not synced (%v)", p.From, shard, p, err)
		}
	}
	if !p.Voted {
		return
	}
	vote := [3]uint64{who[0], who[1], p.Term}
	if other, ok := k.votes[vote]; ok && other != p.To {
		n.c.fail("R6: replica %d of shard %d votes for %d and %d at term %d", p.From, shard, other, p.To, p.Term)
	}
	k.votes[vote] = p.To
}

// worked checks R2, R4, R7, R8 and R9 after each loop iteration.
func (k *checks) worked(n *node) {
	for _, shard := range n.c.everyShard {
		if r, ok := n.core.Inspect(shard); ok {
			k.workedShard(n, r)
		}
	}
}

func (k *checks) workedShard(n *node, r replica.Inspection) {
	c := n.c
	if gone := k.removed[seatOf(r.Shard, n.store)]; r.ReplicaID <= gone {
		c.fail("R7: replica %d of shard %d is back on %s, from which %d was removed", r.ReplicaID, r.Shard, n, gone)
	}
	if r.LogFirst > r.Applied+1 || r.Applied > r.LogLast && !r.Installing {
		c.fail("R9: shard %d on %s: log from %d to %d, applied %d", r.Shard, n, r.LogFirst, r.LogLast, r.Applied)
		return
	}
	if r.Installing || r.Applying || r.Applied == 0 {
		return
	}
	k.compareWithBirth(n, r.Shard, r.Applied)
	at := [2]uint64{uint64(r.Shard), r.Applied}
	chain, known := k.chains[at]
	if known && chain != r.Chain {
		c.fail("R4: shard %d at %d: hash chain on %s differs", r.Shard, r.Applied, n)
	}
	if known && c.rng.IntN(8) != 0 {
		return
	}
	k.chains[at] = r.Chain
	c.note(at[0], at[1], r.Chain)
	k.highest[r.Shard] = max(k.highest[r.Shard], r.Applied)
	for index := max(r.LogFirst, r.Applied-min(r.Applied, 64)); index <= r.Applied; index++ {
		entry := [2]uint64{at[0], index}
		own, _ := n.core.LogTerm(r.Shard, index)
		if term, ok := k.committed[entry]; ok && term != own {
			c.fail("R2: shard %d on %s applied entry %d of term %d, elsewhere it has %d", r.Shard, n, index, own, term)
		}
		k.committed[entry] = own
	}
	k.configured(n, at, r)
	if !known || c.rng.IntN(8) == 0 {
		k.compare(n, r.Shard, r.Applied)
	}
}

// configured checks R8: there is one configuration at each index, and the majorities of consecutive configurations overlap.
func (k *checks) configured(n *node, at [2]uint64, r replica.Inspection) {
	conf, ok := k.confs[at]
	if !ok && r.Applied == k.highest[r.Shard] {
		k.countsOnNobody(n.c, r.Shard, r.Conf)
		if n.c.cfg.Regions && !sameConf(k.latest[r.Shard], r.Conf) {
			k.latest[r.Shard] = r.Conf
			n.c.reconfigured(r.Shard, r.Conf)
		}
	}
	if ok && !sameConf(conf, r.Conf) {
		n.c.fail("R8: shard %d at %d: %s has configuration %+v, elsewhere it is %+v", r.Shard, r.Applied, n, r.Conf, conf)
	}
	k.confs[at] = r.Conf
	if before, ok := k.confs[[2]uint64{at[0], at[1] - 1}]; ok && !sameConf(before, r.Conf) && !intersect(before, r.Conf) {
		n.c.fail("R8: shard %d at %d: majorities of %+v and %+v need not meet", r.Shard, r.Applied, before, r.Conf)
	}
}

// compare checks R4, R9 and R10: replicas have equal rows at equal indexes.
func (k *checks) compare(n *node, shard uint32, index uint64) {
	at := [2]uint64{uint64(shard), index}
	if n.failed {
		return // the disk has failed, but the node has not noticed yet
	}
	first, known := k.rows[at]
	if !known {
		snapshot := n.engine.Crash(n.engine.Unsynced())
		k.rows[at] = sync.OnceValues(func() (uint64, error) { return sumRows(snapshot, shard) })
		return
	}
	want, errWant := first()
	if got, err := sumRows(n.engine, shard); got != want || errors.Join(err, errWant) != nil {
		n.c.fail("R4: shard %d at %d: rows on %s differ from those elsewhere (%v)", shard, index, n, errors.Join(err, errWant))
	}
}

// installed checks R10: after a snapshot is installed, the rows equal the sender's at that index, and none of the old log
// remains.
func (k *checks) installed(n *node, shard uint32) {
	r, ok := n.core.Inspect(shard)
	if !ok {
		return
	}
	if chain, ok := k.chains[[2]uint64{uint64(shard), r.Applied}]; ok && chain != r.Chain {
		n.c.fail("R10: shard %d at %d: hash chain of the snapshot on %s differs", shard, r.Applied, n)
	}
	k.compare(n, shard, r.Applied)
	rows := 0
	n.rows(shard).Scan([]byte{keys.KindLog}, []byte{keys.KindLog + 1}, func([]byte, []byte) bool {
		rows++
		return true
	})
	if rows > 0 {
		n.c.fail("R10: shard %d on %s: %d log rows outlived a snapshot", shard, n, rows)
	}
}

// loaded checks R6 and R9 after a crash: the term, vote and rows on disk agree with what the replica reported before.
func (k *checks) loaded(n *node, s *replica.ReplicaState) {
	if promised := k.promised[[2]uint64{uint64(s.Shard), s.ID}]; s.Term() < promised {
		n.c.fail("R6: replica %d of shard %d comes back at term %d, spoke at %d", s.ID, s.Shard, s.Term(), promised)
	}
	if vote, ok := k.votes[[3]uint64{uint64(s.Shard), s.ID, s.Term()}]; ok && vote != s.Vote() {
		n.c.fail("R6: replica %d of shard %d comes back with a vote for %d at term %d, gave it to %d",
			s.ID, s.Shard, s.Vote(), s.Term(), vote)
	}
	at := [2]uint64{uint64(s.Shard), s.Applied()}
	if chain, ok := k.chains[at]; ok && chain != s.Chain() {
		n.c.fail("R9: shard %d on %s at %d after a crash: another hash chain", s.Shard, n, s.Applied())
	}
	if _, ok := k.rows[at]; ok {
		k.compare(n, s.Shard, s.Applied())
	}
}

// formerConf is a replaced configuration, and the commit index that was reached under it.
type formerConf struct {
	conf      replica.Conf
	committed uint64
}

// acknowledged checks R5: when a command is acknowledged, its entry is synced on a majority of the configuration that committed it.
// That is the one from before or after the current loop iteration, unless the entry was still waiting to be applied at a change.
func (k *checks) acknowledged(n *node, shard uint32, cmd *storagev1.Command, result result.Result, err error) {
	if err != nil || isSealed(result) { // a sealed shard refuses commands without an entry
		return
	}
	n.c.count(Acknowledged)
	index, placed := n.placed[cmd]
	r, ok := n.core.Inspect(shard)
	if !ok {
		return
	}
	if !placed {
		n.c.fail("shard %d: %s acknowledges what no entry held", shard, n)
		return
	}
	term, known := n.core.LogTerm(shard, index)
	if !known {
		return // truncated in the same loop iteration, so every replica has it
	}
	durable := func(id uint64) bool {
		owner := k.owners[[2]uint64{uint64(shard), id}]
		if n.c.layout.IsRetired(shard) && id <= k.removed[seatOf(shard, owner)] {
			return true // it may have had the entry until the split ended
		}
		engine := k.lost[owner]
		if other := n.c.byStore(owner); other != nil {
			engine = other.engine
		}
		if engine == nil {
			return false
		}
		holds, err := replica.Holds(engine.Crash(0), shard, index, term)
		return err == nil && holds
	}
	before := n.before[shard]
	if former := n.former[shard]; index <= former.committed {
		before = former.conf
	}
	if !quorum(r.Conf, durable) && (len(before.Voters) == 0 || !quorum(before, durable)) {
		n.c.fail("R5: entry %d of shard %d was acknowledged while not durable on a majority of %+v", index, shard, r.Conf)
	}
}

func sumRows(engine *store.Memory, shard uint32) (uint64, error) {
	rows := store.NewReader(engine, shard)
	return hashRows(rows), rows.Err()
}

func hashRows(rows rows.Reader) uint64 {
	var h xxhash.Digest
	h.Reset()
	rows.Scan([]byte{keys.KindTruncated + 1}, nil, func(key, value []byte) bool {
		_, _ = h.Write(key)   // never fails
		_, _ = h.Write(value) // never fails
		return true
	})
	return h.Sum64()
}

func sameConf(a, b replica.Conf) bool {
	return sameIDs(a.Voters, b.Voters) && sameIDs(a.Learners, b.Learners) && sameIDs(a.Outgoing, b.Outgoing)
}

func sameIDs(a, b []uint64) bool {
	if slices.Equal(a, b) {
		return true
	}
	a, b = slices.Clone(a), slices.Clone(b)
	slices.Sort(a)
	slices.Sort(b)
	return slices.Equal(a, b)
}

// intersect reports whether every majority of a overlaps every majority of b. It tries all subsets of the replicas.
func intersect(a, b replica.Conf) bool {
	var ids []uint64
	for _, set := range [][]uint64{a.Voters, a.Outgoing, b.Voters, b.Outgoing} {
		ids = append(ids, set...)
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	for set := range 1 << len(ids) {
		in := func(id uint64) bool { return set>>slices.Index(ids, id)&1 == 1 }
		out := func(id uint64) bool { return !in(id) }
		if quorum(a, in) && quorum(b, out) {
			return false
		}
	}
	return true
}

func quorum(c replica.Conf, in func(uint64) bool) bool {
	for _, voters := range [][]uint64{c.Voters, c.Outgoing} {
		n := 0
		for _, id := range voters {
			if in(id) {
				n++
			}
		}
		if n <= len(voters)/2 && len(voters) > 0 {
			return false
		}
	}
	return true
}
