package split

import (
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/replica"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// step stores the coordinator's records until it proposes a command or waits, and checks the resulting phase.
func (f *fixture) step(want backend.SplitPhase) *storagev1.Command {
	f.t.Helper()
	action := f.coordinator.Step(&f.Observation)
	for ; action.Record != nil; action = f.coordinator.Step(&f.Observation) {
		f.Record = *action.Record
	}
	if f.Record.Phase != want {
		f.t.Fatalf("the split is %s (%s), want %s", f.Record.Phase, f.Record.Message, want)
	}
	return action.Command
}

// commit is step for a command that then succeeds.
func (f *fixture) commit(want backend.SplitPhase) {
	f.t.Helper()
	cmd := f.step(want)
	if cmd == nil {
		f.t.Fatalf("no command while %s", want)
	}
	f.coordinator.Applied(cmd, result.Result{})
}

func (f *fixture) setCopies(state clusterv1.CopyState) {
	for _, r := range f.Reports {
		r.Heir, r.Copy = f.Record.Heir, state
	}
}

// wantTimeout checks that the phase changes exactly after d.
func (f *fixture) wantTimeout(d time.Duration, to backend.SplitPhase) {
	f.t.Helper()
	f.NowMS += d.Milliseconds() - 1
	f.step(f.Record.Phase)
	f.NowMS++
	f.step(to)
}

func begun(t *testing.T) *fixture {
	f := newFixture(t)
	f.Record, _ = f.plan()
	f.commit(backend.SplitCopying)
	f.setCopies(clusterv1.CopyState_COPY_STATE_RUNNING)
	return f
}

// verified returns a split whose next step would decide to seal.
func verified(t *testing.T) *fixture {
	f := begun(t)
	f.setCopies(clusterv1.CopyState_COPY_STATE_COMPLETE)
	f.commit(backend.SplitVerifying)
	f.setCopies(clusterv1.CopyState_COPY_STATE_VERIFIED)
	for _, r := range f.Reports {
		r.Verification = &clusterv1.VerificationResponse{State: clusterv1.VerificationState_VERIFICATION_STATE_DONE, Index: 20, Digest: 7}
	}
	return f
}

func TestASplitGivesUpBeforeTheSeal(t *testing.T) {
	for reason, change := range map[string]func(*fixture){
		"node b is lost":      func(f *fixture) { f.Placement.Stores[1].State = control.StoreGone },
		"disk reserve":        func(f *fixture) { f.Reports["b"].SpareBytes = new(uint64) },
		"failed verification": func(f *fixture) { f.Reports["b"].Copy = clusterv1.CopyState_COPY_STATE_MISMATCH },
		"copies differ":       func(f *fixture) { f.Reports["b"].Verification.Digest++ },
		"fairness key":        func(f *fixture) { f.KeyLimited = []string{"mail"} },
		"a row is missing": func(f *fixture) { // the replica's status still has the result of an earlier check
			f.Reports["b"].Verification.Violations = VerificationOf(replica.CopyCheck{Complete: true, Problem: "a row is missing"}, 20).Violations
		},
		"unreachable": func(f *fixture) {
			f.Reports["b"] = nil
			f.wantTimeout(unreachableTimeout, backend.SplitCancelling)
		},
		"no progress": func(f *fixture) {
			f.Reports["b"].Copy = clusterv1.CopyState_COPY_STATE_RUNNING
			f.step(backend.SplitCopying)
			f.NowMS += stallTimeout.Milliseconds()
			f.Reports["b"].CopiedRows++
			f.step(backend.SplitCopying)
			f.wantTimeout(stallTimeout, backend.SplitCancelling)
		},
		"no progress in sealing": func(f *fixture) {
			f.step(backend.SplitSealing)
			f.wantTimeout(stallTimeout, backend.SplitCancelling)
		},
		"did not verify": func(f *fixture) {
			f.Reports["b"].Verification = nil
			for range maxVerifications - 1 {
				f.NowMS += verifyTimeout.Milliseconds()
				f.commit(backend.SplitVerifying)
			}
			f.wantTimeout(verifyTimeout, backend.SplitCancelling)
		},
		"refused": func(f *fixture) {
			f.coordinator.Applied(f.step(backend.SplitSealing),
				result.Result{Refusal: &result.Refusal{Code: result.FailedPrecondition, Message: "no"}})
		},
	} {
		t.Run(reason, func(t *testing.T) {
			f := verified(t)
			change(f)
			f.step(backend.SplitCancelling) // the first command is lost
			f.commit(backend.SplitCancelling)
			if f.step(backend.SplitFailed); !strings.Contains(f.Record.Message, reason) {
				t.Errorf("the reason is %q", f.Record.Message)
			}
		})
	}
}

func TestProgressDoesNotFallWhenACopyIsCompacted(t *testing.T) {
	f := begun(t)
	for _, step := range []struct{ size, want int }{{60, 60}, {50, 60}, {70, 70}, {120, 99}} {
		for _, r := range f.Reports {
			r.ShardBytes, r.CopyBytes = 100, uint64(step.size)
		}
		if f.step(backend.SplitCopying); f.Record.CopiedPercent != step.want {
			t.Errorf("%d of 100 bytes count as %d %%, want %d %%", step.size, f.Record.CopiedPercent, step.want)
		}
	}
}

func TestADrainCancelsASplitWithoutFailingIt(t *testing.T) {
	f := begun(t)
	f.Placement.Stores[2].State = control.StoreDraining
	f.commit(backend.SplitCancelling)
	f.step(backend.SplitCancelled)
}

func TestABackupDelaysTheSealWhileItRuns(t *testing.T) {
	f := verified(t)
	f.Held = true
	for range 3 {
		if cmd := f.step(backend.SplitVerifying); cmd != nil {
			t.Fatalf("proposed %v", cmd)
		}
		f.NowMS += stallTimeout.Milliseconds() / 2
	}
	f.Held = false
	f.commit(backend.SplitSealing)
	f.step(backend.SplitRetiring)
}

func TestBackupsCannotDelayTheSealIndefinitely(t *testing.T) {
	f := verified(t)
	f.Held = true
	for range maxBackupDelay/time.Minute - 1 {
		f.wantTimeout(time.Minute, backend.SplitVerifying)
	}
	if want := "waiting for a backup to finish, until 2001-09-09T07:46:40Z at the latest"; f.Record.Message != want {
		t.Errorf("the message is %q, want %q", f.Record.Message, want)
	}
	f.wantTimeout(time.Minute, backend.SplitSealing)
}

func TestTheNextCoordinatorPublishesASealWhateverTheRecordSays(t *testing.T) {
	for _, phase := range []backend.SplitPhase{backend.SplitVerifying, backend.SplitSealing, backend.SplitCancelling} {
		f := verified(t)
		f.coordinator, f.Record.Phase, f.Reports["c"].Sealed = Coordinator{}, phase, true
		f.step(backend.SplitRetiring)
	}
}

func TestRetiringDoesNotWaitForADroppedReplica(t *testing.T) {
	f := verified(t)
	f.commit(backend.SplitSealing)
	f.setCopies(clusterv1.CopyState_COPY_STATE_CHILDREN_STARTED)
	f.Placement.Leaders, f.Reports["c"] = map[uint32]string{f.Record.Heir: "a", f.Record.Other: "a"}, &Report{HasReplica: true}
	f.step(backend.SplitDone)
}

func TestAParentStaysUntilItsChildrenNoLongerNeedIt(t *testing.T) {
	f := verified(t)
	f.commit(backend.SplitSealing)
	f.step(backend.SplitRetiring)
	f.Map, _ = f.Map.Apply(f.Record.Split)
	f.Placement.Wanted[0].ID, f.Placement.Leaders = f.Record.Heir, map[uint32]string{f.Record.Heir: "a"}
	f.setCopies(clusterv1.CopyState_COPY_STATE_CHILDREN_STARTED)
	f.wantTimeout(stallTimeout, backend.SplitRetiring) // a child without a leader is awaited for ever

	f.Placement.Leaders[f.Record.Other] = "a"
	f.Reports["c"].Copy, f.Reports["c"].CopiedRows = clusterv1.CopyState_COPY_STATE_RUNNING, 1
	f.step(backend.SplitRetiring)
	if IsObsolete(f.Record, f.Map, 1) {
		t.Error("the parent is obsolete while a replica derives the children")
	}
	f.wantTimeout(stallTimeout, backend.SplitDone)
	if !IsObsolete(f.Record, f.Map, 1) || IsObsolete(f.Record, f.Map, 2) {
		t.Error("only the parent should be obsolete")
	}
}

func TestTheFailedCheckOfAnEarlierSplitDoesNotFailTheNext(t *testing.T) {
	f := begun(t)
	f.Reports["b"].Verification = VerificationOf(replica.CopyCheck{Complete: true, Problem: "a row is missing"}, 20)
	f.step(backend.SplitCopying)
}
