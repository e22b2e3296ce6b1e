//go:build upgrade

package integration

import (
	"bytes"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The same worker program is built with the released Go SDK and with the current one. Orders begin with the released one.
// After the servers' upgrade they pass from one SDK to the other and back, and each of their steps must run once.
func TestRollingUpgradeFromTheReleaseMixesBothSDKs(t *testing.T) {
	f := newFleet(t, 3, "--shards", "2", "--raise-level-after", "2s")
	source := filepath.Dir(f.startRelease())
	o := &mixedOrders{suspendedJobs: &suspendedJobs{fleet: f, client: f.failoverClient()}}
	released, current := o.build(source), o.build("..")

	o.with(func() {
		o.begin("parallel", "a", "b")
		o.begin("sequential", "c", "d")
		o.approve("c")
		o.deliver("c")
	}, released)

	for _, s := range f.nodes {
		f.upgradeNode(s, func() {})
	}
	await(t, "every shard is at the newest level", func() bool { return f.levels() == fmt.Sprint(bound.MaxLevel) })
	o.with(func() {
		o.approve("a", "d")
		o.deliver("d")
		o.begin("parallel", "e")
	}, current)
	o.with(func() {
		o.approve("b", "e")
		o.deliver("a", "e")
	}, released)
	shared := strings.Fields("f g h i j k l m")
	o.with(func() {
		o.begin("parallel", shared...)
		o.approve(shared...)
		o.deliver(append(shared, "b")...)
	}, released, current)
	for _, id := range append(shared, "a", "b", "c", "d", "e") {
		o.expectSteps(id, "charge", "close", "invoice", "remind", "ship")
	}
	f.verify()
}

// mixedOrders runs the orders of testdata/durable_worker.
type mixedOrders struct {
	*suspendedJobs
	// output is that of all the workers that have stopped.
	output bytes.Buffer
}

// build builds the worker with the SDK in a source tree, and returns its path.
func (o *mixedOrders) build(source string) string {
	program, err := filepath.Abs("testdata/durable_worker/main.go")
	if err != nil {
		o.t.Fatal(err)
	}
	worker := filepath.Join(o.t.TempDir(), "worker")
	cmd := exec.Command("go", "build", "-buildvcs=false", "-o", worker, program)
	cmd.Dir = source
	if out, err := cmd.CombinedOutput(); err != nil {
		o.t.Fatalf("build the worker in %s: %v\n%s", source, err, out)
	}
	return worker
}

// with runs the workers for the duration of work.
func (o *mixedOrders) with(work func(), workers ...string) {
	for i, worker := range workers {
		var output bytes.Buffer
		cmd := exec.Command(worker, o.nodes[i].addr, durableQueue)
		cmd.Stdout, cmd.Stderr = &output, o.t.Output()
		if err := cmd.Start(); err != nil {
			o.t.Fatal(err)
		}
		defer func() {
			_ = cmd.Process.Signal(syscall.SIGTERM) // Wait reports a worker that has ended already.
			if err := cmd.Wait(); err != nil {
				o.t.Errorf("a worker ended with %v", err)
			}
			o.output.Write(output.Bytes())
		}()
	}
	work()
}

// begin creates orders, and waits until they can only wait for their approval.
func (o *mixedOrders) begin(payload string, ids ...string) {
	for _, id := range ids {
		o.create(id, payload)
	}
	o.awaitEntries(ids, "remind", "invoice", "approved")
}

func (o *mixedOrders) approve(ids ...string) {
	o.signalAll(ids, "approved")
	o.awaitEntries(ids, "delivered")
}

func (o *mixedOrders) deliver(ids ...string) {
	o.signalAll(ids, "delivered")
	for _, id := range ids {
		o.expectResult(id, "")
	}
}

func (o *mixedOrders) signalAll(ids []string, name string) {
	for _, id := range ids {
		if _, err := o.client.SignalJob(o.t.Context(), &carillonv1.SignalJobRequest{Id: id, Name: name}); err != nil {
			o.t.Fatalf("signal %s: %v", id, err)
		}
	}
}

// awaitEntries waits until the orders are suspended with the named entries in their journals.
func (o *mixedOrders) awaitEntries(ids []string, names ...string) {
	for _, id := range ids {
		o.awaitExecution(id, fmt.Sprint("has recorded ", names), func(e *carillonv1.Execution) bool {
			missing := slices.Clone(names)
			for entry := range o.client.GetJournal(o.t.Context(), &carillonv1.GetJournalRequest{Id: e.GetId()}) { // repeated after an error
				missing = slices.DeleteFunc(missing, func(name string) bool { return name == entry.GetName() })
			}
			return len(missing) == 0 && e.GetSuspension() != nil
		})
	}
}

// expectSteps checks which functions have been called for an order, in alphabetical order.
func (o *mixedOrders) expectSteps(id string, want ...string) {
	o.t.Helper()
	var got []string
	for line := range strings.Lines(o.output.String()) {
		if step, ok := strings.CutPrefix(strings.TrimSpace(line), id+" "); ok {
			got = append(got, step)
		}
	}
	slices.Sort(got)
	if !slices.Equal(got, want) {
		o.t.Errorf("order %s ran the steps %q, want %q", id, got, want)
	}
}
