package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// One of the four nodes has no replica, and reads through another.
func TestEveryNodeSurvivesReadingAnUndecodableRow(t *testing.T) {
	parallel(t)
	f := startFleet(t, 4, "--shards", "1")
	f.awaitVerifiable()
	f.nodes[0].create(&carillonv1.JobSpec{Id: "damaged", Schedule: every(time.Hour, soon(time.Hour))})
	f.restartDamaged(f.nodes, func(_ int, s storedShard) {
		key := keys.Job("default", "damaged")
		if _, ok := s.rows.Get(key); ok {
			s.set(key, []byte{0xff})
		}
	})
	for _, s := range f.nodes {
		await(t, "the list fails and the node raises the alarm", func() bool {
			_, err := try(s.jobs().ListJobs, &carillonv1.ListJobsRequest{})
			status, _ := try(s.cluster().GetCluster, &carillonv1.GetClusterRequest{})
			return strings.Contains(fmt.Sprint(err), "shard 1 has a row that cannot be decoded") &&
				slices.ContainsFunc(status.GetAlarms(), func(a *carillonv1.Alarm) bool { return a.Name == "corrupt-row" && a.Node == f.name(s) })
		})
	}
}
