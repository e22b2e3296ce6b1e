package replica

import (
	"bytes"
	"errors"
	"testing"

	"go.etcd.io/raft/v3/raftpb"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/store"
)

// backlogRig plays the leader of a follower whose Applies run only when the test says so.
type backlogRig struct {
	*follower
	r *replica
	// last and acked are the highest indexes sent and acknowledged.
	last, acked uint64
	applies     []*Apply
	installs    int
}

func newBacklogRig(t *testing.T, deferWrites, handOffWrites int) *backlogRig {
	f := newFollower(t)
	f.core.cfg.DeferWrites, f.core.cfg.HandOffWrites = deferWrites, handOffWrites
	f.core.replicas.byID[1].machine = writer{}
	return &backlogRig{follower: f, r: f.core.replicas.byID[1], last: groupStart.index}
}

// send delivers a message that declares its entries and all earlier ones committed.
func (b *backlogRig) send(kind raftpb.MessageType, entries ...*raftpb.Entry) {
	before := b.last
	b.last += uint64(len(entries))
	b.core.Step(storeName(1), PeerMessage{Shard: 1, Message: &raftpb.Message{
		Type: kind.Enum(), From: new(uint64(1)), To: &b.r.id, Term: &groupStart.term, Index: &before, LogTerm: &groupStart.term,
		Commit: new(b.last), Entries: entries,
	}})
	b.settle()
}

func (b *backlogRig) append(kind raftpb.EntryType, content proto.Message) {
	data, err := proto.Marshal(content)
	if err != nil {
		b.t.Fatal(err)
	}
	b.send(raftpb.MsgApp, newEntry(kind, groupStart.term, b.last+1, data))
}

// appendWrites appends an entry whose size counts as n writes.
func (b *backlogRig) appendWrites(n int) {
	e := &storagev1.Entry{Commands: []*storagev1.Command{request(string(make([]byte, n*bytesPerWrite)))}}
	for e.SizeVT()+int(entrySize(&raftpb.Entry{})) > n*bytesPerWrite {
		e.Commands[0].RequestId = e.Commands[0].RequestId[1:]
	}
	b.append(raftpb.EntryNormal, e)
}

func (b *backlogRig) appendConfChange() {
	b.append(raftpb.EntryConfChangeV2, &raftpb.ConfChangeV2{Changes: []*raftpb.ConfChangeSingle{addLearner(4)}})
}

func (b *backlogRig) settle() {
	for b.core.HasWork() {
		turn, promises := b.turn()
		b.applies = append(b.applies, turn.Applies...)
		b.installs += len(turn.Installs)
		for _, p := range promises {
			if p.Appended {
				b.acked = p.Index
			}
		}
		if turn.Wait != nil {
			b.core.SyncDone(turn.Seq)
		}
	}
}

// finishApply runs and reports the oldest Apply.
func (b *backlogRig) finishApply() {
	b.applies[0].Run()
	b.core.ApplyDone(b.applies[0])
	b.applies = b.applies[1:]
	b.settle()
}

// want checks how many entries have been acknowledged, and how many the stored rows reflect.
func (b *backlogRig) want(acked, applied uint64) {
	b.t.Helper()
	index, err := AppliedIndex(b.engine, 1)
	if start := groupStart.index; err != nil || b.acked-start != acked || index-start != applied {
		b.t.Fatalf("%d entries acknowledged and %d applied (%v), want %d and %d", b.acked-start, index-start, err, acked, applied)
	}
}

func TestAFollowerAppliesEntriesTogetherWhenTheyAreNeeded(t *testing.T) {
	for name, need := range map[string]func(*backlogRig){
		"tick":                 func(b *backlogRig) { b.core.Tick() },
		"heartbeat":            func(b *backlogRig) { b.send(raftpb.MsgHeartbeat) },
		"announced commit":     func(b *backlogRig) { b.send(raftpb.MsgApp) },
		"transfer":             func(b *backlogRig) { b.send(raftpb.MsgTimeoutNow) },
		"suspected leader":     func(b *backlogRig) { b.core.Suspect(storeName(1), true) },
		"read":                 func(b *backlogRig) { b.core.ReadIndex(1, func(error) {}) },
		"stop":                 func(b *backlogRig) { b.core.Stop() },
		"configuration change": (*backlogRig).appendConfChange,
	} {
		t.Run(name, func(t *testing.T) {
			b := newBacklogRig(t, hostDeferWrites, hostHandOffWrites)
			for range 10 {
				b.appendWrites(1)
			}
			b.want(10, 0)
			need(b)
			b.settle()
			b.want(b.last-groupStart.index, b.last-groupStart.index)
			if writes := b.r.rows.Counters().KeyWrites; writes != 2 {
				t.Errorf("%d rows written, want each of the two once", writes)
			}
		})
	}
}

func TestAFollowerDefersUpToALimit(t *testing.T) {
	b := newBacklogRig(t, hostDeferWrites, 0)
	b.appendWrites(hostDeferWrites - 1)
	b.want(1, 0)
	b.appendWrites(1)
	b.want(2, 2)
}

func TestOnlyLargeBacklogsLeaveTheLoop(t *testing.T) {
	b := newBacklogRig(t, 0, hostHandOffWrites)
	b.appendWrites(hostHandOffWrites - 1)
	b.want(1, 1)
	b.appendWrites(hostHandOffWrites)
	b.want(2, 1)
	b.finishApply()
	b.want(2, 2)
}

func TestAFollowerAcknowledgesDuringAnApplyUpToALimit(t *testing.T) {
	b := newBacklogRig(t, 0, 1)
	b.appendWrites(maxLagWrites - 1)
	b.appendWrites(1)
	b.appendWrites(1)
	b.want(2, 0)
	b.finishApply()
	b.want(3, 1)
}

// heavyMachine writes half of maxApplyWrites for each entry.
type heavyMachine struct{}

func (heavyMachine) Apply(s rows.State, _ uint64, e *storagev1.Entry) ([]result.Result, result.Effects) {
	for range maxApplyWrites / 2 {
		s.Set([]byte{ledgerMeta}, nil)
	}
	return make([]result.Result, len(e.Commands)), result.Effects{}
}

func TestShortEntriesThatWriteMuchAreAppliedInBoundedBatches(t *testing.T) {
	b := newBacklogRig(t, hostDeferWrites, hostHandOffWrites)
	b.r.machine = heavyMachine{}
	for range 5 {
		b.appendWrites(1)
	}
	b.send(raftpb.MsgHeartbeat)
	b.want(5, 2)
	b.finishApply()
	b.want(5, 4)
}

func TestNothingIsAcknowledgedBehindAnUnappliedConfigurationChange(t *testing.T) {
	b := newBacklogRig(t, 0, hostHandOffWrites)
	b.appendWrites(hostHandOffWrites)
	b.appendConfChange()
	b.appendWrites(1)
	b.want(2, 0)
	b.finishApply()
	b.want(3, 3)
}

func TestASnapshotWaitsForARunningApply(t *testing.T) {
	b := newBacklogRig(t, 0, 1)
	b.appendWrites(1)
	sender := newBacklogRig(t, 0, 0)
	for range 3 {
		sender.appendWrites(1)
	}
	var stream bytes.Buffer
	if err := WriteSnapshot(&stream, sender.engine, SnapshotRequest{Shard: 1, To: b.r.id, from: 1, term: groupStart.term}); err != nil {
		t.Fatal(err)
	}
	got, err := ReadSnapshot(&stream, b.engine, func(uint32) (uint64, bool) { return b.r.id, true })
	if err != nil {
		t.Fatal(err)
	}
	b.core.StepSnapshot(got)
	if b.settle(); b.installs != 0 {
		t.Fatal("the installation began beside the Apply")
	}
	if b.finishApply(); b.installs != 1 {
		t.Fatal("the installation did not begin after the Apply")
	}
}

func TestARemovalDeletesWhatARunningApplyWrites(t *testing.T) {
	b := newBacklogRig(t, 0, 1)
	b.appendWrites(1)
	b.core.Remove(1, func(error) {})
	b.settle()
	b.finishApply()
	store.NewReader(b.engine, 1).Scan(nil, nil, func(key, _ []byte) bool {
		t.Errorf("row %q remains", key)
		return true
	})
}

func TestALogIsTruncatedWhileLaterEntriesAreDeferred(t *testing.T) {
	b := newBacklogRig(t, hostDeferWrites, 1)
	b.core.cfg.LogBytes = 1
	b.appendWrites(1)
	b.send(raftpb.MsgHeartbeat)
	b.appendWrites(1)
	b.finishApply()
	b.want(2, 1)
	if got := b.r.log.truncated.index; got != b.last-1 {
		t.Errorf("truncated at %d, want %d", got, b.last-1)
	}
}

func TestAFailedApplyFailsTheNextTurn(t *testing.T) {
	b, broken := newBacklogRig(t, 0, 1), errors.New("disk is broken")
	b.appendWrites(1)
	b.engine.Fail(broken)
	b.applies[0].Run()
	b.core.ApplyDone(b.applies[0])
	if _, err := b.core.Turn(1); !errors.Is(err, broken) {
		t.Errorf("the turn returned %v", err)
	}
}
