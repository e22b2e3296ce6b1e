package integration

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// workLedger records what a cluster has acknowledged to producers and workers. Its times are noted after each response.
type workLedger struct {
	mu                            sync.Mutex
	created, delivered, completed map[string]time.Time
	fencing                       []uint64
}

func newWorkLedger() *workLedger {
	return &workLedger{created: map[string]time.Time{}, delivered: map[string]time.Time{}, completed: map[string]time.Time{}}
}

func (l *workLedger) note(times map[string]time.Time, job string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	times[job] = time.Now()
}

func (l *workLedger) hasCompletedBefore(limit time.Time) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, at := range l.completed {
		if at.Before(limit) {
			return true
		}
	}
	return false
}

// produce creates jobs that are due within two seconds, until ctx ends.
func (l *workLedger) produce(ctx context.Context, c *client.Client, prefix string) {
	for i := 0; ctx.Err() == nil; i++ {
		job := client.Job{ID: fmt.Sprint(prefix, i), Queue: "work", Schedule: client.After(time.Duration(i%3) * time.Second)}
		if _, err := c.Create(ctx, job); err == nil {
			l.note(l.created, job.ID)
		}
		pauseCtx(ctx, 10*time.Millisecond)
	}
}

// work runs jobs through one node until ctx ends. A call that fails leaves its execution to be delivered again.
func (l *workLedger) work(ctx context.Context, s *server) {
	for ctx.Err() == nil {
		claimed, err := try(s.workers().Claim, &carillonv1.ClaimRequest{
			Worker: "w", Queues: []string{"work"}, MaxExecutions: 5, Wait: durationpb.New(time.Second),
		})
		if err != nil {
			pauseCtx(ctx, 100*time.Millisecond)
		}
		for _, lease := range claimed.GetLeases() {
			l.mu.Lock()
			l.delivered[lease.GetJobId()], l.fencing = time.Now(), append(l.fencing, lease.GetFencingNumber())
			l.mu.Unlock()
			if _, err := try(s.workers().CompleteExecution, succeeded(lease, "w", "")); err == nil {
				l.note(l.completed, lease.GetJobId())
			}
		}
	}
}

// load starts producers, and four workers for each node. The ledger may be read once stop has returned.
func (l *workLedger) load(f *fleet, producers int) (stop func()) {
	ctx, cancel := context.WithCancel(f.t.Context())
	var running sync.WaitGroup
	c := f.failoverClient()
	for i := range producers {
		running.Go(func() { l.produce(ctx, c, fmt.Sprint("job-", rand.Text()[:8], "-", i, "-")) })
	}
	for _, s := range slices.Repeat(f.nodes, 4) {
		running.Go(func() { l.work(ctx, s) })
	}
	f.t.Cleanup(running.Wait)
	return func() { cancel(); running.Wait() }
}

// Three nodes archive under load and then lose their disks at once. The runbook's commands bring back every job that was acknowledged
// before the recovery point, and none that was completed before it runs again. Only the long drill uses the default interval.
func TestDrillAllDisksAreLost(t *testing.T) {
	parallel(t)
	dataKey := writeKeyFile(t, 1)
	site, f := newArchiveSite(t), newFleet(t, 3, "--shards", "4", "--encryption-key-file", dataKey)
	site.attach(f.nodes...)
	for _, s := range f.nodes {
		if drillLength(t) > 0 {
			s.env = nil
		}
	}
	f.start()
	f.awaitControlVoters()
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	f.nodes[0].awaitRecoveryPoint(time.Now())

	old, began := newWorkLedger(), time.Now()
	stopLoad := old.load(f, 8)
	var reported time.Time
	var ages []time.Duration
	await(t, "the recovery point follows the load", func() bool {
		for sampleUntil := began.Add(drillLength(t)); ; time.Sleep(100 * time.Millisecond) {
			point := f.nodes[len(ages)%3].status().GetArchive().GetRecoveryPoint().AsTime()
			if ages = append(ages, time.Since(point)); point.After(reported) {
				reported = point
			}
			if time.Now().After(sampleUntil) {
				return reported.After(began.Add(2*time.Second)) && old.hasCompletedBefore(reported)
			}
		}
	})
	for _, s := range f.nodes {
		requireOK(t, s.Cmd.Process.Kill())
	}
	destroyed := time.Now()
	for _, s := range f.nodes {
		s.kill()
		s.emptyDir()
	}
	stopLoad()
	slices.Sort(ages)
	t.Logf("%d jobs were created and %d completed in %v; the recovery point's age had a median of %v and a maximum of %v",
		len(old.created), len(old.completed), destroyed.Sub(began), ages[len(ages)/2], ages[len(ages)-1])

	point := site.requireUnbroken(reported, reported)
	r := newReader(t, f.nodes[0])
	r.ports = []string{"s3://backups/prod", site.location, "archive.key", site.keyFile, "/etc/carillon/data.key", dataKey, "/var/lib/carillon", f.nodes[0].dir}
	shown := fences(t, runbook, "All disks are lost", 4) // This cluster has no kit, so the test replaces the secret and starts the nodes.
	r.outputs(shown[1].text, archive.FormatTime(point.UnixMilli()))
	requireOK(t, os.WriteFile(f.secret, []byte("the secret of the restored cluster"), 0o600))
	f.start()
	r.outputs(shown[3].text, "released")
	t.Logf("the last %v were lost, and the cluster was released and verified after %v", destroyed.Sub(point), time.Since(destroyed))

	old.checkRecovery(f, point)
	f.nodes[0].awaitRecoveryPoint(time.Now()) // The restored cluster continues in the same archive.
}

// checkRecovery is checkWork for a recovered cluster, whose fencing numbers must also exceed the old ones.
func (l *workLedger) checkRecovery(f *fleet, point time.Time) {
	f.t.Helper()
	restored := l.checkWork(f, point)
	if before, after := slices.Max(l.fencing), slices.Min(restored.fencing); after <= before {
		f.t.Errorf("fencing number %d was issued after %d", after, before)
	}
}

// checkWork runs the pending work, and returns its ledger. Every job that l has before the recovery point must succeed, and none that
// was completed before it may run again.
func (l *workLedger) checkWork(f *fleet, point time.Time) *workLedger {
	t := f.t
	t.Helper()
	restored, c := newWorkLedger(), f.failoverClient()
	stopWorkers := restored.load(f, 0)
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	states := map[string]carillonv1.ExecutionState{}
	if !poll(func() bool {
		for e, err := range c.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{PageSize: 1000}) {
			requireOK(t, err)
			states[e.GetJobId()] = e.GetState()
		}
		for job, at := range l.created {
			if state, exists := states[job]; (exists || at.Before(point)) && state != succeededState {
				return false
			}
		}
		return true
	}) {
		t.Error("timed out waiting until all work has run")
	}
	stopWorkers()

	kept, finished := 0, 0
	for job, at := range l.created {
		if at.Before(point) {
			if kept++; states[job] != succeededState {
				t.Errorf("job %s was acknowledged %v before the recovery point, and its execution is %v", job, point.Sub(at), states[job])
			}
		}
	}
	for job, at := range l.completed {
		if _, again := restored.delivered[job]; at.Before(point) {
			if finished++; again {
				t.Errorf("job %s was completed %v before the recovery point, and ran again", job, point.Sub(at))
			}
		}
	}
	t.Logf("before the recovery point, %d jobs were created and %d completed; %d ran after the recovery", kept, finished, len(restored.delivered))
	if finished == 0 || len(restored.fencing) == 0 {
		t.Fatal("the drill needs both finished and pending jobs at the recovery point")
	}
	return restored
}
