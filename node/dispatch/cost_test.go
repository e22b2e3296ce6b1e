//go:build !race

// The race detector allocates, which would change the counts.

package dispatch_test

import (
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/store"
)

// costs counts the work of a leader: what the loader and the state machine ask of the storage engine, and what the dispatcher allocates.
type costs struct{ pointReads, seeks, keyWrites, allocations float64 }

func (c costs) exceed(most costs) bool {
	return c.pointReads > most.pointReads || c.seeks > most.seeks || c.keyWrites > most.keyWrites || c.allocations > most.allocations
}

// countingRows counts the loader's reads.
type countingRows struct {
	dispatch.Rows
	costs *costs
}

func (r countingRows) Get(key []byte) ([]byte, bool) {
	r.costs.pointReads++
	return r.Rows.Get(key)
}

func (r countingRows) Scan(start, end []byte, fn func(key, value []byte) bool) {
	r.costs.seeks++
	r.Rows.Scan(start, end, fn)
}

// countingNode is a saturated leader of one shard with a worker that always wants more.
type countingNode struct {
	*host
	t     *testing.T
	clock time.Time
	costs costs
}

func (n *countingNode) Rows(shard uint32) dispatch.Rows {
	return countingRows{n.host.Rows(shard), &n.costs}
}

func newCountingNode(t *testing.T, cfg dispatch.Config) *countingNode {
	n := &countingNode{t: t, clock: time.Unix(1_700_000_000, 0)}
	cfg.Clock = func() time.Time { return n.clock }
	n.host = newWorld(t, 1, cfg, cfg.Clock).host
	n.shards[0].rows = store.NewShard(n.engine, 0, store.NewCache(8<<20, keys.KindReady, keys.KindLeased))
	var err error
	if n.d, err = dispatch.New(cfg, n); err != nil {
		t.Fatal(err)
	}
	n.d.SetBusy(true)
	n.lead(n.shards[0])
	return n
}

// inDispatcher counts the allocations of fn.
func (n *countingNode) inDispatcher(fn func()) {
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	fn()
	runtime.ReadMemStats(&after)
	n.costs.allocations += float64(after.Mallocs - before.Mallocs)
}

// step loads, plans and applies one entry, in which it tells the store of the timers to read as a replica does.
func (n *countingNode) step() {
	n.inDispatcher(func() {
		for more, err := true, error(nil); more; {
			if more, err = n.d.Load(n.t.Context()); err != nil {
				n.t.Fatal(err)
			}
		}
		n.d.Plan()
	})
	sh, entry := n.shards[0], n.mailbox
	n.mailbox = nil
	first, last, timers := string([]byte{keys.KindTimer + 1}), "", 0
	for _, p := range entry {
		for _, key := range append(p.cmd.GetClaim().GetPicks(), p.cmd.GetAdvance().GetTimers()...) {
			if key[0] == keys.KindTimer {
				first, last, timers = min(first, string(key)), max(last, string(key)), timers+1
			}
		}
	}
	sh.rows.ReadTimers([]byte(first), []byte(last), timers)
	before := sh.rows.Counters()
	report := n.apply(sh, entry)
	after := sh.rows.Counters()
	n.costs.pointReads += float64(after.Gets - before.Gets)
	n.costs.seeks += float64(after.Scans - before.Scans)
	n.costs.keyWrites += float64(after.KeyWrites - before.KeyWrites)
	n.clock = n.clock.Add(10 * time.Millisecond)
	n.inDispatcher(report)
}

// run completes that many jobs, in claims of 500.
func (n *countingNode) run(jobs int, queues []string) {
	for claim := 0; jobs > 0; claim++ {
		request := backend.PollRequest{ClaimID: fmt.Sprint(claim), Worker: "w", Queues: queues, Max: min(jobs, 500), Wait: time.Hour}
		leases, waiter, err := n.d.Begin(request)
		if err != nil {
			n.t.Fatal(err)
		}
		for isOver, began := waiter == nil, n.clock; !isOver; leases, isOver = waiter.Over() {
			if n.clock.Sub(began) > time.Second {
				n.t.Fatalf("%d jobs did not start", jobs)
			}
			n.step()
		}
		done := &storagev1.Completions{}
		for _, e := range leases {
			done.Items = append(done.Items, &storagev1.Completion{
				ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED,
			})
		}
		n.Propose(0, &storagev1.Command{Completions: done}, func(result.Result, error) {})
		jobs -= len(leases)
	}
	n.step()
}

// A late job takes the same key writes as one that is on time (see TestKeyBudget in package fsm), unless it became a ready row first.
// Its other costs must not depend on the number of flows. The memory limits are scaled down with the backlog.
func TestTheCostsOfABacklogWithManyFlows(t *testing.T) {
	const tenants, each, late = 100, 15, 18 * time.Second
	queues := []string{"q0", "q1", "q2", "q3", "q4", "q5", "q6", "q7"}
	const jobs = tenants * 8 * each
	for name, c := range map[string]struct {
		config dispatch.Config
		every  time.Duration
		runs   int
		// spills means that the jobs fall due while there are no workers.
		spills bool
		most   costs
	}{
		"one-shot jobs":     {dispatch.Config{MaxReady: 8192}, 0, 1, false, costs{0.01, 0.02, 4.05, 6}},
		"recurring jobs":    {dispatch.Config{MaxReady: 8192}, late / 3, 3, false, costs{1.01, 0.02, 6.05, 4.5}},
		"ready rows":        {dispatch.Config{MaxReady: 16384}, 0, 1, true, costs{0.05, 0.2, 6.05, 8.5}},
		"ten times the set": {dispatch.Config{MaxReady: 16384, MaxTimers: jobs / 10}, 0, 1, false, costs{0.05, 0.1, 6.05, 10}},
	} {
		t.Run(name, func(t *testing.T) {
			n, all := newCountingNode(t, c.config), numbered(jobs, job{in: time.Hour, every: c.every})
			for i := range all {
				all[i].tenant, all[i].queue = fmt.Sprint("t", i%tenants), queues[i/tenants%len(queues)]
				if spread := late / 3 * time.Duration(i*7919%jobs) / jobs; c.every > 0 {
					all[i].jitter = spread
				} else {
					all[i].in += spread
				}
			}
			for items := n.createItems(all)[0]; len(items) > 0; items = items[bound.MaxBatch:] {
				n.Propose(0, &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: items[:bound.MaxBatch]}}, func(result.Result, error) {})
				n.step()
			}
			n.clock, n.costs = n.clock.Add(time.Hour+late), costs{}
			for c.spills && n.readyRows.Load() < jobs {
				n.step()
			}
			n.run(jobs*c.runs, queues)
			runs := float64(jobs * c.runs)
			got := costs{n.costs.pointReads / runs, n.costs.seeks / runs, n.costs.keyWrites / runs, n.costs.allocations / runs}
			t.Logf("each job costs %+.3v", got)
			if got.exceed(c.most) {
				t.Errorf("that is more than %+v", c.most)
			}
		})
	}
}

func TestAChangeOfSettingsReadsOnlyItsOwnRows(t *testing.T) {
	n := newCountingNode(t, dispatch.Config{})
	put := func(name string, version uint64) {
		limits := &storagev1.Limits{Era: version, Concurrency: uint32(version)}
		for _, cmd := range []*storagev1.Command{
			{PutQueue: &storagev1.QueueSettings{Name: name, Version: version, Limits: limits}},
			{PutTenant: &storagev1.TenantSettings{Name: name, Version: version, Weight: 1 + uint32(version)}},
		} {
			n.Propose(0, cmd, func(result.Result, error) {})
		}
	}
	for i := range 200 {
		put(fmt.Sprint("n", i), 1)
	}
	n.step()
	n.step()
	n.costs = costs{}
	put("n7", 2)
	n.step()
	n.step()
	if n.costs.pointReads > 8 || n.costs.seeks > 0 {
		t.Errorf("changing a queue and a tenant cost %+v", n.costs)
	}
}
