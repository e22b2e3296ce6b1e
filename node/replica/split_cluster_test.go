package replica

import (
	"fmt"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/partition"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

const parentShard, heirShard, otherShard = 1, 11, 12

var (
	testSplit   = &storagev1.Split{Parent: parentShard, Heir: heirShard, Other: otherShard, Pivot: keys.Slots / 2, MapVersion: 2}
	beginSplit  = &storagev1.Command{BeginSplit: &storagev1.BeginSplit{Split: testSplit}}
	cancelSplit = &storagev1.Command{CancelSplit: &storagev1.CancelSplit{Split: testSplit}}
	sealSplit   = &storagev1.Command{SealSplit: &storagev1.SealSplit{Split: testSplit}}
	verifySplit = &storagev1.Command{Verify: &storagev1.Verify{Id: "split"}}
	// fireOneTimer moves a job's rows, which includes a deletion.
	fireOneTimer = &storagev1.Command{Advance: &storagev1.Advance{Limit: 1}}
)

func createDueJob(id string) *storagev1.Command {
	return &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
		Tenant: "t", JobId: id, Hash: make([]byte, 16), Schedule: &storagev1.Schedule{AtMs: 1}, CatchUp: storagev1.CatchUp_CATCH_UP_ALL,
		Template: &storagev1.Template{
			Queue: "q", LeaseMs: 1000, RetentionMs: 1000,
			Retry: &storagev1.RetryPolicy{MaxAttempts: 3, FirstDelayMs: 1, FactorThousandths: 2000, MaxDelayMs: 10},
		},
	}}}}
}

func childOfJob(id string) uint32 {
	if uint32(keys.Slot("t", id)) < testSplit.Pivot {
		return heirShard
	}
	return otherShard
}

// splitCluster runs the real state machine on a cluster, which checks the replication invariants of the children too. Its first
// member leads the parent at the start.
type splitCluster struct {
	*cluster
	t *testing.T
	// jobs are the acknowledged jobs.
	jobs []string
	// events and copyChecks hold each member's events of the parent, and its last check.
	events     map[*member][]EventKind
	copyChecks map[*member]CopyCheck
}

func newSplitCluster(t *testing.T, seed uint64, faults Faults) *splitCluster {
	t.Helper()
	seedElections(t, seed)
	base, err := newCluster(seed, faults)
	c := &splitCluster{cluster: base, t: t, events: map[*member][]EventKind{}, copyChecks: map[*member]CopyCheck{}}
	c.must(err)
	c.logBytes, c.onTurn = 2048, c.observeTurn
	c.configure = func(cfg *Config) { cfg.OpenMachine, cfg.CopyRows, cfg.CatchUpLogBytes = openFSM, 8, 0 }
	for _, m := range c.members {
		c.must(c.start(m))
	}
	c.must(c.place())
	c.await("a leader", c.led)
	c.do(raiseToMaxLevel())
	c.createJobs(8)
	return c
}

func (c *splitCluster) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// observeTurn checks copies as a node does, and compares new children with the function of their parent's rows.
func (c *splitCluster) observeTurn(m *member, turn Turn) {
	for _, v := range turn.Verifies {
		check, err := CheckCopy(c.t.Context(), m.engine, v.Shard)
		c.must(err)
		c.copyChecks[m] = check
		m.core.CopyChecked(check)
	}
	for _, e := range turn.Events {
		if e.Shard == parentShard {
			c.events[m] = append(c.events[m], e.Kind)
		}
	}
	parent, heir := m.core.replicas.byID[parentShard], m.core.replicas.byID[heirShard]
	if parent != nil && heir != nil && heir.applied.index > 0 && !slices.Contains(m.core.replicas.worked, heir) && heir.applied.chain == 0 {
		if other := m.core.replicas.byID[otherShard]; other != nil && other.applied.chain == 0 && !childrenMatchParent(m.engine) {
			c.fail("the children on %s differ from their parent", m.name)
		}
	}
}

func childrenMatchParent(engine store.Engine) bool {
	digest := func(r rows.Reader) uint64 {
		sum, _ := check.Digest(r)
		return sum
	}
	heir, other := partition.SplitViews(store.NewReader(engine, parentShard))
	return digest(heir) == digest(store.NewReader(engine, heirShard)) && digest(other) == digest(store.NewReader(engine, otherShard))
}

// quiesce runs the cluster until nothing is left to do, without copying rows or advancing time.
func (c *splitCluster) quiesce() {
	isBusy := func(m *member) bool { return m.core.HasWork() || len(m.waits)+len(m.installs) > 0 }
	for c.err == nil && slices.ContainsFunc(c.members, isBusy) {
		c.round()
	}
}

// await copies rows and advances time until isDone.
func (c *splitCluster) await(what string, isDone func() bool) {
	c.t.Helper()
	for range 300 {
		c.quiesce()
		if c.must(c.err); isDone() {
			return
		}
		for _, m := range c.members {
			m.core.CopyPiece()
		}
		c.tick()
	}
	c.t.Fatalf("timed out waiting for %s: %s", what, c.describe())
}

func splitOn(m *member) SplitStatus {
	at, _ := m.core.Inspect(parentShard)
	return at.Split
}

// allHave reports whether the copies of all reachable replicas of the parent are in one of the states.
func (c *splitCluster) allHave(states ...CopyState) bool {
	return !slices.ContainsFunc(c.members, func(m *member) bool {
		return !c.isolated(m) && m.core.replicas.byID[parentShard] != nil && !slices.Contains(states, splitOn(m).Copy)
	})
}

func (c *splitCluster) awaitCopies(states ...CopyState) {
	c.t.Helper()
	c.await(fmt.Sprint("copies in states ", states), func() bool { return c.allHave(states...) })
}

// outcome is the response to a command, once it has arrived.
type outcome struct {
	result.Result
	err     error
	arrived bool
}

func submit(m *member, cmd *storagev1.Command) *outcome {
	o := &outcome{}
	m.core.Propose(shard.Command{Shard: parentShard, Command: cmd, Done: func(r result.Result, err error) { *o = outcome{r, err, true} }})
	return o
}

// do applies a command to the parent.
func (c *splitCluster) do(cmd *storagev1.Command) {
	c.t.Helper()
	o := submit(c.leader(parentShard), cmd)
	if c.await("a result", func() bool { return o.arrived }); o.err != nil || o.Refusal != nil {
		c.t.Fatalf("%v: %v, %+v", cmd, o.err, o.Refusal)
	}
}

// submitJob proposes a new job to its child if that has a leader, and to the parent otherwise.
func (c *splitCluster) submitJob() {
	c.next++
	id := fmt.Sprint("job-", c.next)
	for _, shardID := range []uint32{childOfJob(id), parentShard} {
		if m := c.leader(shardID); m != nil {
			m.core.Propose(shard.Command{Shard: shardID, Command: createDueJob(id), Done: func(r result.Result, err error) {
				if err == nil && r.Refusal == nil && r.Items[0].Refusal == nil {
					c.jobs = append(c.jobs, id)
				}
			}})
			return
		}
	}
}

func (c *splitCluster) createJobs(n int) {
	c.t.Helper()
	for range n {
		before := len(c.jobs)
		c.submitJob()
		c.await("a new job", func() bool { return len(c.jobs) > before })
	}
}

// prepare takes the split up to the seal.
func (c *splitCluster) prepare() {
	c.t.Helper()
	c.do(beginSplit)
	c.awaitCopies(CopyComplete, CopyVerified)
	c.do(verifySplit)
	c.awaitCopies(CopyVerified)
}

// leaveBehind isolates m, and writes until it can catch up only by a snapshot.
func (c *splitCluster) leaveBehind(m *member) {
	c.t.Helper()
	c.isolate(m)
	for c.leader(parentShard).core.replicas.byID[parentShard].log.truncated.index <= m.core.replicas.byID[parentShard].log.last {
		c.createJobs(1)
	}
}

// coordinate proposes some load and the next command of the split, unless the leader of the parent is busy.
func (c *splitCluster) coordinate() {
	m := c.leader(parentShard)
	if m == nil || m.core.replicas.byID[parentShard].inflight != nil || m.core.replicas.byID[parentShard].queue.len() > 0 {
		return
	}
	c.submitJob()
	submit(m, fireOneTimer)
	switch s := splitOn(m); {
	case s.Heir == 0:
		submit(m, beginSplit)
	case c.allHave(CopyVerified):
		submit(m, sealSplit)
	case c.allHave(CopyComplete, CopyVerified):
		submit(m, verifySplit)
	}
}

func (c *splitCluster) childrenServe() bool {
	return c.leader(heirShard) != nil && c.leader(otherShard) != nil
}

func (c *splitCluster) retire(m *member) {
	m.core.Remove(parentShard, c.must)
	c.quiesce()
}

// addLearner creates an empty replica as placement does.
func (c *splitCluster) addLearner(m *member, shard uint32, id uint64) {
	c.t.Helper()
	c.must(CreateLearner(m.engine, shard, id, 1))
	state, _, err := Load(m.engine, shard)
	c.must(err)
	c.must(m.core.Add(state))
}

// checkChildren heals the network, and checks that each member has consistent children with every acknowledged job in its place.
func (c *splitCluster) checkChildren() {
	c.t.Helper()
	clear(c.cut)
	c.await("the children to agree", func() bool {
		for _, shard := range childrenOf(testSplit) {
			leader := c.leader(shard)
			if leader == nil || slices.ContainsFunc(c.members, func(m *member) bool {
				r := m.core.replicas.byID[shard]
				return r == nil || r.applied.index != leader.core.replicas.byID[shard].log.last
			}) {
				return false
			}
		}
		return true
	})
	for _, m := range c.members {
		for _, shard := range childrenOf(testSplit) {
			c.checks.compare(c.cluster, m.engine, m.name, shard, m.core.replicas.byID[shard].applied)
			rows := store.NewReader(m.engine, shard)
			check.Shard(rows, func(v check.Violation) { c.fail("shard %d on %s: %s", shard, m.name, v) })
			for _, id := range c.jobs {
				if _, has := rows.Get(keys.Job("t", id)); has != (childOfJob(id) == shard) {
					c.fail("shard %d on %s has %s: %v", shard, m.name, id, has)
				}
			}
		}
	}
	c.must(c.err)
}

func (c *splitCluster) checkNoCopy(m *member) {
	c.t.Helper()
	record, err := loadCopy(m.engine, parentShard)
	if c.must(err); record != nil || dump(m.engine, heirShard)+dump(m.engine, otherShard) != "" {
		c.t.Fatalf("%s still has a copy", m.name)
	}
}
