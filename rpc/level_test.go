package rpc

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/shard"
)

func TestANewClustersFirstCallsWaitForItsLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := sceneBeforeUpgrade(t).b
		gate := &propose.LevelGate{Shards: b, Forming: func() bool { return true }}
		if err := gate.RequireLevel(t.Context(), bound.MaxLevel, "feature"); !errors.As(err, new(*shard.Unavailable)) {
			t.Errorf("a cluster that keeps forming: %v", err)
		}
		checks := 0
		gate.Forming = func() bool {
			if checks++; checks == 3 {
				b.shard(1).apply(b.now, &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.MaxLevel}})
			}
			return true
		}
		if err := gate.RequireLevel(t.Context(), bound.MaxLevel, "feature"); err != nil {
			t.Errorf("a cluster that reaches the level during the call: %v", err)
		}
	})
}
