package integration

import (
	"cmp"
	"context"
	"fmt"
	"hash/crc32"
	"log/slog"
	"math"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	contestQueue = "contested"
	// contestSpan is for how long workers work, and over how long shares are to hold.
	contestSpan = 10 * time.Second
	// owedTurns is how many turns a party may miss before permits move.
	owedTurns = 8
)

// party is whose jobs they are.
type party struct {
	tenant, key string
	priority    uint32
}

// rivals are a party with an old backlog in all shards, and one with a younger backlog under one {tag}, which is to have share of the starts.
type rivals struct {
	name           string
	spread, tagged party
	// flags are the queue's.
	flags string
	share float64
}

var (
	equalTenants = rivals{name: "tenants", spread: party{tenant: "a"}, tagged: party{tenant: "b"}, share: 0.5}
	equalKeys    = rivals{name: "keys", spread: party{key: "a"}, tagged: party{key: "b"}, share: 0.5}
	urgentRival  = rivals{name: "urgent", spread: party{priority: 5}, tagged: party{priority: 9}, share: 75.0 / 90}
	strictFloor  = rivals{name: "floor", spread: party{priority: 9}, tagged: party{priority: 0}, flags: "--strict --floor 10", share: 0.1}
)

// shareBound is a limit that is what is scarce, for executions that take about so long.
type shareBound struct {
	name string
	// concurrency and rate, a second, are the queue's; tenantRate is the default tenant's.
	concurrency, rate, tenantRate int
	each                          time.Duration
}

var (
	slowSlots   = shareBound{name: "20 of 1 s", concurrency: 20, each: time.Second}
	quickSlots  = shareBound{name: "20 of 0.2 s", concurrency: 20, each: 200 * time.Millisecond}
	queueRate   = shareBound{name: "100 a second", rate: 100, each: 20 * time.Millisecond}
	tenantsRate = shareBound{name: "50 a second of the tenant", tenantRate: 50, each: 20 * time.Millisecond}
	// Of fewer parts a leader of three may have none within a contest: they go round the shards.
	fourParts = shareBound{name: "160 a second of the tenant", tenantRate: 160, each: 20 * time.Millisecond}
)

// perSecond is how many start at most.
func (b shareBound) perSecond() float64 {
	return cmp.Or(float64(b.rate), float64(b.tenantRate), float64(b.concurrency)/b.each.Seconds())
}

type contest struct {
	nodes int
	shareBound
	rivals
}

// TestSharesUnderLimits: a limit takes nobody's share, though its permits are the shards' and a party may be in one of them. With several nodes that
// party has its share of its leader's starts. "make cases" plays all contests.
func TestSharesUnderLimits(t *testing.T) {
	aloneAtFullSize(t)
	var all []contest
	for _, r := range []rivals{equalTenants, equalKeys, urgentRival, strictFloor} {
		for _, b := range []shareBound{slowSlots, quickSlots, queueRate} {
			all = append(all, contest{1, b, r}, contest{3, b, r})
		}
		if r != equalTenants {
			all = append(all, contest{1, tenantsRate, r}, contest{3, fourParts, r})
		}
	}
	for _, c := range testtier.Size([]contest{{1, tenantsRate, urgentRival}, {3, slowSlots, urgentRival}}, all) {
		t.Run(fmt.Sprintf("%d/%s/%s", c.nodes, c.shareBound.name, c.rivals.name), c.play)
	}
}

func (c contest) play(t *testing.T) {
	s, addrs := c.start(t)
	n := int(c.perSecond()*contestSpan.Seconds()) + 200
	s.fill("spread", c.spread, n)
	s.fill("{tagged}", c.tagged, n)
	await(t, "all of it is ready", func() bool { return s.backlog().GetReady() == uint64(2*n) })
	before := s.status().GetShards()
	c.work(t, addrs)
	started := c.started(s)
	tagged := 0
	for _, e := range started {
		if strings.HasPrefix(e.GetJobId(), "{") {
			tagged++
		}
	}
	atLeader := startedAtLeaderOfFullest(before, s.status().GetShards())
	most, average := leasedOf(started)
	used := float64(len(started)) / contestSpan.Seconds() / c.perSecond()
	if c.concurrency > 0 {
		used = average / float64(c.concurrency)
	}
	share := c.share * float64(atLeader)
	t.Logf("of %d starts %d were at its leader, and %d the tagged party's, whose share is %.0f; %.0f %% of the limit were used", len(started), atLeader, tagged, share, 100*used)
	if tagged == 0 || math.Abs(float64(tagged)-share) > max(share/10, owedTurns) {
		t.Errorf("the tagged party had %d starts, want %.0f", tagged, share)
	}
	// Utilization depends on the machine's speed. TestSharesHoldUnderLimits in node/dispatch checks it on a virtual clock.
	if used > 1.1 || c.concurrency > 0 && most > c.concurrency {
		t.Errorf("%.0f %% of the limit were used, and %d leased at once", 100*used, most)
	}
}

// start starts the nodes and sets the limit.
func (c contest) start(t *testing.T) (first *server, addrs []string) {
	if c.nodes == 1 {
		first = startServer(t, "")
		addrs = []string{first.addr}
	} else {
		f := startFleet(t, c.nodes)
		first = f.nodes[0]
		first.awaitStatus("three voters everywhere, and even leaders", func(c *carillonv1.GetClusterResponse) bool {
			return whole(c) && !slices.ContainsFunc(c.GetNodes(), func(n *carillonv1.Node) bool { return n.GetShardsLed() > 6 })
		})
		for _, node := range f.nodes {
			addrs = append(addrs, node.addr)
		}
	}
	command := fmt.Sprintf("queues create %s --concurrency %d %s", contestQueue, c.concurrency, c.flags)
	if c.rate > 0 {
		command += fmt.Sprintf(" --rate %d/s", c.rate)
	}
	first.cli(strings.Fields(command)...)
	if c.tenantRate > 0 {
		first.cli("tenants", "create", "default", "--rate", fmt.Sprint(c.tenantRate, "/s"))
	}
	return first, addrs
}

// fill makes n jobs of a party due at once, whose ids begin with prefix.
func (s *server) fill(prefix string, p party, n int) {
	s.t.Helper()
	s.createMany(n, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{
			Id: fmt.Sprint(prefix, "-", i), Tenant: p.tenant, Queue: contestQueue, Priority: &p.priority, FairnessKey: p.key, Schedule: in(0),
		}
	})
}

// startedAtLeaderOfFullest is how many fewer are ready in the shards of the node that led the one with the most.
func startedAtLeaderOfFullest(before, after []*carillonv1.Shard) (n uint64) {
	fullest := slices.MaxFunc(before, func(x, y *carillonv1.Shard) int {
		return cmp.Compare(x.GetBacklog().GetReady(), y.GetBacklog().GetReady())
	})
	for i, sh := range before {
		if sh.GetLeader() == fullest.GetLeader() {
			n += sh.GetBacklog().GetReady() - after[i].GetBacklog().GetReady()
		}
	}
	return n
}

// work runs executions for the span of a contest, with more workers than the limit allows. Each takes its time within a quarter, by its id.
func (c contest) work(t *testing.T, addrs []string) {
	t.Helper()
	cl := goClient(t, addrs...)
	ctx, stop := context.WithTimeout(t.Context(), contestSpan)
	defer stop()
	config := client.WorkerConfig{Queues: []string{contestQueue}, Concurrency: 60, Logger: slog.New(slog.DiscardHandler)}
	err := client.NewWorker(cl, config, func(ctx context.Context, e *client.Execution) ([]byte, error) {
		select {
		case <-ctx.Done():
		case <-time.After(c.each*3/4 + c.each*time.Duration(crc32.ChecksumIEEE([]byte(e.JobID))%50)/100):
		}
		return nil, nil
	}).Run(ctx)
	if err != nil {
		t.Fatal(err)
	}
}

// started are the executions of both parties that have had a worker.
func (c contest) started(s *server) (started []*carillonv1.Execution) {
	for _, tenant := range slices.Compact([]string{c.spread.tenant, c.tagged.tenant}) {
		started = append(started, s.list(&carillonv1.ListExecutionsRequest{Tenant: tenant, Queue: contestQueue, PageSize: 1000})...)
	}
	return slices.DeleteFunc(started, func(e *carillonv1.Execution) bool { return len(e.GetAttempts()) == 0 })
}
