package admin

import (
	"fmt"
	"strings"
	"testing"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func hotText(list []backend.HotSpot) string {
	var texts []string
	for _, h := range list {
		texts = append(texts, fmt.Sprintf("%s/%s/%s=%d+%d", h.Tenant, h.Queue, h.FairnessKey, h.Started, h.Ready))
	}
	return strings.Join(texts, " ")
}

// What the nodes tell is summed; then those with most starts and those with most ready executions are taken. A node that
// does not answer adds nothing.
func TestLoadsAreSummedOverNodes(t *testing.T) {
	load := func(tenant, queue, key string, started, ready int64) *clusterv1.PartyLoad {
		return &clusterv1.PartyLoad{Tenant: tenant, Queue: queue, FairnessKey: key, Started: started, Ready: ready}
	}
	answers := []*clusterv1.NodeStatusResponse{
		{Loads: &clusterv1.Loads{Started: 30, Parties: []*clusterv1.PartyLoad{
			load("a", "", "", 20, 1), load("b", "", "", 10, 1), load("a", "q", "k", 20, 1), load("b", "q", "k", 4, 0),
		}}},
		{},
		{Loads: &clusterv1.Loads{Started: 15, Parties: []*clusterv1.PartyLoad{
			load("b", "", "", 15, 1), load("c", "", "", 0, 9), load("a", "other", "k", 0, 5), load("b", "q", "k", 15, 0),
		}}},
	}
	for top, want := range map[int][2]string{
		1:  {"b//=25+2 c//=0+9", "a/q/k=20+1 a/other/k=0+5"},
		2:  {"b//=25+2 a//=20+1 c//=0+9", "a/q/k=20+1 b/q/k=19+0 a/other/k=0+5"},
		10: {"b//=25+2 a//=20+1 c//=0+9", "a/q/k=20+1 b/q/k=19+0 a/other/k=0+5"},
	} {
		var status backend.ClusterStatus
		addLoads(&status, answers, top)
		if got := [2]string{hotText(status.HotTenants), hotText(status.HotKeys)}; got != want || status.Started != 45 {
			t.Errorf("the top %d are %q of %d starts, want %q of 45", top, got, status.Started, want)
		}
	}
}
