//go:build netns

package integration

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Each partition lasts until jobs of two lease durations have finished.
const (
	partitionLease = 9 * time.Second
	longJobLength  = 2 * partitionLease
)

func TestPartitionsOfThreeNodes(t *testing.T) {
	if !inRouterNamespace(t) {
		return
	}
	f, r := newRoutedFleet(t, 3)
	d := &partitionDrill{drill: f.drill(6), router: r}
	for i, a := range f.nodes {
		b := f.nodes[(i+1)%3]
		d.hold(f.name(a)+" and "+f.name(b)+" are cut", a, func() {
			r.cut(a, b)
			f.awaitServing(f.nodes...)
			a.awaitAlarmState("link-cut", true)
		})
	}
	d.hold("n1 cannot send to n2", f.nodes[1], func() {
		r.drop(f.nodes[0], f.nodes[1])
		f.awaitServing(f.nodes...)
	})
	for _, a := range f.nodes { // One of them leads etcd.
		d.hold(f.name(a)+" is isolated", a, func() {
			r.cut(a, f.others(a)...)
			var both sync.WaitGroup
			defer both.Wait()
			both.Go(func() { f.awaitIsolated(a) })
			f.awaitServing(f.others(a)...)
		})
	}
	d.hold("n1 and n2 restart while they are cut", f.nodes[2], func() {
		r.cut(f.nodes[0], f.nodes[1])
		for _, s := range f.nodes[:2] {
			s.kill()
			s.start()
			f.awaitServing(f.nodes...)
		}
	})
	d.end()
}

// Two of five nodes are clients of etcd, and every node reads some shards from others.
func TestPartitionsOfFiveNodes(t *testing.T) {
	if !inRouterNamespace(t) {
		return
	}
	f, r := newRoutedFleet(t, 5)
	d := &partitionDrill{drill: f.drill(6), router: r}
	d.hold("the nodes form a chain", f.nodes[0], func() {
		for i, s := range f.nodes[:3] {
			r.cut(s, f.nodes[i+2:]...)
		}
		f.awaitServing(f.nodes...)
	})
	d.hold("n1 is isolated", f.nodes[0], func() {
		r.cut(f.nodes[0], f.nodes[1:]...)
		f.awaitServing(f.nodes[1:]...)
		f.awaitIsolated(f.nodes[0])
	})
	d.end()
}

type partitionDrill struct {
	*drill
	router *router
	rounds int
}

// hold gives a worker of each SDK a long job in its only slot at a node, and calls cut. Both jobs must succeed at their first attempt
// before the partition heals.
func (d *partitionDrill) hold(name string, at *server, cut func()) {
	t := d.t
	t.Log("--- " + name)
	d.rounds++
	addrs := []string{at.addr}
	for _, s := range d.others(at) {
		addrs = append(addrs, s.addr)
	}
	jobs := []string{fmt.Sprint("go-", d.rounds), fmt.Sprint("typescript-", d.rounds)}
	defer goWorker(t, strings.Join(addrs, ","), client.WorkerConfig{Queues: jobs[:1], Concurrency: 1}, runLongJob)()
	defer typeScriptWorker(t, strings.Join(addrs, ","), jobs[1])()
	for _, id := range jobs {
		at.create(&carillonv1.JobSpec{Id: id, Queue: id, Schedule: in(0), Lease: durationpb.New(partitionLease)})
		await(t, id+" runs", func() bool { return at.onlyExecution(id).GetState() == leasedState })
	}
	d.k.lateness()
	cut()
	for _, id := range jobs {
		var e *carillonv1.Execution
		await(t, id+" has ended", func() bool { e = d.others(at)[0].onlyExecution(id); return e.GetState() != leasedState })
		if e.GetState() != succeededState || e.GetAttemptsTotal() != 1 {
			t.Fatalf("%s: the worker did not keep its lease: %v", name, e)
		}
	}
	d.awaitFiring(name)
	d.router.heal()
	d.awaitServing(d.nodes...)
	d.awaitWhole(at)
	at.awaitAlarmState("link-cut", false)
	d.awaitFiring("healed")
}

func runLongJob(ctx context.Context, _ *client.Execution) ([]byte, error) {
	select {
	case <-ctx.Done():
	case <-time.After(longJobLength):
	}
	return nil, context.Cause(ctx)
}

// typeScriptWorker is goWorker with runLongJob for the TypeScript client, which must have been built.
func typeScriptWorker(t *testing.T, addrs, queue string) (stop func()) {
	cmd := exec.Command("node", "--input-type=module", "--eval", fmt.Sprintf(`
		import { setTimeout } from "node:timers/promises";
		import { connect, work } from "@carillon-scheduler/client/node";
		await work(connect(), { queues: [%q], concurrency: 1 }, (_, signal) => setTimeout(%d, "", { signal }));`,
		queue, longJobLength.Milliseconds()))
	cmd.Dir, cmd.Env, cmd.Stderr = "../typescript", append(os.Environ(), "CARILLON_ADDR="+addrs), os.Stderr
	p := testserver.Start(t, cmd)
	return func() { _ = p.Kill() }
}
