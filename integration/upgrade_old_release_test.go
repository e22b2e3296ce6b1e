//go:build upgrade

package integration

import (
	"context"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These tests take a release from before 0.5.0 from releasedBinaryEnv, as make upgrade-test-old sets it. They use only the calls
// and fields of version 0.1.0.

const stopAllNodes = "stop all nodes, and then start them with the new binary"

func TestAnOldReleaseThatWasKilledUnderLoadOpensWhole(t *testing.T) {
	f := newFleet(t, 3, "--shards", "4", "--raise-level-after", "1s")
	f.startRelease()
	load := f.startPlainLoad()
	load.awaitMore()
	for _, s := range f.nodes {
		_ = s.Cmd.Process.Kill() // all at once
	}
	for _, s := range f.nodes {
		s.kill()
		s.binary = ""
	}

	// Two nodes serve, although the record of the third still has the old level.
	majority := &fleet{t: t, nodes: f.nodes[:2]}
	f.nodes[0].launch()
	f.nodes[0].awaitLog("waiting for other nodes")
	f.nodes[1].launch()
	majority.awaitReady()
	load.awaitMore()
	if level := majority.levels(); level != fmt.Sprint(bound.BaseLevel) {
		t.Errorf("two nodes serve at level %s, want %d", level, bound.BaseLevel)
	}
	f.nodes[2].start()
	await(t, "every shard is at the newest level", func() bool { return f.levels() == fmt.Sprint(bound.MaxLevel) })
	load.awaitMore()
	load.finish()
}

func TestAnOldReleaseIsRefusedInAMixedCluster(t *testing.T) {
	f := newFleet(t, 3, "--shards", "4")
	released := f.startRelease()
	oldLevel, load := f.levels(), f.startPlainLoad()
	first, last := f.nodes[0], f.nodes[2]

	t.Log("The new binary neither restarts nor joins beside old nodes, and they go on.")
	first.stopCleanly()
	ident := readDoc(t, filepath.Join(first.dir, "ident"))
	first.expectRefusal("", stopAllNodes)
	if readDoc(t, filepath.Join(first.dir, "ident")) != ident {
		t.Error("the refused node has counted a start")
	}
	f.newcomer(last).expectRefusal("", stopAllNodes)
	first.binary = released
	first.start()
	load.awaitMore()
	if level, nodes := f.levels(), len(first.status().GetNodes()); level != oldLevel || nodes != len(f.nodes) {
		t.Fatalf("the old cluster has %d nodes at level %q, want %d at %q", nodes, level, len(f.nodes), oldLevel)
	}

	t.Log("An old node that was unreachable during the upgrade is ignored when it returns.")
	requireOK(t, last.Cmd.Process.Signal(syscall.SIGSTOP))
	majority := &fleet{t: t, nodes: f.nodes[:2]}
	for _, s := range majority.nodes {
		s.kill()
		s.binary = ""
	}
	majority.start()
	requireOK(t, last.Cmd.Process.Signal(syscall.SIGCONT))
	await(t, "the old node is reported or has ended", func() bool {
		return last.HasExited() || strings.Contains(first.log.String(), "an old node is ignored")
	})
	load.awaitMore()

	t.Log("The old binary neither restarts nor joins beside new nodes.")
	last.kill()
	last.launch()
	last.awaitLog(stopAllNodes, "start the node with a newer binary") // version 0.1.0 gets the latter from the control plane
	last.kill()
	f.newcomer(first).expectRefusal(released, stopAllNodes)

	last.binary = ""
	last.start()
	load.awaitMore()
	load.finish()
	if nodes := len(first.status().GetNodes()); nodes != len(f.nodes) {
		t.Errorf("the cluster has %d nodes, want %d", nodes, len(f.nodes))
	}
}

// awaitLog waits until the process has written one of the texts.
func (s *server) awaitLog(texts ...string) {
	s.t.Helper()
	if !poll(func() bool {
		return slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(s.log.String(), text) })
	}) {
		s.t.Fatalf("the log has none of %q\n%s", texts, s.log)
	}
}

// A plainLoad creates and runs jobs without an SDK, which would refuse an old release. Its worker abandons some leases.
type plainLoad struct {
	f                      *fleet
	stopCreating, stopWork context.CancelFunc
	creating, working      sync.WaitGroup

	mu sync.Mutex
	// created lists the acknowledged jobs, and completed has the executions whose success was acknowledged.
	created   []string
	completed map[string]bool
}

const plainQueue = "plain"

func (f *fleet) startPlainLoad() *plainLoad {
	l := &plainLoad{f: f, completed: map[string]bool{}}
	creating, stopCreating := context.WithCancel(f.t.Context())
	working, stopWork := context.WithCancel(f.t.Context())
	l.stopCreating, l.stopWork = stopCreating, stopWork
	f.t.Cleanup(l.creating.Wait)
	f.t.Cleanup(l.working.Wait)
	for _, s := range f.nodes {
		l.creating.Go(func() { l.create(creating, s) })
		l.working.Go(func() { l.work(working, s) })
	}
	return l
}

func (l *plainLoad) create(ctx context.Context, s *server) {
	for i := 0; ctx.Err() == nil; i++ {
		job := &carillonv1.JobSpec{
			Id: fmt.Sprint(l.f.name(s), "-", i), Queue: plainQueue, Schedule: in(time.Duration(i%20) * 100 * time.Millisecond),
			Lease: durationpb.New(3 * time.Second), Retry: &carillonv1.RetryPolicy{MaxAttempts: 20, MaxLost: 20},
		}
		if _, err := try(s.jobs().CreateJob, &carillonv1.CreateJobRequest{Job: job}); err == nil {
			l.mu.Lock()
			l.created = append(l.created, job.Id)
			l.mu.Unlock()
		}
		time.Sleep(20 * time.Millisecond)
	}
}

func (l *plainLoad) work(ctx context.Context, s *server) {
	worker := "worker-" + l.f.name(s)
	for ctx.Err() == nil {
		claim := &carillonv1.ClaimRequest{Worker: worker, Queues: []string{plainQueue}, MaxExecutions: 10, Wait: durationpb.New(time.Second)}
		res, err := try(s.workers().Claim, claim)
		if err != nil {
			time.Sleep(100 * time.Millisecond)
		}
		for _, lease := range res.GetLeases() {
			if lease.GetAttempt() == 1 && strings.HasSuffix(lease.GetJobId(), "7") {
				continue
			}
			_, err := try(s.workers().CompleteExecution, succeeded(lease, worker, "done"))
			l.noteCompletion(lease.GetExecutionId(), err == nil)
		}
	}
}

func (l *plainLoad) noteCompletion(id string, isAccepted bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if isAccepted && l.completed[id] {
		l.f.t.Errorf("%s succeeded again", id)
	}
	if isAccepted {
		l.completed[id] = true
	}
}

func (l *plainLoad) countCompleted() int {
	l.mu.Lock()
	defer l.mu.Unlock()
	return len(l.completed)
}

// awaitMore waits until 200 more jobs have succeeded.
func (l *plainLoad) awaitMore() {
	l.f.t.Helper()
	goal := l.countCompleted() + 200
	await(l.f.t, "more jobs have succeeded", func() bool { return l.countCompleted() >= goal })
}

// finish checks that every acknowledged job succeeds once, and that the replicas agree.
func (l *plainLoad) finish() {
	t, s := l.f.t, l.f.nodes[0]
	t.Helper()
	l.stopCreating()
	l.creating.Wait()
	for _, id := range l.created {
		await(t, id+" has succeeded", func() bool {
			executions := s.history("", id).GetExecutions()
			return len(executions) == 1 && executions[0].GetState() == succeededState
		})
		l.f.once(id)
	}
	l.stopWork()
	l.working.Wait()
	s.awaitStatus("every shard is whole", whole)
	l.f.verify()
	t.Logf("checked %d acknowledged jobs", len(l.created))
}
