package integration

import (
	"context"
	"fmt"
	"log/slog"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// createContinuously creates the jobs submitted-0, submitted-1 and so on in queue tick until stop is called, and counts those that are
// acknowledged. It fails over between the nodes.
func (f *fleet) createContinuously() (acknowledged *atomic.Int64, stop func()) {
	f.t.Helper()
	var addrs []string
	for _, s := range f.nodes {
		addrs = append(addrs, s.addr)
	}
	c, err := client.New(strings.Join(addrs, ","), client.WithTimeout(time.Minute), client.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		f.t.Fatal(err)
	}
	acknowledged = new(atomic.Int64)
	ctx, cancel := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		defer c.Close()
		for i := 0; ; i++ {
			job := client.Job{ID: fmt.Sprint("submitted-", i), Queue: "tick", Schedule: client.After(time.Duration(i%20) * time.Second)}
			if _, err := c.Create(ctx, job); err != nil {
				if ctx.Err() == nil {
					f.t.Errorf("create %s: %v", job.ID, err)
				}
				return
			}
			acknowledged.Add(1)
			pauseCtx(ctx, 20*time.Millisecond)
		}
	})
	f.t.Cleanup(running.Wait)
	return acknowledged, func() { cancel(); running.Wait() }
}

// Three nodes are backed up under load while a leader is killed, and are then all destroyed. The restored cluster has every job that
// was acknowledged before the backup began, and runs nothing before its release.
func TestDrillRestoreAfterLosingEveryNode(t *testing.T) {
	parallel(t)
	const shards, largeJobs = 2, 40
	old, _, _, _ := startWholeFleet(t)
	old.nodes[0].createMany(largeJobs, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprint("large-", i), Schedule: in(time.Hour), Payload: []byte(strings.Repeat("x", 128<<10))}
	})
	accepted, stopLoad := old.createContinuously()
	await(t, "50 acknowledged jobs", func() bool { return accepted.Load() >= 50 })
	lease := old.nodes[0].claimOne("w", "tick")

	// The backup reads from the leader that is killed. At this rate it takes about four seconds.
	leader, from := old.leader(0), filepath.Join(t.TempDir(), "backup")
	survivors := old.others(leader)
	acknowledged := accepted.Load()
	backup := exec.CommandContext(t.Context(), binary(t), "backup", "create", "--to", from, "--rate", "1MiB",
		"--addr", strings.Join([]string{leader.addr, survivors[0].addr, survivors[1].addr}, ","))
	p := testserver.Start(t, backup)
	await(t, "the backup's first shard file", func() bool {
		files, _ := filepath.Glob(filepath.Join(from, "shard*"))
		return len(files) > 0
	})
	leader.kill()
	if err := p.Wait(); err != nil {
		t.Fatalf("backup create: %v\n%s", err, p.Log)
	}
	t.Logf("backup create:\n%s", p.Log)
	stopLoad()
	for _, s := range old.nodes {
		s.kill()
		s.emptyDir()
	}

	// The restored node is not the first of --peers, which would otherwise form the cluster.
	f := newFleet(t, 3)
	restored := recoveryCLI{server: f.nodes[1]}
	restored.must(restored.restoreArgs(from)...)
	for _, s := range f.nodes {
		s.launch()
	}
	f.awaitReady()
	restored.awaitStatus("three voters everywhere", func(c *carillonv1.GetClusterResponse) bool {
		return whole(c) && f.nodes[0].votes() && f.nodes[2].votes()
	})
	restored.wantClean(shards, 3)

	// The nodes that joined have the data and the quarantine too.
	restored.kill()
	c := recoveryCLI{server: f.nodes[0]}
	f.awaitLeaders(c.server, restored.server)
	c.hasJobs("large-", largeJobs)
	c.hasJobs("submitted-", int(acknowledged))
	if leases := c.claim("w", "tick", 10, time.Second); len(leases) > 0 {
		t.Fatalf("leased before the release: %v", leases)
	}
	released := c.quarantine("release", "--yes").GetQuarantine()
	if released.GetState() != carillonv1.QuarantineState_QUARANTINE_STATE_RELEASED || c.execution(lease.GetExecutionId()).GetState() != deadState {
		t.Errorf("the release reports %v, and the old lease's execution is %v", released, c.execution(lease.GetExecutionId()))
	}
	c.create(&carillonv1.JobSpec{Id: "new", Queue: "new", Schedule: in(0)})
	if next := c.claimOne("w", "new"); next.GetFencingNumber() <= lease.GetFencingNumber() {
		t.Errorf("fencing number %d was issued after %d", next.GetFencingNumber(), lease.GetFencingNumber())
	}
}
