package integration

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Every node is stopped gracefully and started again, one after the other, under load. It hands its shards over before it exits.
func TestDrillRollingRestart(t *testing.T) {
	parallel(t)
	d := startFleet(t, 3, "--shards", "4", "--log-level", "debug").drill(4)
	transfer := regexp.MustCompile(`shard=.* starts to transfer leadership`)
	handovers := 0
	for i := range drillRounds(t, len(d.nodes)) {
		s := d.nodes[i%len(d.nodes)]
		s.log.Reset()
		s.stopCleanly()
		if transfer.MatchString(s.log.String()) {
			handovers++
		}
		d.awaitFiring(d.name(s) + " stops")
		s.start()
		d.awaitWhole(s)
	}
	// A node may lead nothing when it stops.
	if handovers == 0 {
		t.Error("no node handed over a shard when it stopped")
	}
	d.end()
}

// The leader is killed in the moment in which a worker has got something: what it committed stands, the lease is good under
// the next leader, and nobody gets the execution a second time.
func TestDrillLeaderKilledAfterItCommitted(t *testing.T) {
	parallel(t)
	rng := rand.New(rand.NewPCG(drillSeed(t), 0))
	d := startDefaultFleet(t, 3).drill(2)
	for i := range drillRounds(t, 1) {
		leader := d.leader(0)
		at := d.others(leader)[rng.IntN(2)]
		id := fmt.Sprint("fired-", i)
		at.create(&carillonv1.JobSpec{Id: id, Queue: "fired", Schedule: in(time.Second), Lease: durationpb.New(time.Minute)})
		lease := at.claimOne("w", "fired")
		leader.kill()
		killed := time.Now()
		outcome, err := d.insistOn(at, succeeded(lease, "w", "once"))
		if err != nil || outcome != succeededState {
			t.Errorf("%s, held across the failover: %v, %v", id, outcome, err)
		}
		t.Logf("completed under the next leader %v after the kill", time.Since(killed).Round(time.Millisecond))
		d.awaitLeaders(at, leader)
		d.awaitFiring("leader killed")
		at.nothing("fired")
		leader.start()
		d.awaitWhole(leader)
		if e := leader.execution(lease.GetExecutionId()); e.GetState() != succeededState || string(e.GetResult()) != "once" || e.GetAttemptsTotal() != 1 {
			t.Errorf("%s is %v", id, e)
		}
	}
	d.endAndReconcile()
}

// insistOn completes at a node until it is answered.
func (f *fleet) insistOn(s *server, req *carillonv1.CompleteExecutionRequest) (carillonv1.ExecutionState, error) {
	res, err := insist(f.t.Context(), unaryOf(s.workers().CompleteExecution, req))
	return res.GetState(), err
}

// The leader is frozen, others are elected, it thaws: what it believed to lead is refused in its old epoch, and so are the
// tokens of workers whose leases have ended meanwhile.
func TestDrillLeaderIsFrozen(t *testing.T) {
	parallel(t)
	d := startDefaultFleet(t, 3).drill(2)
	for i := range drillRounds(t, 1) {
		d.freeze(i)
	}
	d.endAndReconcile()
}

// freeze is one election while the leader is frozen.
func (d *drill) freeze(round int) {
	d.t.Helper()
	leader := d.leader(0)
	other := d.others(leader)[0]
	held, changed := fmt.Sprint("held-", round), fmt.Sprint("changed-", round)
	leader.create(&carillonv1.JobSpec{Id: held, Queue: "held", Schedule: in(0), Lease: durationpb.New(time.Second)})
	leader.create(&carillonv1.JobSpec{Id: changed, Schedule: in(time.Hour), Payload: []byte("first")})
	old := leader.claimOne("old", "held")
	before := leader.epochs()
	d.k.lateness()
	leader.signal(syscall.SIGSTOP)
	var frozen errgroup.Group
	frozen.Go(func() error { return d.staleWrite(leader, changed) })
	frozen.Go(func() error { return d.staleToken(leader, old) })
	d.awaitLeaders(other, leader)
	if now := other.epochs(); now[0] <= before[0] {
		d.t.Errorf("epoch %d after %d", now[0], before[0])
	}
	d.awaitFiring("leader frozen")
	next := other.claimForAnHour("next", "held")
	if next.GetExecutionId() != old.GetExecutionId() || next.GetFencingNumber() <= old.GetFencingNumber() {
		d.t.Errorf("the next lease is %v after %v", next, old)
	}
	_, err := try(other.jobs().UpdateJob, &carillonv1.UpdateJobRequest{
		Id: changed, Job: &carillonv1.JobPatch{Payload: []byte("second")}, ExpectedVersion: 1,
	})
	if err != nil {
		d.t.Errorf("update at the next leader: %v", err)
	}
	leader.signal(syscall.SIGCONT)
	if err := frozen.Wait(); err != nil {
		d.t.Error(err)
	}
	d.awaitWhole(leader)
	other.complete(succeeded(next, "next", "next"), succeededState)
	refused(d.t, connect.CodeFailedPrecondition, leader.workers().CompleteExecution, succeeded(old, "old", "old"))
	if e := leader.execution(old.GetExecutionId()); string(e.GetResult()) != "next" {
		d.t.Errorf("%s has the result %q", held, e.GetResult())
	}
	if job := call(d.t, leader.jobs().GetJob, &carillonv1.GetJobRequest{Id: changed}).GetJob(); job.GetVersion() != 2 || string(job.GetPayload()) != "second" {
		d.t.Errorf("%s is %v", changed, job)
	}
	d.awaitFiring("leader thawed")
}

// Each node in turn leads everything and then gets the CPU for 30 ms of every 630, which is too often to be taken for dead.
func TestDrillLeaderIsStarved(t *testing.T) {
	if drillLength(t) == 0 {
		t.Skip("make drills runs this; the simulation covers it by default")
	}
	d := startDefaultFleet(t, 3, "--log-level", "debug").drill(2)
	movedControlPlane := false
	for _, s := range d.nodes {
		var stop func()
		d.replaceLeader(s, "starved", func() { stop = s.starve(30*time.Millisecond, 630*time.Millisecond) })
		d.awaitFiring(d.name(s) + " is starved")
		s.awaitAlarmState("node-slow", true)
		stop()
		s.awaitAlarmState("node-slow", false)
		movedControlPlane = movedControlPlane || strings.Contains(s.log.String(), "leader has moved to a faster node")
	}
	if !movedControlPlane {
		t.Error("no node handed over the control plane")
	}
	d.endAndReconcile()
}

// starve lets the process run for only a part of every period, until stop is called or the test ends.
func (s *server) starve(run, period time.Duration) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var starving errgroup.Group
	starving.Go(func() (err error) {
		for ctx.Err() == nil && err == nil {
			err = s.Cmd.Process.Signal(syscall.SIGSTOP)
			pauseCtx(ctx, period-run)
			err = errors.Join(err, s.Cmd.Process.Signal(syscall.SIGCONT))
			pauseCtx(ctx, run)
		}
		return err
	})
	stop = func() {
		cancel()
		requireOK(s.t, starving.Wait())
	}
	s.t.Cleanup(stop)
	return stop
}

// moveLeadersTo makes a node the leader of every shard.
func (f *fleet) moveLeadersTo(s *server) {
	f.t.Helper()
	s.awaitStatus(f.name(s)+" leads every shard", func(c *carillonv1.GetClusterResponse) bool {
		request := &carillonv1.TransferLeaderRequest{To: f.name(s)}
		for _, one := range c.GetShards() {
			if !one.GetEstablished() || one.GetLeader() != request.To {
				request.Shards = append(request.Shards, one.GetId())
			}
		}
		if len(request.Shards) > 0 {
			_, _ = try(s.cluster().TransferLeader, request) // the next status shows the result
		}
		return len(request.Shards) == 0
	})
}

// replaceLeader makes a node lead every shard and starts a fault there. It waits until the other nodes have taken over, and logs how
// long that took. It reads their debug logs, because their status and metrics would wait for the slow node.
func (f *fleet) replaceLeader(slow *server, fault string, start func()) {
	f.t.Helper()
	f.moveLeadersTo(slow)
	shards, others := len(slow.status().GetShards()), f.others(slow)
	established := regexp.MustCompile(`msg="shard established" .*shard=(\d+)`)
	for _, s := range others {
		s.log.Reset()
	}
	began := time.Now()
	start()
	await(f.t, "the other nodes lead every shard", func() bool {
		led := map[string]bool{}
		for _, match := range established.FindAllStringSubmatch(others[0].log.String()+others[1].log.String(), -1) {
			led[match[1]] = true
		}
		return len(led) == shards
	})
	f.t.Logf("%s was replaced %v after it was %s", f.name(slow), time.Since(began).Round(time.Millisecond), fault)
}

// staleWrite is sent to a frozen leader and reaches it when it thaws, after another leader has accepted another one.
func (d *drill) staleWrite(leader *server, job string) error {
	res, err := insist(d.t.Context(), unaryOf(leader.jobs().UpdateJob, &carillonv1.UpdateJobRequest{
		Id: job, Job: &carillonv1.JobPatch{Payload: []byte("stale")}, ExpectedVersion: 1,
	}))
	if connect.CodeOf(err) != connect.CodeAborted {
		return fmt.Errorf("a write that came to the frozen leader was answered %v, %w; want aborted", res, err)
	}
	return nil
}

// staleToken is a completion that reaches the frozen leader when it thaws, after its lease has ended.
func (d *drill) staleToken(leader *server, lease *carillonv1.Lease) error {
	state, err := d.insistOn(leader, succeeded(lease, "old", "old"))
	if connect.CodeOf(err) != connect.CodeFailedPrecondition {
		return fmt.Errorf("a stale token that came to the frozen leader was answered %v, %w; want failed_precondition", state, err)
	}
	return nil
}

func (s *server) signal(sig syscall.Signal) {
	s.t.Helper()
	if err := s.Cmd.Process.Signal(sig); err != nil {
		s.t.Fatal(err)
	}
	if sig != syscall.SIGSTOP {
		return
	}
	// Its threads stop one after the other, a moment later: what is asked of it until then may still be done.
	await(s.t, "every thread of the process stands still", func() bool {
		threads, err := filepath.Glob(fmt.Sprintf("/proc/%d/task/*/stat", s.Cmd.Process.Pid))
		return err == nil && len(threads) > 0 && !slices.ContainsFunc(threads, func(file string) bool {
			stat, err := os.ReadFile(file)
			return err == nil && !strings.Contains(string(stat), ") T ")
		})
	})
}

// Random nodes are killed under mixed load, never a second one before the cluster shows all replicas where they belong:
// every acknowledged job and completion stands, every occurrence was accepted once.
func TestDrillRandomKills(t *testing.T) {
	parallel(t)
	seed := drillSeed(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	d := startDrill(t, 4, 4)
	kills := 0
	load := newCrashLoad(d.anywhere())
	load.runWhile(t, seed, func() {
		for range drillRounds(t, 1) {
			load.awaitProgress(t, rng)
			kills++
			victim := d.nodes[rng.IntN(3)]
			led := slices.DeleteFunc(d.others(victim)[0].status().GetShards(), func(s *carillonv1.Shard) bool { return s.GetLeader() != d.name(victim) })
			victim.kill()
			d.awaitFiring(fmt.Sprintf("%s killed, which led %d of 4 shards", d.name(victim), len(led)))
			victim.start()
			d.awaitWhole(victim)
		}
	})
	load.prove(t)
	t.Logf("%d kills, %d jobs acknowledged, %d completions acknowledged", kills, len(load.acked), len(load.completed))
	d.end()
}
