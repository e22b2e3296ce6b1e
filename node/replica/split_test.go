package replica

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

func TestSplitChildrenServeWithoutWaitingForATimer(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	c.prepare()
	c.do(fireOneTimer)
	leader := c.members[0]
	submit(leader, sealSplit)
	for !splitOn(leader).Sealed {
		c.round()
	}
	c.turn(leader) // the followers get the candidacies before they have applied the seal
	for len(c.wire) > 0 {
		c.deliver()
	}
	c.quiesce()
	seal := leader.core.replicas.byID[parentShard].meta().Seal
	for _, shard := range childrenOf(testSplit) {
		if at, _ := leader.core.Inspect(shard); !at.Established || at.Term != seal.Term+1 || at.LogFirst != seal.Index+1 {
			t.Errorf("after the seal %v, the child is %+v", seal, at)
		}
	}
	c.createJobs(4)
	c.checkChildren()
}

func TestSplitParentServesNothingAfterTheSeal(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	c.prepare()
	leader, follower := c.members[0], c.members[1]
	submit(leader, sealSplit)
	queued := submit(leader, createDueJob("late"))
	for !splitOn(leader).Sealed {
		clear(c.events)
		c.round()
	}
	var reads []error
	read := func(m *member) { m.core.ReadIndex(parentShard, func(err error) { reads = append(reads, err) }) }
	read(leader)
	read(follower) // it has not applied the seal yet
	c.quiesce()
	leader.core.TransferLeader(parentShard, 2)
	c.await("a new leader", func() bool { return c.leader(parentShard) == follower })
	c.must(c.crash(leader))
	read(leader)
	c.quiesce()
	atFollower := submit(leader, createDueJob("later"))
	c.do(sealSplit)

	for _, o := range []*outcome{queued, atFollower} {
		if o.Refusal == nil || o.Refusal.Code != result.Sealed || o.Refusal.Version != 2 {
			t.Errorf("a command got %+v, %v", o.Refusal, o.err)
		}
	}
	isRefusal := func(err error) bool {
		var sealed *SealedError
		return errors.As(err, &sealed) && *sealed == SealedError{Shard: parentShard, Version: 2}
	}
	if len(reads) != 3 || !isRefusal(reads[0]) || !isRefusal(reads[1]) || !isRefusal(reads[2]) {
		t.Errorf("the reads got %v", reads)
	}
	if got := c.events[leader]; !slices.Equal(got, []EventKind{Applied, SteppedDown, Sealed, Sealed}) {
		t.Errorf("the restarted leader reported %v", got)
	}
	if at, _ := follower.core.Inspect(parentShard); at.Established || !slices.Equal(c.events[follower], []EventKind{Sealed}) {
		t.Errorf("the next leader reported %v, and is established: %v", c.events[follower], at.Established)
	}
}

func TestSplitCopyResumesAfterARestart(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	m := c.members[1]
	c.do(beginSplit)
	m.core.CopyPiece()
	c.createJobs(1) // this syncs the piece
	m.core.CopyPiece()
	m.engine = m.engine.Crash(0)
	c.must(c.start(m))
	if s := splitOn(m); s.Copy != CopyRunning || s.Rows != 8 {
		t.Fatalf("after one synced piece of 8 rows: %+v", s)
	}
	c.prepare()
	c.createJobs(1)
	if c.must(c.crash(m)); splitOn(m).Copy != CopyVerified {
		t.Fatalf("the verification was forgotten: %+v", splitOn(m))
	}
}

func TestSplitCancelDeletesTheCopyAndAllowsAnotherSplit(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	c.prepare()
	c.do(cancelSplit)
	for _, m := range c.members {
		c.checkNoCopy(m)
	}
	late := submit(c.members[0], sealSplit)
	if c.createJobs(1); late.Refusal == nil {
		t.Fatalf("a late seal got %+v", late)
	}
	next := &storagev1.Split{Parent: parentShard, Heir: 13, Other: 14, Pivot: 100, MapVersion: 2}
	c.do(&storagev1.Command{BeginSplit: &storagev1.BeginSplit{Split: next}})
	c.awaitCopies(CopyComplete)
	for m, outdated := range c.copyChecks {
		m.core.CopyChecked(outdated)
	}
	if !c.allHave(CopyComplete) {
		t.Fatal("the check of the cancelled copy counted for the new one")
	}
	c.do(verifySplit)
	c.awaitCopies(CopyVerified)
}

// corruptCopy completes the copies, and then damages a row of m's.
func (c *splitCluster) corruptCopy(m *member) {
	c.do(beginSplit)
	c.awaitCopies(CopyComplete)
	b := m.engine.NewBatch()
	b.Set(store.AppendKey(nil, childOfJob(c.jobs[0]), keys.Job("t", c.jobs[0])), []byte("damaged"))
	_, err := m.engine.Commit(b, false)
	c.must(err)
}

func TestSplitCheckFindsACorruptRow(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	m := c.members[2]
	c.corruptCopy(m)
	c.do(verifySplit)
	if splitOn(m).Copy != CopyMismatch || c.copyChecks[m].Problem == "" {
		t.Fatalf("the damaged copy is %+v after %+v", splitOn(m), c.copyChecks[m])
	}
	if a, b := c.copyChecks[c.members[0]], c.copyChecks[c.members[1]]; !a.Complete || a.Problem != "" || a != b {
		t.Fatalf("the intact copies got %+v and %+v", a, b)
	}
	c.do(cancelSplit)
	c.checkNoCopy(m)
	c.createJobs(1)
}

func TestSplitCheckGivesNoVerdictUnlessItReadEverything(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	m := c.members[0]
	c.do(beginSplit)
	if c.do(verifySplit); c.copyChecks[m].Complete || !c.allHave(CopyRunning) {
		t.Errorf("an incomplete copy got %+v", c.copyChecks[m])
	}
	c.awaitCopies(CopyComplete)
	ctx, cancel := context.WithCancel(t.Context())
	cancel()
	if check, err := CheckCopy(ctx, m.engine, parentShard); check.Complete || !errors.Is(err, context.Canceled) {
		t.Errorf("a cancelled check got %+v, %v", check, err)
	}
}

func TestSplitDerivesTheChildrenUnlessTheCopyWasVerified(t *testing.T) {
	for _, isChecked := range []bool{false, true} {
		t.Run(fmt.Sprint("checked=", isChecked), func(t *testing.T) {
			c := newSplitCluster(t, 1, Faults{})
			if c.corruptCopy(c.members[0]); isChecked {
				c.do(verifySplit)
			}
			c.do(sealSplit)
			c.members[0].core.CopyPiece()
			c.must(c.crash(c.members[0]))
			c.checkChildren()
		})
	}
}

func TestSplitCopyRestartsAfterASnapshot(t *testing.T) {
	for faults, want := range map[Faults]CopyState{{}: CopyVerified, {SplitKeepsStaleCopy: true}: CopyMismatch} {
		c := newSplitCluster(t, 1, faults)
		m := c.members[2]
		c.prepare()
		c.leaveBehind(m)
		clear(c.cut)
		c.await("a snapshot", func() bool { return c.happened[snapshotInstalled] > 0 })
		c.awaitCopies(CopyComplete, CopyVerified)
		if c.do(verifySplit); splitOn(m).Copy != want {
			t.Errorf("with %+v, the copy is %+v", faults, splitOn(m))
		}
	}
}

func TestSplitFollowerDerivesTheChildrenFromASealedSnapshot(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	m := c.members[2]
	c.prepare()
	c.leaveBehind(m)
	c.do(sealSplit)
	c.members[0].core.TransferLeader(parentShard, 2) // the snapshot is from a later term than the seal
	c.createJobs(1)
	c.checkChildren()
	if c.happened[snapshotInstalled] == 0 || splitOn(m).Copy != ChildrenStarted || !slices.Contains(c.events[m], Sealed) {
		t.Errorf("%d snapshots, %+v, events %v", c.happened[snapshotInstalled], splitOn(m), c.events[m])
	}
}

func TestSplitThatSkipsDeletionsIsCaught(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{SplitSkipsDeletes: true})
	c.prepare()
	c.do(fireOneTimer)
	submit(c.members[0], sealSplit)
	if c.quiesce(); c.err == nil {
		t.Fatal("the children were accepted")
	}
}

func TestSplitSkipsAMembershipChangeThatFollowsItsBeginning(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	leader := c.members[0]
	parent := leader.core.replicas.byID[parentShard]
	submit(leader, beginSplit)
	c.turn(leader)
	leader.core.Want(parentShard, Wanted{Gen: 2, Replicas: append(slices.Clone(parent.members.wanted.Replicas), Placed{4, "new"})})
	begin := parent.log.last
	if c.quiesce(); parent.applied.index != begin+1 {
		t.Fatalf("the change did not follow entry %d: applied %d", begin, parent.applied.index)
	}
	if c.prepare(); parent.inGroup(4) || parent.gen != 1 {
		t.Fatalf("the membership changed to %+v", parent.view)
	}
	c.do(cancelSplit)
	c.await("the change", func() bool { return parent.inGroup(4) })
}

func TestSplitIsNotSealedBeforeTheMembershipIsFinal(t *testing.T) {
	c := newSplitCluster(t, 1, Faults{})
	leader := c.members[0]
	parent := leader.core.replicas.byID[parentShard]
	parent.change(addLearner(4), addLearner(5))
	submit(leader, beginSplit)
	early := submit(leader, sealSplit)
	for splitOn(leader).Heir == 0 {
		c.round()
	}
	joint := submit(leader, sealSplit)
	if c.quiesce(); !errors.Is(early.err, ErrSealNotReady) || !errors.Is(joint.err, ErrSealNotReady) {
		t.Fatalf("before the beginning: %v; in a joint configuration: %v", early.err, joint.err)
	}
	c.do(sealSplit)
	c.checkChildren()
	if got := leader.core.replicas.byID[heirShard].view; !sameConf(got, Conf{Voters: []uint64{1, 2, 3}, Learners: []uint64{4, 5}}) {
		t.Errorf("the heir has %+v", got)
	}
}

func TestSplitOnAHost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var rig *hostRig
		calls := &recording{}
		rig = startHost(t, 1, func(cfg *HostConfig) {
			cfg.OpenMachine, cfg.CopyRows = openFSM, 1
			cfg.OnSealed = func(parent uint32, s SplitStatus) {
				calls.note("sealed %d, started %v", parent, s.Copy == ChildrenStarted)
			}
			cfg.OnVerify = func(v Verify, rows store.Snapshot) {
				check, err := CheckCopy(t.Context(), rows, v.Shard)
				calls.note("checked: %v", errors.Join(err, rows.Close()))
				rig.host.CopyChecked(check)
			}
		})
		for _, cmd := range []*storagev1.Command{raiseToMaxLevel(), createDueJob("a"), beginSplit, verifySplit, sealSplit} {
			if r, err := rig.host.Do(t.Context(), parentShard, cmd); err != nil || r.Refusal != nil {
				t.Errorf("%v: %v, %+v", cmd, err, r.Refusal)
			}
			synctest.Wait()
		}
		wantLines(t, calls.take(), "checked: <nil>", "sealed 1, started true")
		for _, stale := range []bool{false, true} {
			if err := rig.host.Read(t.Context(), parentShard, stale); !errors.As(err, new(*SealedError)) {
				t.Errorf("a read of the parent with stale=%v got %v", stale, err)
			}
		}
		err := errors.Join(rig.host.Remove(t.Context(), parentShard), rig.host.Read(t.Context(), childOfJob("a"), false), rig.stopped())
		if _, has := store.NewReader(rig.engine, childOfJob("a")).Get(keys.Job("t", "a")); err != nil || !has {
			t.Errorf("the child has the job: %v; %v", has, err)
		}
	})
}
