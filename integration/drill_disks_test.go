//go:build disks

package integration

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// unauditedTenant owns the jobs that are not in the load's ledger.
const unauditedTenant = "unaudited"

// This is the control: without it, the drill of power loss might only be one of crashes.
func TestDisksLoseOnlyUnsyncedWrites(t *testing.T) {
	if !inDiskNamespace(t) {
		return
	}
	disk := newLoopDisk(t)
	path := filepath.Join(disk.dir, "file")
	requireOK(t, atomicfile.Write(path, []byte("synced"), 0o600))
	requireOK(t, disk.use("file", os.O_WRONLY, func(file *os.File) error {
		_, err := file.WriteString("overwritten")
		return err
	}))
	requireOK(t, os.WriteFile(path+"-new", []byte("unsynced"), 0o600))
	disk.cutPower()
	disk.remount()
	if content, err := os.ReadFile(path); string(content) != "synced" {
		t.Errorf("the synced file has %q, %v", content, err)
	}
	if content, err := os.ReadFile(path + "-new"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("the unsynced file has %q, %v", content, err)
	}
}

func TestDisksRefuseFaultsOnAnotherDevice(t *testing.T) {
	if !inDiskNamespace(t) {
		return
	}
	mistaken := loopDisk{t: t, dir: newLoopDisk(t).dir, device: newLoopDisk(t).device}
	if err := mistaken.use(".", os.O_RDONLY, func(*os.File) error { return nil }); err == nil {
		t.Error("the directory of another disk was accepted")
	}
}

func TestDisksLosePower(t *testing.T) {
	if !inDiskNamespace(t) {
		return
	}
	d := startDiskDrill(t)
	for round := range drillRounds(t, 3) {
		leader := d.leader(uint32(round % 2))
		d.cutPower(leader)
		d.load.awaitMore()
		d.restartEnded()

		held := d.load.holdLeases()
		d.load.complete(held[:len(held)/2])
		d.load.create("load") // acknowledged at the last moment
		d.cutPower(d.nodes...)
		d.restartEnded()
		d.load.complete(held[len(held)/2:])
	}
	d.end()
}

func TestDisksFillUp(t *testing.T) {
	if !inDiskNamespace(t) {
		return
	}
	d := startDiskDrill(t)
	leader := d.leader(0)
	d.fillUntilExits(1, leader)
	d.load.awaitMore()
	d.disks[leader].fill()
	if leader.launch(); leader.exitCode() == 0 || !strings.Contains(leader.log.String(), "space") {
		t.Errorf("a start on a full disk must fail and name the cause:\n%s", leader.seen())
	}
	d.disks[leader].free()
	d.restartEnded()

	d.fillUntilExits(2, d.nodes...) // without a majority, the third may have nothing more to write
	for _, disk := range d.disks {
		disk.free()
	}
	d.restartEnded()
	d.end()
}

func TestDisksStall(t *testing.T) {
	if !inDiskNamespace(t) {
		return
	}
	d := startDiskDrill(t)
	victim := d.leader(0)
	var stalls atomic.Int64
	var stop func()
	d.replaceLeader(victim, "stalled", func() {
		stop = d.load.repeat(func(ctx context.Context) {
			d.disks[victim].stall(10 * time.Second)
			stalls.Add(1)
			pauseCtx(ctx, time.Second)
		})
	})
	victim.awaitReason("disk stalls")
	victim.awaitAlarmState("disk-stalled", true)
	var slowest time.Duration
	for goal := stalls.Load() + 3; stalls.Load() < goal; d.load.awaitMore() {
		if code, _ := victim.get("/readyz"); code == http.StatusOK {
			t.Error("the node is ready although its disk keeps stalling")
		}
		began := time.Now()
		victim.awaitJob("job-0")
		slowest = max(slowest, time.Since(began))
	}
	t.Logf("the slowest read at the stalled node took %v", slowest)
	stop()
	victim.awaitAlarmState("disk-stalled", false)
	d.awaitReady()

	victim.claimDuringStall(d.disks)
	d.awaitReady()
	d.end()
}

// A follower that is paused while the other begins to suspect the leader notices the stall 0.8 s later.
func TestDisksStallWhileAFollowerIsLate(t *testing.T) {
	if !inDiskNamespace(t) {
		return
	}
	d := startDiskDrill(t)
	for _, victim := range d.nodes {
		late := d.others(victim)[0]
		var faults sync.WaitGroup
		pauseFollower := func() {
			pauseCtx(t.Context(), 1400*time.Millisecond)
			err := late.Cmd.Process.Signal(syscall.SIGSTOP)
			pauseCtx(t.Context(), 900*time.Millisecond)
			if err := errors.Join(err, late.Cmd.Process.Signal(syscall.SIGCONT)); err != nil {
				t.Error(err)
			}
		}
		d.replaceLeader(victim, "stalled", func() {
			faults.Go(func() { d.disks[victim].stall(10 * time.Second) })
			faults.Go(pauseFollower)
		})
		faults.Wait()
		victim.awaitAlarmState("disk-stalled", false)
		d.load.awaitMore()
	}
	d.end()
}

// A single node stays the leader, so no election extends its leases.
func TestDisksStallUnderASingleNode(t *testing.T) {
	if !inDiskNamespace(t) {
		return
	}
	disk := newLoopDisk(t)
	s := startServer(t, disk.dir, "--shards", "1", "--memtable-bytes", fmt.Sprint(4<<20))
	s.claimDuringStall(map[*server]*loopDisk{s: disk})
	s.wantClean(1, 1)
}

// claimDuringStall lets a job fall due in a stall that is longer than its lease. It must run once, although its worker has a free slot.
func (s *server) claimDuringStall(disks map[*server]*loopDisk) {
	const lease = 8 * time.Second
	var runs atomic.Int64
	config := client.WorkerConfig{Queues: []string{"stalled"}, Concurrency: 2}
	defer goWorker(s.t, s.addr, config, func(ctx context.Context, _ *client.Execution) ([]byte, error) {
		runs.Add(1)
		pauseCtx(ctx, lease)
		return nil, context.Cause(ctx)
	})()
	s.create(&carillonv1.JobSpec{Tenant: unauditedTenant, Id: "stalled", Queue: "stalled", Schedule: in(time.Second), Lease: durationpb.New(lease)})
	var stalls sync.WaitGroup
	for _, disk := range disks {
		stalls.Go(func() { disk.stall(11 * time.Second) })
	}
	stalls.Wait()
	await(s.t, "the job has succeeded", func() bool {
		res, _ := try(s.executions().ListExecutions, &carillonv1.ListExecutionsRequest{Tenant: unauditedTenant, JobId: "stalled"})
		return len(res.GetExecutions()) == 1 && res.Executions[0].State == succeededState
	})
	if runs.Load() != 1 {
		s.t.Errorf("the job ran %d times", runs.Load())
	}
}

// diskDrill is three nodes under a light load, each on a disk of its own.
type diskDrill struct {
	*fleet
	disks map[*server]*loopDisk
	load  *auditedLoad
}

func startDiskDrill(t *testing.T) *diskDrill {
	f := newFleet(t, 3, "--shards", "2", "--memtable-bytes", fmt.Sprint(4<<20), "--log-level", "debug")
	d := &diskDrill{fleet: f, disks: map[*server]*loopDisk{}}
	for _, s := range d.nodes {
		d.disks[s] = newLoopDisk(t)
		s.dir = filepath.Join(d.disks[s].dir, "data")
		t.Cleanup(func() { // before the disk is unmounted
			if s.kill(); t.Failed() && s.log != nil {
				t.Logf("%s:\n%s", d.name(s), s.seen())
			}
		})
	}
	d.start()
	d.awaitControlVoters()
	d.nodes[0].awaitStatus("three voters everywhere", whole)
	d.load = d.startPacedLoad(300 * time.Millisecond)
	return d
}

// cutPower stops the nodes at once, and leaves on their disks only what had been written out.
func (d *diskDrill) cutPower(nodes ...*server) {
	for _, s := range nodes {
		requireOK(d.t, s.Cmd.Process.Kill())
	}
	for _, s := range nodes {
		d.disks[s].cutPower()
	}
	for _, s := range nodes {
		<-s.Exited
		d.disks[s].remount()
	}
}

// fillUntilExits keeps the nodes' disks full until that many nodes have exited for lack of space.
func (d *diskDrill) fillUntilExits(exits int, nodes ...*server) {
	api := d.anywhere()
	await(d.t, "nodes with full disks exit", func() bool {
		for _, s := range nodes {
			d.disks[s].fill()
		}
		// Large jobs use up the space that the logs have preallocated, even if they are rejected.
		_, _ = try(api.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{
			Tenant: unauditedTenant, Schedule: in(time.Hour), Payload: randomPayload(maxPayload),
		}})
		return len(d.ended()) >= exits
	})
	for _, s := range d.ended() {
		d.expectExitForSpace(s)
	}
}

func (d *diskDrill) expectExitForSpace(s *server) {
	if code := s.exitCode(); code != 70 || !strings.Contains(s.log.String(), "no space left on device") {
		d.t.Fatalf("%s exited with code %d", d.name(s), code)
	}
}

func (d *diskDrill) ended() []*server {
	return slices.DeleteFunc(slices.Clone(d.nodes), func(s *server) bool {
		select {
		case <-s.Exited:
			return false
		default:
			return true
		}
	})
}

// restartEnded starts the nodes that have ended, and waits until the whole cluster works again.
func (d *diskDrill) restartEnded() {
	ended, began := d.ended(), time.Now()
	launchAll(ended)
	for _, s := range d.others(ended...) {
		if s.waitReady() != nil { // it may have been exiting when its space was freed
			d.expectExitForSpace(s)
			s.launch()
		}
	}
	d.awaitReady()
	d.t.Logf("restarted %d of the nodes in %v", len(ended), time.Since(began).Round(time.Millisecond))
	d.nodes[0].awaitStatus("three voters everywhere", whole)
	d.load.awaitMore()
}

// end checks the ledger, and compares the replicas.
func (d *diskDrill) end() {
	d.load.finish()
	d.nodes[0].awaitStatus("three voters everywhere", whole)
	d.verify()
}
