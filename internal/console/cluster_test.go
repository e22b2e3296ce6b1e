package console

import (
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/statename"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestShardsThatNeedAttentionComeFirstAmongMany(t *testing.T) {
	res := &v1.GetClusterResponse{Alarms: []*v1.Alarm{{Name: verifyAlarm, Shard: new(uint32(250))}, {Name: "disk"}}}
	for id := uint32(1); id <= 256; id++ {
		res.Shards = append(res.Shards, &v1.Shard{
			Id: id, Leader: "a", Established: true, Members: []*v1.Replica{{Node: "a", Active: true}, {Node: "b", Active: true, Lag: statename.NotableLag - 1}},
		})
	}
	res.Shards[99].Members[1].Lag++
	res.Shards[149].Members[1].Active = false
	res.Shards[199] = &v1.Shard{Id: 200}
	page := newClusterView(res)
	page.selectShards("", "")
	var states []string
	for _, row := range page.Rows[:5] {
		states = append(states, formatCount(row.Id)+" "+row.Badge.Label)
	}
	want := []string{"200 No leader", "250 Failed verification", "100 Replica behind", "150 Replica unreachable", "1 Healthy"}
	if !slices.Equal(states, want) || len(page.Rows) != maxShardRows || page.Unhealthy != 4 || page.Led != 255 {
		t.Errorf("%d rows start with %q, want %q; %d shards are unhealthy and %d led", len(page.Rows), states, want, page.Unhealthy, page.Led)
	}
	if page.selectShards("all", "a"); len(page.Rows) != 255 {
		t.Errorf("node a leads %d shards", len(page.Rows))
	}
}
