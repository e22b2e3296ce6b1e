package replica

import (
	"errors"
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/store"
)

// splitUnderLoad runs a split until the children have started everywhere, and returns the number of steps. In each step it calls
// disturb while the members' writes are not synced yet.
func (c *splitCluster) splitUnderLoad(disturb func(step int)) (steps int) {
	c.t.Helper()
	for ; !c.allHave(ChildrenStarted) || !c.childrenServe(); steps++ {
		if c.must(c.err); steps == 5000 {
			c.t.Fatalf("the split did not finish: %s", c.describe())
		}
		c.coordinate()
		for _, m := range c.members {
			m.core.CopyPiece()
			c.turn(m)
		}
		disturb(steps)
		for _, m := range c.members {
			c.sync(m)
			c.install(m)
		}
		for range len(c.wire) {
			c.deliver()
		}
		if c.deliverSnapshot(); steps%4 == 3 {
			c.tick()
		}
	}
	return steps
}

func TestSplitSurvivesACrashAtEveryStep(t *testing.T) {
	testtier.Slow(t)
	steps := newSplitCluster(t, 1, Faults{}).splitUnderLoad(func(int) {})
	for name, victims := range map[string][]int{"leader": {0}, "follower": {1}, "all": {0, 1, 2}} {
		for at := range steps {
			t.Run(fmt.Sprint(name, "/", at), func(t *testing.T) {
				c := newSplitCluster(t, 1, Faults{})
				c.splitUnderLoad(func(step int) {
					if step != at {
						return
					}
					for _, i := range victims {
						c.must(c.crash(c.members[i]))
					}
				})
				c.checkChildren()
			})
		}
	}
}

func TestSplitSurvivesRandomFaults(t *testing.T) {
	for seed := range testtier.Size[uint64](10, 300) {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			c := newSplitCluster(t, seed, Faults{})
			c.lossy = true
			c.splitUnderLoad(func(int) {
				switch m, n := c.members[c.rng.IntN(len(c.members))], c.rng.IntN(100); {
				case n < 3:
					c.must(c.crash(m))
				case n < 5:
					clear(c.cut)
					c.isolate(m)
				case n < 7:
					clear(c.cut)
				case n < 9:
					m.core.TransferLeader(parentShard, 1+c.rng.Uint64N(3))
				}
			})
			c.lossy = false
			c.checkChildren()
		})
	}
}

func TestSplitStoreThatReturnsAfterTheRetirementGetsSnapshots(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	late := c.members[2]
	c.prepare()
	c.isolate(late)
	c.createJobs(2)
	c.do(sealSplit)
	c.retire(c.members[0])
	c.retire(c.members[1])
	c.createJobs(2)
	if err := CreateLearner(late.engine, heirShard, 3, 1); !errors.Is(err, ErrSplitPending) {
		t.Fatalf("creating a child over its copy: %v", err)
	}
	c.retire(late)
	c.must(c.crash(late))
	c.checkNoCopy(late)
	c.addLearner(late, heirShard, 3)
	c.addLearner(late, otherShard, 3)
	c.checkChildren()
	for _, m := range c.members {
		if err := CreateLearner(m.engine, parentShard, 1, 1); !errors.Is(err, ErrReplicaGone) || dump(m.engine, parentShard) != "" {
			t.Errorf("the parent is not gone from %s: %v", m.name, err)
		}
	}
}

func TestSplitNeverRecreatesAChild(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	m := c.members[1]
	c.isolate(c.members[2]) // the children need m's vote
	c.prepare()
	c.do(sealSplit)
	voted := m.core.replicas.byID[heirShard].hard
	c.must(c.crash(m))
	c.quiesce()
	if now := m.core.replicas.byID[heirShard].hard; now.vote != 1 || now.term != voted.term || m.core.Copying() {
		t.Fatalf("a restart changed the vote from %+v to %+v; %+v", voted, now, splitOn(m))
	}
	m.core.Remove(heirShard, c.must)
	m.core.Remove(otherShard, c.must)
	c.quiesce()
	c.must(c.crash(m))
	c.awaitCopies(ChildrenStarted)
	c.must(DeriveChildren(m.engine, parentShard))
	c.checkNoCopy(m)
}

func TestSplitLeavesAChildThatWasCreatedEmpty(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	late := c.members[2]
	c.isolate(late)
	c.prepare()
	c.do(sealSplit)
	c.addLearner(late, heirShard, 3)
	clear(c.cut)
	c.await("the seal", func() bool { return splitOn(late).Sealed })
	if s := splitOn(late); s.Copy != ChildrenStarted || dump(late.engine, otherShard) != "" {
		t.Fatalf("the parent copies over its child: %+v", s)
	}
	c.addLearner(late, otherShard, 3)
	c.checkChildren()
}

const rescuedFencing = 1 << 50

// rescue makes m the only member of the cluster, without starting it.
func (c *splitCluster) rescue(m *member) {
	c.t.Helper()
	c.members, c.wire, c.checks = []*member{m}, nil, newChecks()
	m.engine = m.engine.Crash(m.engine.Unsynced())
	c.must(MakeSole(m.engine, solesOf(c.t, m.engine, m.name, 2)))
	c.must(ApplyAndAmend(m.engine, parentShard, func(s rows.State) { fsm.BeginHistory(s, rescuedFencing) }))
}

func TestSplitIsCancelledByARescueBeforeTheSeal(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	m := c.members[1]
	c.prepare()
	c.rescue(m)
	c.must(DeriveChildren(m.engine, parentShard))
	c.must(c.start(m))
	c.await("a leader", c.led)
	c.createJobs(1)
	c.checkNoCopy(m)
}

func TestSplitIsFinishedByARescueWithTheSealInTheLog(t *testing.T) {
	for _, isOffline := range []bool{false, true} {
		t.Run(fmt.Sprint("offline=", isOffline), func(t *testing.T) {
			c := newSplitCluster(t, 1, Faults{})
			m := c.members[0]
			c.prepare()
			c.createJobs(2)
			submit(m, sealSplit)
			c.turn(m)
			if c.rescue(m); isOffline {
				c.must(DeriveChildren(m.engine, parentShard))
				if !childrenMatchParent(m.engine.Crash(0)) {
					t.Fatal("the derived children are not on disk")
				}
			}
			c.must(c.start(m))
			c.checkChildren()
			for _, shard := range childrenOf(testSplit) {
				if r := m.core.replicas.byID[shard]; r.hard.term < rescueTerms || r.gen != 2 || r.meta().Fencing < rescuedFencing {
					t.Errorf("shard %d has term %d, generation %d and fencing %d", shard, r.hard.term, r.gen, r.meta().Fencing)
				}
			}
		})
	}
}

func TestSplitCopyIsDiscardedWhenAChildIsRecreatedEmpty(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	c.prepare()
	c.must(BeginAnew(c.members[0].engine, otherShard, 9, func(store.Batch) {}))
	c.checkNoCopy(c.members[0])
}

func TestSplitRecordThatIsDamagedFailsTheLoad(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	c.prepare()
	engine := c.members[0].engine
	row, _, err := engine.Get(copyKey(parentShard))
	c.must(err)
	withState := func(s CopyState) []byte { return append([]byte{codecVersion, byte(s)}, row[2:]...) }
	for _, damaged := range [][]byte{{}, row[:len(row)-1], withState(CopyNone), withState(ChildrenStarted)} {
		b := engine.NewBatch()
		b.Set(copyKey(parentShard), damaged)
		_, err := engine.Commit(b, false)
		c.must(err)
		if _, err := LoadAll(engine); err == nil {
			t.Errorf("record %x was loaded", damaged)
		}
	}
}
