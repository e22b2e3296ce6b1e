package admin

import (
	"reflect"
	"testing"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/proto/codec"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func TestAPeerWithoutAListDiffersFromOneWithoutWorkers(t *testing.T) {
	for _, want := range []backend.RosterReport{
		{Node: "n2", Missing: true},
		{Node: "n2"},
		{Node: "n2", Incomplete: true, Contacts: []backend.WorkerContact{{Name: "w", Queues: []string{"q"}, LastMS: 5, WaitingClaims: 2}}},
	} {
		sent, received := &clusterv1.NodeStatusResponse{Node: &clusterv1.NodeStatus{Name: want.Node}}, &clusterv1.NodeStatusResponse{}
		if !want.Missing {
			sent.Workers = workersMessage(want)
		}
		wire, err := codec.Append(nil, sent)
		if err != nil {
			t.Fatal(err)
		}
		if err := codec.Unmarshal(wire, received); err != nil {
			t.Fatal(err)
		}
		if got := workerReport(received); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
