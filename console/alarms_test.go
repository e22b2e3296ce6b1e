package console

import (
	"os"
	"regexp"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestEveryAlarmInTheRunbookHasARemedy(t *testing.T) {
	runbook, err := os.ReadFile("../docs/operations/runbook.md")
	if err != nil {
		t.Fatal(err)
	}
	names := regexp.MustCompile("(?m)(?:^\\| \\[|`, )`([a-z-]+)`[,\\]]").FindAllSubmatch(runbook, -1)
	if len(names) < 10 {
		t.Fatalf("found only %d alarms in the runbook's table", len(names))
	}
	for _, name := range names {
		if alarmGuides[string(name[1])].remedy == "" {
			t.Errorf("the alarm %s has no entry in alarmGuides", name[1])
		}
	}
}

func TestTheReportsOfOneAlarmAreShownTogether(t *testing.T) {
	at := func(second int64) *timestamppb.Timestamp { return timestamppb.New(time.Unix(second, 0)) }
	groups := groupAlarms(&v1.GetClusterResponse{
		Shards: []*v1.Shard{{Leader: "n1"}, {}},
		Alarms: []*v1.Alarm{
			{Name: "node-silent", Message: "no heartbeat from n3", Node: "n1", Since: at(20)},
			{Name: "from-a-newer-node", Node: "n1"},
			{Name: "node-silent", Message: "no heartbeat from n3", Node: "n2", Since: at(10)},
		},
	})
	if len(groups) != 3 || groups[0].Name != noLeaderAlarm || groups[2].Title != "from-a-newer-node" {
		t.Fatalf("the groups are %+v", groups)
	}
	if silent := groups[1]; silent.Messages["no heartbeat from n3"] != "n1, n2" || silent.Since.Seconds != 10 {
		t.Errorf("the group is %+v", silent)
	}
}
