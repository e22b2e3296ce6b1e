package maintenance

import (
	"context"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/shard"
)

// upgradedPlane has one store, which supports the newest level.
type upgradedPlane struct{ control.Plane }

func (upgradedPlane) Stores(context.Context) ([]control.StoreRecord, error) {
	var store control.StoreRecord
	store.Level, store.State = bound.MaxLevel, control.StoreUp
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
			Plane: upgradedPlane{}, Proposer: proposed, After: time.Hour, Logger: slog.New(slog.DiscardHandler),
		}
		replicas := replicaLevels{{shard: 1, level: bound.MaxLevel - 1}}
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

func TestAShardBelowTheBaseLevelIsRaisedToItWithoutAWaitWhoeverLeadsIt(t *testing.T) {
	proposed := &raiseRecorder{}
	lv := &Levels{Plane: upgradedPlane{}, Proposer: proposed, After: time.Hour}
	lv.check(t.Context(), replicaLevels{{shard: 1, level: bound.BaseLevel}, {shard: 2, level: bound.BaseLevel - 1}})
	if cmds := proposed.cmds; len(cmds) != 1 || cmds[0].Shard != 2 || cmds[0].Command.RaiseLevel.Level != bound.BaseLevel {
		t.Errorf("proposed %v", cmds)
	}
}
