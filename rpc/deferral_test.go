package rpc

import (
	"fmt"
	"strings"
	"testing"
	"time"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// deferTimers lets the due jobs become a backlog, and records that as a leader would.
func (s *scene) deferTimers() {
	s.b.now += 2000
	for _, sh := range s.b.shards {
		sh.apply(s.b.now, &storagev1.Command{Advance: &storagev1.Advance{Defers: true}})
	}
}

func TestDeferredJobsCountAsReady(t *testing.T) {
	const shards = 16
	s := newScene(t, shards)
	s.fillQueue("q", "{a}due", maxReadyCounted, 0)
	s.fillQueue("q", "{a}later", 5, time.Hour)
	s.deferTimers()
	s.b.now++
	s.expectCounts("q", false, "1000 0 0 0")
	s.fillQueue("q", "{a}more", 1, 0)
	s.b.now++
	s.expectCounts("q", false, "1000+ 0 0 0")
	s.expectCounts("q", true, "1001 0 0 0")
}

func TestADeferredJobIsExplainedAsPartOfABacklog(t *testing.T) {
	s := newScene(t, 1)
	s.create(&carillonv1.JobSpec{Id: "once"})
	s.deferTimers()
	s.b.now += 10_000
	if found := s.explain("once"); !strings.Contains(fmt.Sprint(found), "waits for a worker") {
		t.Error(found)
	}
}

func TestDeferredJobsAreNotAlsoRetryingOrWaiting(t *testing.T) {
	s := newScene(t, 1)
	s.finishAll(s.startInQueue("q", "retry", 2), failForAnHour)
	s.fillQueue("q", "due", 1, time.Hour)
	s.fillQueue("q", "later", 4, 2*time.Hour)
	s.setQueue(&carillonv1.Queue{Name: "q", Draining: true})
	s.b.now += time.Hour.Milliseconds()
	s.deferTimers()
	draining := must(s.GetQueue(t.Context(), &carillonv1.GetQueueRequest{Name: "q"})).Queue.Backlog
	for _, b := range []*carillonv1.QueueBacklog{s.expectCounts("q", false, "3 0 0 0"), draining} {
		if b.Ready != 3 || b.Left.GetWaiting() != 4 {
			t.Errorf("got %v, want 3 ready and 4 waiting", b)
		}
	}
	s.expectDemand(0, 3, false)
}

func TestGetClusterReportsANodeThatIsBehind(t *testing.T) {
	s := newScene(t, 1)
	s.b.cluster.Nodes = []backend.NodeStatus{
		{Name: "a", Behind: &clusterv1.NodeBacklog{Jobs: 9, LatenessMs: 2000, GrowthPerSecond: new(int64(-3))}}, {Name: "b"},
	}
	nodes := must(s.GetCluster(t.Context(), &carillonv1.GetClusterRequest{})).Nodes
	if b := nodes[0].Behind; b.GetJobs() != 9 || b.Lateness.AsDuration() != 2*time.Second || b.GetGrowthPerSecond() != -3 || nodes[1].Behind != nil {
		t.Error(nodes)
	}
}
