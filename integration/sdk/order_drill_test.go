//go:build sdks && applications

package sdk

import (
	"database/sql"
	"flag"
	"fmt"
	"os/exec"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/dburl"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var ordersPerFault = flag.Int("orders-per-fault", 125, "the orders that TestOrderDrill places at its start and before each fault")

// TestOrderDrill runs 1,000 orders through the durable steps of the Go, Node and FastAPI examples. Their workers share a queue and a
// database, so an order continues in any language. The orders take turns at orderPlans. Each fault comes while orders are suspended, and
// while every worker has a step that is committed but not recorded. Run it with make drill-orders.
func TestOrderDrill(t *testing.T) {
	defer testdb.Stop()
	d := newOrderDrill(t)
	d.startWorkers()
	d.placeOrders(*ordersPerFault)
	began := time.Now()
	d.inject("kill the workers", d.killWorkers)
	d.inject("kill a leader", d.killLeader)
	d.inject("split a shard", d.split)
	d.inject("kill a leader", d.killLeader)
	d.inject("deploy version 2", d.deploy)
	d.inject("kill the workers", d.killWorkers)
	d.inject("kill the workers and a leader", func(resume func()) {
		d.killWorkers(func() {})
		d.killLeader(resume)
	})
	d.decide(d.placed)
	for i := range d.placed {
		d.awaitRun(d.execution(orderID(i)).GetId())
	}
	t.Logf("%d orders ended after %v", d.placed, time.Since(began).Round(time.Second))
	for _, w := range d.workers {
		w.terminate(t)
		w.awaitSuccess(t)
	}
	d.lateSignals.Wait()
	d.verify()
	runCLI(t, d.nodes[0], "cluster", "verify")
}

type orderDrill struct {
	observer
	nodes    []string
	servers  map[string]*launch.Server
	db       *sql.DB
	bookings *bookingLog
	// installed has both versions of each shop, and version is the deployed one: 1 or 2.
	installed map[string][2]version
	version   int
	workers   []*shopWorker
	// killed has the process ids of the killed workers.
	killed []int
	// The orders below decided have had what their plan does while they wait.
	placed, decided int
	// lateSignals are those that are timed to meet an order's timer.
	lateSignals sync.WaitGroup
}

func newOrderDrill(t *testing.T) *orderDrill {
	nodes, servers := startCluster(t)
	db, url := testdb.New(t, dburl.PostgreSQL)
	installed := map[string][2]version{}
	for _, shop := range orderShops {
		first, second := shop.installVersions(t, "DATABASE_URL="+url, "CARILLON_ADDR="+strings.Join(nodes, ","))
		installed[shop.name] = [2]version{first, second}
	}
	installed["go"][0].run("bin/shop migrate")
	d := &orderDrill{
		observer: observe(t, nodes...), nodes: nodes, servers: servers, db: db, bookings: newBookingLog(), installed: installed, version: 1,
	}
	t.Cleanup(d.lateSignals.Wait)
	return d
}

func (d *orderDrill) startWorkers() {
	d.workers = nil
	for shop, versions := range d.installed {
		d.workers = append(d.workers, d.bookings.startWorker(versions[d.version-1], shop, d.version, d.react))
	}
}

// inject places more orders, and calls fault while every worker has paused steps. The fault must resume them.
func (d *orderDrill) inject(name string, fault func(resume func())) {
	earlier := d.placed
	await(d.t, "many orders wait for their signal", func() bool { return d.suspensions()["signal"] >= *ordersPerFault/4 })
	resume := d.bookings.pause()
	d.placeOrders(*ordersPerFault)
	var paused int32
	for _, w := range d.workers {
		await(d.t, "each worker has a paused step", func() bool { return w.paused.Load() > 0 })
		paused += w.paused.Load()
	}
	d.t.Logf("%s: %d steps are committed but not recorded, and orders are suspended for %v", name, paused, d.suspensions())
	fault(resume)
	d.decide(earlier)
}

// suspensions counts the suspended orders by what they wait for.
func (d *orderDrill) suspensions() map[string]int {
	counts := map[string]int{}
	for e, err := range d.client.ListExecutions(d.t.Context(), &carillonv1.ListExecutionsRequest{
		State: carillonv1.ExecutionState_EXECUTION_STATE_RETRYING, Suspended: new(true), PageSize: 1000,
	}) {
		check(d.t, err)
		switch s := e.GetSuspension(); {
		case len(s.GetSignals()) > 0:
			counts["signal"]++
		case s.GetChildren() > 0:
			counts["children"]++
		default:
			counts["timer"]++
		}
	}
	return counts
}

func (d *orderDrill) killWorkers(resume func()) {
	for _, w := range d.workers {
		check(d.t, w.Kill())
		d.killed = append(d.killed, w.Cmd.Process.Pid)
	}
	resume()
	d.startWorkers()
}

// failedWithItsWorker reports whether an attempt was failed by the lease process of a killed Python worker, which does not let leases
// expire. The error depends on whether the task reacts to its interruption before its own process is killed.
func (d *orderDrill) failedWithItsWorker(a *carillonv1.Attempt) bool {
	wasKilled := slices.ContainsFunc(d.killed, func(pid int) bool { return strings.HasSuffix(a.GetWorker(), fmt.Sprint("-", pid)) })
	return wasKilled && (a.GetError() == "the task's process was killed (lease_lost)" || a.GetError() == "interrupted: lease_lost")
}

// killLeader kills the node that leads the latest order's shard, and restarts it once another has taken over.
func (d *orderDrill) killLeader(resume func()) {
	latest := orderID(d.placed - 1)
	name := d.leaderOf(latest)
	check(d.t, d.servers[name].Kill())
	resume()
	await(d.t, "another node leads", func() bool { return d.leaderOf(latest) != name })
	testserver.Run(d.t, d.servers[name])
}

// split repeats the command, because a cluster refuses it while a replica catches up.
func (d *orderDrill) split(resume func()) {
	await(d.t, "shard 1 is split", func() bool {
		output, err := exec.Command(testserver.Binary(d.t), "cluster", "split", "1", "--addr", d.nodes[0]).CombinedOutput()
		d.t.Log(strings.TrimSpace(string(output)))
		return err == nil
	})
	resume()
}

func (d *orderDrill) deploy(resume func()) {
	old := d.workers
	d.version = 2
	d.startWorkers()
	for _, w := range old {
		w.terminate(d.t)
	}
	resume()
	for _, w := range old {
		w.awaitSuccess(d.t)
	}
}
