package integration

import (
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/launch"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// fleet is a cluster of real processes.
type fleet struct {
	t      *testing.T
	secret string
	peers  string
	nodes  []*server
	// credentials are the options with which a client reaches a secured cluster, or one that runs the last release.
	credentials []client.Option
	// transport does the same for the calls of anywhere.
	transport http.RoundTripper
}

// newFleet prepares n nodes that name each other as peers; nothing is started.
func newFleet(t *testing.T, n int, args ...string) *fleet {
	t.Helper()
	c, err := launch.NewCluster("", t.TempDir(), n, args...) // each server chooses its binary when it starts
	requireOK(t, err)
	f := &fleet{t: t, secret: c.SecretFile, peers: c.Peers}
	for _, node := range c.Nodes {
		s := &server{t: t, dir: node.Dir, addr: node.Addr, args: node.Args, http: newHTTPClient()}
		f.nodes = append(f.nodes, s)
		t.Cleanup(s.kill)
	}
	return f
}

// startFleet starts a cluster, and waits until its control plane can survive the loss of a node.
func startFleet(t *testing.T, n int, args ...string) *fleet {
	t.Helper()
	f := newFleet(t, n, args...)
	f.start()
	f.awaitControlVoters()
	return f
}

// startDefaultFleet is startFleet with the default of serve: one shard and automatic splits.
func startDefaultFleet(t *testing.T, n int, args ...string) *fleet {
	t.Helper()
	f := newFleet(t, n, args...)
	for _, s := range f.nodes {
		s.defaultShards = true
	}
	f.start()
	f.awaitControlVoters()
	return f
}

// start launches every node and waits until all are ready.
func (f *fleet) start() {
	f.t.Helper()
	for _, s := range f.nodes {
		s.launch()
	}
	f.awaitReady()
}

// awaitControlVoters waits until the control plane has three voters. A node can be ready before it is one.
func (f *fleet) awaitControlVoters() {
	f.t.Helper()
	await(f.t, "the control plane has three voters", func() bool {
		return len(slices.DeleteFunc(slices.Clone(f.nodes), func(s *server) bool { return !s.votes() })) >= 3
	})
}

// awaitReady waits until every node takes part.
func (f *fleet) awaitReady() {
	f.t.Helper()
	for i, s := range f.nodes {
		if err := s.waitReady(); err != nil {
			for _, other := range f.nodes {
				f.t.Logf("%s:\n%s", f.name(other), other.log)
			}
			f.t.Fatalf("n%d is not ready: %v", i+1, err)
		}
	}
}

// failoverClient returns a client that knows all nodes and fails over between them, as an application's would.
func (f *fleet) failoverClient() *client.Client {
	f.t.Helper()
	var addrs []string
	for _, s := range f.nodes {
		addrs = append(addrs, s.addr)
	}
	return f.clientOf(addrs, client.WithTimeout(time.Minute), client.WithLogger(slog.New(slog.DiscardHandler)))
}

// clientOf returns a client of some of the fleet's addresses, which is closed when the test ends.
func (f *fleet) clientOf(addrs []string, options ...client.Option) *client.Client {
	f.t.Helper()
	c, err := client.New(strings.Join(addrs, ","), append(options, f.credentials...)...)
	if err != nil {
		f.t.Fatal(err)
	}
	f.t.Cleanup(func() { _ = c.Close() })
	return c
}

// status is the cluster as a node sees it.
func (s *server) status() *carillonv1.GetClusterResponse {
	s.t.Helper()
	return call(s.t, s.cluster().GetCluster, &carillonv1.GetClusterRequest{})
}

// awaitStatus waits until a node's view of the cluster satisfies ok.
func (s *server) awaitStatus(what string, ok func(*carillonv1.GetClusterResponse) bool) {
	s.t.Helper()
	var status *carillonv1.GetClusterResponse
	if !poll(func() bool { status = s.status(); return ok(status) }) {
		s.t.Fatalf("timed out waiting for %q:\n%v\n%s", what, status, s.log)
	}
}

// whole says that every shard has an established leader and three voters on nodes that are ready.
func whole(c *carillonv1.GetClusterResponse) bool {
	ready := map[string]bool{}
	for _, n := range c.GetNodes() {
		ready[n.GetName()] = n.GetReady()
	}
	return !slices.ContainsFunc(c.GetShards(), func(s *carillonv1.Shard) bool {
		return !s.GetEstablished() || len(s.GetReplicas()) != 3 ||
			slices.ContainsFunc(s.GetReplicas(), func(name string) bool { return !ready[name] })
	})
}

// leaderOf waits until s sees an established leader of the shard with the given id, and returns it.
func (f *fleet) leaderOf(s *server, id uint32) *server {
	f.t.Helper()
	var shard *carillonv1.Shard
	await(f.t, fmt.Sprintf("shard %d has a leader", id), func() bool {
		shard = s.shard(id)
		return shard.GetLeader() != "" && shard.GetEstablished()
	})
	return f.node(shard.GetLeader())
}

// node is that of a name, n1 on.
func (f *fleet) node(name string) *server {
	f.t.Helper()
	for i, s := range f.nodes {
		if name == fmt.Sprintf("n%d", i+1) {
			return s
		}
	}
	f.t.Fatalf("there is no node %s", name)
	return nil
}

// Three nodes, started in any order, are one scheduler: leaders are spread, any node takes any call, and workers at any node
// get the work of all.
func TestThreeNodesAreOneScheduler(t *testing.T) {
	parallel(t)
	f := newFleet(t, 3, "--shards", "8")
	f.nodes[2].launch()
	f.nodes[1].launch()
	f.nodes[1].awaitReason("n1 at " + f.nodes[0].addr)
	f.nodes[0].launch()
	f.awaitReady()
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	f.nodes[0].awaitStatus("leaders spread", func(c *carillonv1.GetClusterResponse) bool {
		most, fewest := uint32(0), uint32(8)
		for _, n := range c.GetNodes() {
			most, fewest = max(most, n.GetShardsLed()), min(fewest, n.GetShardsLed())
		}
		return most-fewest <= 2
	})
	const jobs = 30
	due := soon(time.Second)
	for i := range jobs {
		f.nodes[i%3].create(&carillonv1.JobSpec{Id: fmt.Sprint("job-", i), Schedule: at(due)})
	}
	seen := map[string]bool{}
	for i := 0; len(seen) < jobs && i < 300; i++ {
		s := f.nodes[i%3]
		for _, l := range s.claim("w", "default", 10, time.Second) {
			if seen[l.GetExecutionId()] || time.Now().Before(l.GetNominalTime().AsTime()) {
				t.Errorf("%s came twice or early", l.GetExecutionId())
			}
			seen[l.GetExecutionId()] = true
			f.nodes[(i+1)%3].complete(succeeded(l, "w", ""), succeededState)
		}
	}
	if len(seen) != jobs {
		t.Errorf("%d of %d jobs were run", len(seen), jobs)
	}
	for i := range jobs {
		if e := f.nodes[(i+2)%3].onlyExecution(fmt.Sprint("job-", i)); e.GetState() != succeededState {
			t.Errorf("job %d: %v", i, e.GetState())
		}
	}
}

// awaitReason waits until a node that is starting says what it waits for.
func (s *server) awaitReason(says string) {
	s.t.Helper()
	code, body := 0, ""
	if !poll(func() bool {
		code, body = s.get("/readyz")
		return code == http.StatusServiceUnavailable && strings.Contains(body, says)
	}) {
		s.t.Fatalf("it says %s, must say %q\n%s", body, says, s.log)
	}
}

// A leader is killed while work falls due all the time: others lead its shards, nothing is lost or run twice,
// and the node comes back to what it had.
func TestALeaderIsKilled(t *testing.T) {
	parallel(t)
	d := startDrill(t, 4, 4)
	victim := d.leader(0)
	victim.kill()
	d.awaitFiring("leader killed")
	victim.start()
	d.end()
}

// A node's disk is lost. Started with the same command line it comes back as a new store by itself, and every shard has three
// voters again; nothing is lost.
func TestADiskIsLost(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	k := f.tick(4)
	k.awaitJobs(k.jobs, "before")
	victim := f.nodes[2]
	victim.kill()
	if err := os.RemoveAll(victim.dir); err != nil {
		t.Fatal(err)
	}
	wiped := time.Now()
	victim.launch()
	if err := victim.waitReady(); err != nil {
		t.Fatalf("the wiped node is not ready: %v\n%s", err, victim.log)
	}
	t.Logf("ready again after %v", time.Since(wiped))
	f.nodes[0].awaitStatus("three voters everywhere again", func(c *carillonv1.GetClusterResponse) bool {
		return len(c.GetNodes()) == 3 && whole(c)
	})
	t.Logf("three voters everywhere after %v", time.Since(wiped))
	k.finish()
}

// A node of its own with jobs becomes the first of three: the others join, every shard goes from one voter to three under load.
func TestOneNodeBecomesThree(t *testing.T) {
	parallel(t)
	f := newFleet(t, 3)
	first := f.nodes[0]
	clustered := first.args
	first.args = []string{"--shards", "4"}
	first.start()
	first.createMany(2000, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprint("far-", i), Schedule: at(soon(time.Hour))}
	})
	if code := first.stop(); code != 0 {
		t.Fatalf("exit code %d\n%s", code, first.log)
	}
	first.args = clustered
	first.start()
	k := f.tick(4)
	f.nodes[1].launch()
	f.nodes[2].launch()
	f.awaitReady()
	first.awaitStatus("three voters everywhere", func(c *carillonv1.GetClusterResponse) bool {
		return len(c.GetNodes()) == 3 && whole(c)
	})
	first.kill()
	for _, id := range []string{"far-0", "far-999", "far-1999"} {
		f.nodes[1].awaitJob(id)
	}
	first.start()
	first.awaitStatus("all is as before", whole)
	k.finish()
}

// awaitJob waits until the job can be read.
func (s *server) awaitJob(id string) {
	s.t.Helper()
	var err error
	if !poll(func() bool { _, err = try(s.jobs().GetJob, &carillonv1.GetJobRequest{Id: id}); return err == nil }) {
		s.t.Fatalf("job %s: %v", id, err)
	}
}

// A second process under a living node's name, on another machine's disk, is refused; the living one is not disturbed.
func TestASecondProcessOfOneNameIsRefused(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "4")
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	imposter := &server{t: t, dir: t.TempDir(), addr: freeAddr(t), http: newHTTPClient()}
	t.Cleanup(imposter.kill)
	imposter.args = []string{"--name", "n3", "--cluster-secret-file", f.secret, "--join", f.nodes[0].addr, "--join", f.nodes[1].addr}
	imposter.launch()
	if code := imposter.exitCode(); code == 0 || !strings.Contains(imposter.log.String(), "two nodes cannot share a name") {
		t.Errorf("exit code %d\n%s", code, imposter.log)
	}
	f.nodes[0].awaitStatus("as before", whole)
}
