package admin

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

func TestAReplicaHasCaughtUpOnceItHasThePreviousCommitIndex(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		status := &clusterv1.ShardStatus{Id: 1, Established: true, Progress: []*clusterv1.ReplicaProgress{
			{ReplicaId: 1, Match: 100, Active: true},
			{ReplicaId: 2, Match: 99, Active: true},
			{ReplicaId: 3, Match: 100, Active: true, Snapshot: true},
			{ReplicaId: 4, Match: 100},
		}}
		p := NewRegionProgress(func(_ context.Context, store string) (*clusterv1.NodeStatusResponse, error) {
			if store != "a" {
				return nil, errors.New("unreachable")
			}
			return &clusterv1.NodeStatusResponse{Shards: []*clusterv1.ShardStatus{status}}, nil
		})
		for _, step := range []struct {
			after     time.Duration
			committed uint64
			want      string
		}{
			{0, 99, "map[1:[1 2]]"},
			{time.Second, 100, "map[1:[1 2]]"},
			{time.Second, 100, "map[1:[1]]"},
			{2 * maxSampleAge, 101, "map[]"},
		} {
			time.Sleep(step.after)
			status.Committed = step.committed
			if got := fmt.Sprint(p.CaughtUp(t.Context(), control.View{Leaders: map[uint32]string{1: "a", 2: "b"}})); got != step.want {
				t.Errorf("%+v: got %s", step, got)
			}
		}
	})
}
