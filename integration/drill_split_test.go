package integration

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Three nodes with one shard split to four shards under load, and no call fails. Under make drills, the cluster holds a million pending
// jobs, and goes on to five nodes and eight shards while a node is killed during each further split. Automatic splits then take it to ten.
func TestDrillOneShardSplitsUnderLoad(t *testing.T) {
	isFull, pending := drillLength(t) > 0, 1_000_000
	if !isFull { // the full drill allows no failed call, so it must not share the machine with other drills
		parallel(t)
		pending = 2000
	}
	f := startFleet(t, 3, "--shards", "1")
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	d := &splitDrill{fleet: f, client: f.failoverClient()}
	f.nodes[0].createMany(pending, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Tenant: "pending", Id: fmt.Sprint("job-", i), Schedule: in(24 * time.Hour)}
	})
	d.load = f.startAuditedLoad()
	for range 3 {
		d.splitOldestShard(func() {})
	}
	d.requireNoFailedCalls()
	if isFull {
		d.growWithKills()
		d.growAutomatically()
	}
	d.load.finish()
	d.requirePending(pending)
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	f.verify()
}

type splitDrill struct {
	*fleet
	client *client.Client
	load   *auditedLoad
	// splits counts the completed splits. The shards are split in order of id, so the next one is splits+1.
	splits int
}

// splitOldestShard starts a split, calls during, and follows the split with the command line. Some leases span the whole split.
func (d *splitDrill) splitOldestShard(during func()) {
	d.splits++
	leases := d.load.holdLeases()
	d.startSplit(d.client, uint32(d.splits))
	during()
	out := d.nodes[0].cli("cluster", "split", fmt.Sprint(d.splits))
	if d.t.Log(out); d.t.Failed() {
		d.t.FailNow()
	}
	d.load.complete(leases)
	d.load.awaitMore()
	for _, s := range d.nodes {
		s.awaitStatus("the node has the new map", func(c *carillonv1.GetClusterResponse) bool {
			return len(c.Shards) == d.splits+1 && int(c.MapVersion) == d.splits+1 && c.Split == nil
		})
	}
}

var mentionsSplit = regexp.MustCompile(`split|seal|retired|\bmap\b`)

// requireNoFailedCalls allows no failure at all under make drills. Other runs may share an overloaded machine, where any cluster sheds
// load, changes leaders and times out. They allow the errors that clients retry, unless a node reports the split without waiting for it.
func (d *splitDrill) requireNoFailedCalls() {
	for _, c := range d.load.failures() {
		d.t.Logf("%s failed after %v: %v", c.name, c.took, c.err)
		if drillLength(d.t) > 0 || c.took < time.Second && mentionsSplit.MatchString(c.err.Error()) {
			d.t.Fail()
		}
	}
}

// startSplit repeats its request while the shard's replicas are moving or catching up.
func (f *fleet) startSplit(c *client.Client, shard uint32) {
	f.t.Helper()
	var err error
	pollLong(f.t, func() bool {
		_, err = c.SplitShard(f.t.Context(), &carillonv1.SplitShardRequest{Shard: shard})
		return !errors.Is(err, client.ErrFailedPrecondition)
	})
	if err != nil {
		f.t.Fatalf("split shard %d: %v", shard, err)
	}
}

// pollLong is poll for what takes as long as copying a shard, which under make drills can exceed the usual timeout.
func pollLong(t *testing.T, done func() bool) bool {
	for end := time.Now().Add(10 * time.Minute); !poll(done); {
		if drillLength(t) == 0 || time.Now().After(end) {
			return false
		}
	}
	return true
}

// growWithKills adds two nodes, and splits four more shards. Each split loses one of its replicas' nodes in a different phase.
func (d *splitDrill) growWithKills() {
	random := rand.New(rand.NewPCG(drillSeed(d.t), 0))
	for i, phase := range []carillonv1.SplitPhase{
		carillonv1.SplitPhase_SPLIT_PHASE_COPYING, carillonv1.SplitPhase_SPLIT_PHASE_VERIFYING,
		carillonv1.SplitPhase_SPLIT_PHASE_SEALING, carillonv1.SplitPhase_SPLIT_PHASE_RETIRING,
	} {
		if i%2 == 0 {
			d.join(d.nodes[0])
			d.load.api.Store(d.anywhere())
		}
		d.awaitBalance()
		replicas := d.nodes[0].shard(uint32(d.splits + 1)).GetReplicas()
		victim := d.node(replicas[random.IntN(len(replicas))])
		d.splitOldestShard(func() {
			d.t.Logf("killing %s in phase %s", d.name(victim), lastWord(d.awaitPhase(phase)))
			victim.kill()
			d.load.awaitMore()
			victim.start()
		})
	}
	d.awaitBalance()
}

// growAutomatically turns automatic splits on, and waits for two shards per node.
func (d *splitDrill) growAutomatically() {
	d.t.Log(d.nodes[0].cli("cluster", "auto-split", "on", "--new-node-delay", "1m"))
	var c *carillonv1.GetClusterResponse
	if !pollLong(d.t, func() bool { c = d.nodes[0].status(); return len(c.Shards) == 2*len(d.nodes) && c.Split == nil }) {
		d.t.Fatalf("the cluster has not reached two shards per node: %v", c)
	}
	d.awaitBalance()
}

// awaitPhase waits until the running split has reached or passed a phase. It does not back off, because some phases are very short.
// A split that makes no progress fails, which ends the wait.
func (d *splitDrill) awaitPhase(phase carillonv1.SplitPhase) carillonv1.SplitPhase {
	for ; ; time.Sleep(5 * time.Millisecond) {
		res, err := d.client.GetSplit(d.t.Context(), &carillonv1.GetSplitRequest{})
		if err != nil {
			d.t.Fatal(err)
		}
		if res.Split.GetPhase() >= phase {
			return res.Split.Phase
		}
	}
}

func (d *splitDrill) awaitBalance() {
	var c *carillonv1.GetClusterResponse
	if !pollLong(d.t, func() bool { c = d.nodes[0].status(); return len(c.Nodes) == len(d.nodes) && whole(c) && spread(c) }) {
		d.t.Fatalf("the replicas are not spread over %d nodes: %v", len(d.nodes), c)
	}
}

// requirePending checks that each job that is not due yet is listed once and still waits.
func (d *splitDrill) requirePending(want int) {
	listed := map[string]bool{}
	for job, err := range d.client.ListJobs(d.t.Context(), &carillonv1.ListJobsRequest{Tenant: "pending", PageSize: 1000}) {
		if err != nil || listed[job.Id] {
			d.t.Fatalf("after %d jobs, the list has %v again or fails: %v", len(listed), job, err)
		}
		listed[job.Id] = true
	}
	if len(listed) != want {
		d.t.Errorf("%d pending jobs are listed, want %d", len(listed), want)
	}
	d.nodes[0].awaitStatus("only the pending jobs wait", func(c *carillonv1.GetClusterResponse) bool { return int(c.Backlog.Waiting) == want })
}
