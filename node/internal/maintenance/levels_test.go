package maintenance

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/control"
	"github.com/carillon-scheduler/carillon/internal/shard"
)

func TestASecuredClusterCanRollBackToAReleaseThatAuthenticates(t *testing.T) {
	const newest = control.AccessLevel + 1
	for _, c := range []struct {
		secured   bool
		supported time.Duration
		want      uint32
	}{
		{false, time.Minute, 0},
		{true, time.Minute, control.AccessLevel},
		{false, time.Hour, newest},
		{true, time.Hour, newest},
	} {
		lv := &Levels{After: time.Hour, Irreversible: func() bool { return c.secured }}
		if got := lv.target(newest, c.supported); got != c.want {
			t.Errorf("%+v: got level %d", c, got)
		}
	}
}

// upgradedPlane has one store, which supports the newest level.
type upgradedPlane struct{ control.Plane }

func (upgradedPlane) Stores(context.Context) ([]control.StoreRecord, error) {
	var store control.StoreRecord
	store.Level, store.State = fsm.MaxLevel, control.StoreUp
	return []control.StoreRecord{store}, nil
}

// raiseRecorder accepts and keeps all commands.
type raiseRecorder struct {
	shard.Proposer
	cmds []shard.Command
}

func (r *raiseRecorder) DoAll(_ context.Context, cmds []shard.Command) []shard.Outcome {
	r.cmds = append(r.cmds, cmds...)
	return make([]shard.Outcome, len(cmds))
}

func TestTheWaitForALevelDoesNotRestartWithANewLeader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		proposed := &raiseRecorder{}
		lv := &Levels{
			Plane: upgradedPlane{}, Proposer: proposed, After: time.Hour, Irreversible: func() bool { return false },
			Logger: slog.New(slog.DiscardHandler),
		}
		replicas := replicaLevels{{shard: 1, level: fsm.MaxLevel - 1}}
		lv.check(t.Context(), replicas)
		time.Sleep(time.Hour - time.Second)
		replicas[0].led = true
		if lv.check(t.Context(), replicas); len(proposed.cmds) != 0 {
			t.Fatal("the level was raised early")
		}
		time.Sleep(time.Second)
		if lv.check(t.Context(), replicas); len(proposed.cmds) != 1 {
			t.Fatalf("proposed %v after the wait, want one raise", proposed.cmds)
		}
	})
}

func TestLeaseTokensMayBeSignedBeforeTheNewestLevel(t *testing.T) {
	lv := &Levels{}
	for _, level := range []uint32{control.AccessLevel - 1, control.AccessLevel} {
		if lv.noteRaised(replicaLevels{{level: 1}, {level: level}}); lv.Raised() != (level == control.AccessLevel) {
			t.Errorf("Raised is %t at level %d", lv.Raised(), level)
		}
	}
}

func TestALevelIsReachedOnceEveryLocalReplicaHasIt(t *testing.T) {
	var lv Levels
	for _, step := range []struct {
		replicas replicaLevels
		want     uint32
	}{{nil, 0}, {replicaLevels{{level: 3}, {level: 2}}, 2}, {replicaLevels{{level: 3}}, 3}, {nil, 3}} {
		if lv.noteRaised(step.replicas); !lv.Reached(step.want) || lv.Reached(step.want+1) {
			t.Errorf("with %v the level is %d, want %d", step.replicas, lv.reached.Load(), step.want)
		}
	}
}
