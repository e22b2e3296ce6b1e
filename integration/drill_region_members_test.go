package integration

import (
	"slices"
	"testing"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Each switchover replaces every member of the control plane, and the nodes' flags name only the first home.
func TestDrillNodesFollowTheControlPlaneBetweenRegions(t *testing.T) {
	if drillLength(t) == 0 {
		t.Skip("takes over a minute; run make drills")
	}
	r := newTwoRegions(t, 3, "--shards", "2")
	r.only(r.eu).start()
	for _, s := range r.us {
		s.launch()
	}
	r.awaitAll(r.us)
	r.eu[0].awaitStatus("balancing has put a voter in us", func(c *carillonv1.GetClusterResponse) bool {
		return slices.ContainsFunc(c.GetShards(), func(s *carillonv1.Shard) bool {
			return slices.ContainsFunc(s.GetMembers(), func(m *carillonv1.Replica) bool {
				return !m.GetLearner() && slices.Contains(r.us, r.node(m.GetNode()))
			})
		})
	})
	r.eu[0].setRegions("eu", "us")
	r.awaitHome("eu", r.eu[0])

	// This node keeps the data of a member, and all the members that it knows will be gone when it returns.
	absent := r.eu[2]
	absent.kill()
	await(t, "the switchover has started", func() bool {
		_, err := try(r.eu[0].regionService().SwitchOver, &carillonv1.SwitchOverRequest{To: "us"})
		return err == nil
	})
	r.awaitHome("us", r.us[0])
	for _, s := range r.eu[:2] {
		s.kill()
	}
	for _, s := range r.eu {
		s.launch()
	}
	r.awaitAll(r.eu)
	call(t, absent.queues().CreateQueue, &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "needs-the-control-plane"}})

	await(t, "the old home may be switched to", func() bool {
		_, err := try(absent.regionService().SwitchOver, &carillonv1.SwitchOverRequest{To: "eu"})
		return err == nil
	})
	r.awaitHome("eu", absent)
	absent.awaitStatus("the controller is at home", func(c *carillonv1.GetClusterResponse) bool {
		return slices.ContainsFunc(c.GetNodes(), func(n *carillonv1.Node) bool { return n.GetController() && n.GetLocality().GetRegion() == "eu" })
	})
}
