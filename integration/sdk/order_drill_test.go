//go:build sdks && applications

package sdk

import (
	"database/sql"
	"fmt"
	"maps"
	"os/exec"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/dburl"
	"github.com/carillon-scheduler/carillon/internal/testbinary"
	"github.com/carillon-scheduler/carillon/internal/testdb"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	ordersPerFault = 125
	returnPeriod   = 10 * time.Second
)

// TestOrderDrill runs 1,000 orders through the durable steps of the Go, Node and FastAPI examples. Their workers share a queue and a
// database, so an order continues in any language. Each fault comes while orders are suspended, and while every worker has a step that
// is committed but not recorded. Run it with make drill-orders.
func TestOrderDrill(t *testing.T) {
	defer testdb.Stop()
	d := newOrderDrill(t)
	d.startWorkers()
	d.placeOrders(ordersPerFault)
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
	d.verify()
	runCLI(t, d.nodes[0], "cluster", "verify")
}

type orderDrill struct {
	observer
	nodes    []string
	servers  map[string]server
	db       *sql.DB
	bookings *bookingLog
	// installed has both versions of each shop, and version is the deployed one: 1 or 2.
	installed map[string][2]version
	version   int
	workers   []*shopWorker
	// killed has the process ids of the killed workers.
	killed []int
	// The orders below decided have had their signal.
	placed, decided int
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
	return &orderDrill{observer: observe(t, nodes...), nodes: nodes, servers: servers, db: db, bookings: newBookingLog(), installed: installed, version: 1}
}

func orderID(i int) string  { return fmt.Sprint("order-", i) }
func isApproved(i int) bool { return i%10 != 0 }

func (d *orderDrill) startWorkers() {
	d.workers = nil
	for shop, versions := range d.installed {
		d.workers = append(d.workers, d.bookings.startWorker(versions[d.version-1], shop, d.version))
	}
}

// placeOrders signals every third order at once, which is usually before its wait.
func (d *orderDrill) placeOrders(count int) {
	for range count {
		id := orderID(d.placed)
		// All three kills of the workers may hit one step.
		job := client.Job{ID: id, Payload: fmt.Appendf(nil, `{"order":%q,"items":["book","pen"]}`, id), Retry: &client.RetryPolicy{MaxAttempts: 10, MaxLost: 10}}
		if d.createKind(job, "fulfil"); d.placed%3 == 0 {
			d.signal(id, "approved", fmt.Sprint(isApproved(d.placed)))
		}
		d.placed++
	}
}

// decide signals the orders below end, which repeats the early signals.
func (d *orderDrill) decide(end int) {
	for ; d.decided < end; d.decided++ {
		d.signal(orderID(d.decided), "approved", fmt.Sprint(isApproved(d.decided)))
	}
}

// inject places more orders, and calls fault while every worker has paused steps. The fault must resume them.
func (d *orderDrill) inject(name string, fault func(resume func())) {
	earlier := d.placed
	await(d.t, "many orders wait for their signal", func() bool {
		return len(slices.DeleteFunc(d.suspensions(), func(name string) bool { return name != "approved" })) >= ordersPerFault/3
	})
	resume := d.bookings.pause()
	d.placeOrders(ordersPerFault)
	var paused int32
	for _, w := range d.workers {
		await(d.t, "each worker has a paused step", func() bool { return w.paused.Load() > 0 })
		paused += w.paused.Load()
	}
	suspended := map[string]int{}
	for _, name := range d.suspensions() {
		suspended[strings.TrimRight(name, " 01")]++
	}
	d.t.Logf("%s: %d steps are committed but not recorded, and orders are suspended at %v", name, paused, suspended)
	fault(resume)
	d.decide(earlier)
}

// suspensions returns the entry that each suspended order waits for.
func (d *orderDrill) suspensions() (names []string) {
	for e, err := range d.client.ListExecutions(d.t.Context(), &carillonv1.ListExecutionsRequest{
		State: carillonv1.ExecutionState_EXECUTION_STATE_RETRYING, Suspended: new(true), PageSize: 1000,
	}) {
		check(d.t, err)
		names = append(names, e.GetSuspension().GetName())
	}
	return names
}

func (d *orderDrill) killWorkers(resume func()) {
	for _, w := range d.workers {
		w.kill(d.t)
		d.killed = append(d.killed, w.cmd.Process.Pid)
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
	d.servers[name].kill(d.t)
	resume()
	await(d.t, "another node leads", func() bool { return d.leaderOf(latest) != name })
	args := d.servers[name].cmd.Args
	cmd := exec.Command(args[0], args[1:]...)
	exited, _ := startCommand(d.t, cmd)
	d.servers[name] = server{cmd, exited}
	awaitReady(d.t, args[slices.Index(args, "--listen")+1], exited)
}

// split repeats the command, because a cluster refuses it while a replica catches up.
func (d *orderDrill) split(resume func()) {
	await(d.t, "shard 1 is split", func() bool {
		output, err := exec.Command(testbinary.Path(d.t), "cluster", "split", "1", "--addr", d.nodes[0]).CombinedOutput()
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

// ledger returns the id of each effect's row.
func (d *orderDrill) ledger() map[effect]string {
	rows, err := d.db.Query("SELECT order_id, action, id FROM ledger")
	check(d.t, err)
	defer rows.Close()
	ids := map[effect]string{}
	for rows.Next() {
		var e effect
		var id string
		if check(d.t, rows.Scan(&e.Order, &e.Action, &id)); ids[e] != "" {
			d.t.Errorf("%v was applied twice", e)
		}
		ids[e] = id
	}
	check(d.t, rows.Err())
	return ids
}

func (d *orderDrill) verify() {
	ledger, counts := d.ledger(), map[string]int{}
	for i := range d.placed {
		d.verifyOrder(i, ledger, counts)
	}
	if jobs := d.countJobs(); len(ledger) != counts["effects"] || jobs != d.placed+counts["children"] {
		d.t.Errorf("there are %d effects and %d jobs", len(ledger), jobs)
	}
	for _, what := range slices.Sorted(maps.Keys(counts)) {
		d.t.Logf("%5d %s", counts[what], what)
	}
	required := []string{"orders that gained the added step", "signals before their wait", "attempts with OUTCOME_LOST"}
	for _, shop := range orderShops {
		required = append(required, "steps recorded by "+shop.name, "steps committed but not recorded by "+shop.name)
	}
	for _, what := range required {
		if counts[what] == 0 {
			d.t.Errorf("the drill had no %s", what)
		}
	}
}

// verifyOrder compares an order's journal with the ledger and the bookings, and adds to counts.
func (d *orderDrill) verifyOrder(i int, ledger map[effect]string, counts map[string]int) {
	id, last, actions := orderID(i), "refund", map[string]string{"charge": "charge"} // by entry
	if isApproved(i) {
		last, actions["parcel 0"], actions["parcel 1"] = "settle", "ship book", "ship pen"
	}
	actions[last] = last
	ranIn := func(version int, action string) bool {
		return slices.ContainsFunc(d.bookings.of(effect{id, action}), func(b booking) bool { return b.version == version })
	}
	if ranIn(2, last) || ranIn(2, "notify") {
		if actions["notify"] = "notify"; ranIn(1, "charge") {
			counts["orders that gained the added step"]++
		}
	}
	e := d.execution(id)
	if e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
		d.t.Errorf("%s is %s: %s", id, record(e), e.GetError())
	}
	for _, a := range e.GetAttempts() {
		counts["attempts with "+a.GetOutcome().String()]++
		if a.GetOutcome() == carillonv1.Outcome_OUTCOME_FAILED && !d.failedWithItsWorker(a) {
			d.t.Errorf("a fault failed an attempt of %s: %v", id, a)
		}
	}
	entries := map[string]*carillonv1.JournalEntry{}
	for _, entry := range d.journal(e) {
		if entry.GetKind() != carillonv1.JournalKind_JOURNAL_KIND_SIGNAL {
			entries[entry.GetName()] = entry
		} else if entries["approved"] == nil {
			counts["signals before their wait"]++
		}
	}
	if slept := entries[last].GetCreateTime().AsTime().Sub(entries["return period"].GetCreateTime().AsTime()); isApproved(i) && slept < returnPeriod {
		d.t.Errorf("%s slept for only %v", id, slept)
	}
	for name, action := range actions {
		counts["effects"]++
		switch entry, row := entries[name], ledger[effect{id, action}]; {
		case row == "" || string(entry.GetResult()) != row:
			d.t.Errorf("%s: %s has the row %q and the entry %v", id, action, row, entry)
		case entry.GetKind() == carillonv1.JournalKind_JOURNAL_KIND_CHILD:
			counts["children"]++
		default:
			d.verifyRuns(entry, d.bookings.of(effect{id, action}), counts)
		}
	}
}

// verifyRuns checks that a function ran once in the attempt that recorded it, and never later.
func (d *orderDrill) verifyRuns(entry *carillonv1.JournalEntry, runs []booking, counts map[string]int) {
	var attempts []uint32
	for _, b := range runs {
		if b.Attempt < entry.GetAttempt() {
			counts["steps committed but not recorded by "+b.shop]++
		} else {
			counts["steps recorded by "+b.shop]++
			attempts = append(attempts, b.Attempt)
		}
	}
	if !slices.Equal(attempts, []uint32{entry.GetAttempt()}) {
		d.t.Errorf("attempt %d recorded a step whose runs are %+v", entry.GetAttempt(), runs)
	}
}
