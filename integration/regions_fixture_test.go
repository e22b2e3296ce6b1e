package integration

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// regionRoundTrip is a typical round trip between two regions.
const regionRoundTrip = 150 * time.Millisecond

// twoRegions is a cluster of real processes: n1 to n3 in the region eu, and n4 and up in us. All traffic between nodes passes through
// a network, so the link between the regions can be delayed and cut. A test's own calls bypass it.
type twoRegions struct {
	*fleet
	eu, us []*server
	link   *network
}

// startTwoRegions starts three nodes in each region, with eu as the home, and waits until every shard has a standby.
func startTwoRegions(t *testing.T, args ...string) *twoRegions {
	t.Helper()
	r := newTwoRegions(t, 3, args...)
	r.start()
	return r
}

// newTwoRegions prepares three nodes in eu and the given number in us, all with args. Nothing is started.
func newTwoRegions(t *testing.T, usNodes int, args ...string) *twoRegions {
	t.Helper()
	f := newFleet(t, 3+usNodes)
	r := &twoRegions{fleet: f, eu: f.nodes[:3:3], us: f.nodes[3:], link: interpose(f)}
	f.peers = r.link.peerList(r.eu)
	for i, s := range f.nodes {
		region, entry := "eu", []string{"--peers", f.peers}
		if i >= len(r.eu) {
			region, entry = "us", []string{"--advertise", r.link.addr(s), "--join", r.link.addr(r.eu[0]), "--join", r.link.addr(r.eu[1])}
		}
		locality := fmt.Sprintf("region=%s,zone=%s-%c", region, region, 'a'+i%3)
		s.args = slices.Concat([]string{"--name", f.name(s), "--cluster-secret-file", f.secret, "--locality", locality}, entry, args)
	}
	t.Cleanup(func() {
		for _, s := range f.nodes {
			if t.Failed() && s.log != nil {
				t.Logf("the log of %s ends with:\n%s", f.name(s), s.seen())
			}
		}
	})
	return r
}

// start forms the cluster in eu, sets the regions, adds the nodes of us and waits until every shard has a standby.
func (r *twoRegions) start() {
	r.t.Helper()
	home := r.only(r.eu)
	home.start()
	home.awaitControlVoters()
	r.eu[0].awaitStatus("three voters everywhere", whole)
	r.eu[0].setRegions("eu", "us")
	for _, s := range r.us {
		s.launch()
	}
	r.awaitAll(r.us)
	r.awaitHome("eu", r.eu[0])
	r.us[0].awaitStandbys(time.Now())
}

// only returns a fleet of some of the nodes, for clients and load that must stay in one region. It may misname them.
func (r *twoRegions) only(nodes []*server) *fleet {
	return &fleet{t: r.t, secret: r.secret, nodes: nodes, credentials: r.credentials}
}

// delayLink sets the round trip between the regions.
func (r *twoRegions) delayLink(roundTrip time.Duration) {
	r.eachCrossing(func(from, to *server) { r.link.delay(from, to, roundTrip/2) })
}

// cutLink holds all traffic between the regions until healLink, which leaves no node to relay through.
func (r *twoRegions) cutLink() { r.eachCrossing(r.link.lose) }

func (r *twoRegions) healLink() { r.link.heal() }

func (r *twoRegions) eachCrossing(apply func(from, to *server)) {
	for _, a := range r.eu {
		for _, b := range r.us {
			apply(a, b)
			apply(b, a)
		}
	}
}

// destroy kills the nodes at once, and deletes their directories.
func (r *twoRegions) destroy(nodes ...*server) {
	r.t.Helper()
	for _, s := range nodes {
		_ = s.Cmd.Process.Kill() // It may have ended already.
	}
	for _, s := range nodes {
		s.kill()
		s.emptyDir()
	}
}

// awaitHome waits until a node reports that no switchover is running, and that the control plane and every shard have three voters,
// all in the region. It tolerates the node's restarts.
func (r *twoRegions) awaitHome(region string, witness *server) {
	r.t.Helper()
	var status *carillonv1.GetClusterResponse
	var err error
	if !poll(func() bool {
		status, err = try(witness.cluster().GetCluster, &carillonv1.GetClusterRequest{})
		return isAtHome(status, region)
	}) {
		r.t.Fatalf("timed out waiting until all votes are in %s: %v\n%v", region, err, status)
	}
}

func isAtHome(c *carillonv1.GetClusterResponse, region string) bool {
	regionOf := map[string]string{}
	var controlVoters []string
	for _, n := range c.GetNodes() {
		if regionOf[n.GetName()] = n.GetLocality().GetRegion(); n.GetControlRole() == carillonv1.ControlRole_CONTROL_ROLE_VOTER {
			controlVoters = append(controlVoters, n.GetLocality().GetRegion())
		}
	}
	want := []string{region, region, region}
	for _, s := range c.GetShards() {
		var voters []string
		for _, m := range s.GetMembers() {
			if !m.GetLearner() && !m.GetActive() {
				return false
			} else if !m.GetLearner() {
				voters = append(voters, regionOf[m.GetNode()])
			}
		}
		if !s.GetEstablished() || !slices.Equal(voters, want) {
			return false
		}
	}
	return c.GetRegions().GetHome() == region && c.GetRegions().GetSwitchover() == nil && slices.Equal(controlVoters, want)
}

func (s *server) regionService() carillonv1connect.RegionServiceClient {
	return carillonv1connect.NewRegionServiceClient(testnet.RPCClient(s.http, s.url("")))
}

// regions returns the regions as a node sees them, or nil if it does not respond.
func (s *server) regions() *carillonv1.Regions {
	res, _ := try(s.regionService().GetRegions, &carillonv1.GetRegionsRequest{})
	return res.GetRegions()
}

// setRegions sets the regions. It repeats the call while a new cluster refuses it.
func (s *server) setRegions(home, standby string) {
	s.t.Helper()
	var err error
	poll(func() bool {
		_, err = tryPatiently(s.t, s.regionService().SetRegions, &carillonv1.SetRegionsRequest{Home: home, Standby: standby})
		return connect.CodeOf(err) != connect.CodeFailedPrecondition
	})
	requireOK(s.t, err)
}

// awaitStandbys waits until a node reports that every shard's standby has all writes that were acknowledged before a time.
func (s *server) awaitStandbys(covered time.Time) {
	s.t.Helper()
	var r *carillonv1.Regions
	if !poll(func() bool {
		elapsed := time.Since(covered)
		r = s.regions()
		return r.GetShards() > 0 && r.GetShardsWithStandby() == r.GetShards() && r.GetLag().AsDuration() <= elapsed
	}) {
		s.t.Fatalf("timed out waiting until the standbys have caught up: %v", r)
	}
}
