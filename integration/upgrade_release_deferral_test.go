//go:build upgrade

package integration

import (
	"context"
	"crypto/rand"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// A leader of the release keeps a backlog as timers, and stops the clock that decides what was missed. An upgraded node first follows it,
// and then takes over jobs that are over a minute late and have the catch-up policy none. Each must succeed exactly once.
func TestRollingUpgradeFromTheReleaseDuringADeferralMissesNothing(t *testing.T) {
	f := newFleet(t, 3, "--shards", "1", "--raise-level-after", "2s")
	f.startRelease()
	first := f.others(f.leader(0))[0]
	f.upgradeNode(first, func() {})
	b := newDeferredBacklog(f)
	b.handOverDeferral(first)
	for _, s := range f.others(first) {
		b.completeBatch()
		f.verify()
		f.upgradeNode(s, func() {})
	}
	await(t, "the shard is at the newest level", func() bool { return f.levels() == fmt.Sprint(bound.MaxLevel) })

	b.goal.Store(int64(b.created))
	first.awaitStatus("the backlog has drained", func(c *carillonv1.GetClusterResponse) bool {
		left := c.GetBacklog()
		return whole(c) && left.GetJobs() > 0 && left.GetWaiting()+left.GetReady()+left.GetLeased()+left.GetRetrying() == 0
	})
	executions := first.list(&carillonv1.ListExecutionsRequest{Queue: deferredQueue, PageSize: 1000})
	jobs := map[string]bool{}
	for _, e := range executions {
		if jobs[e.GetJobId()] = true; e.GetState() != succeededState {
			t.Fatalf("an execution did not succeed: %v", e)
		}
	}
	if len(executions) != b.created || len(jobs) != b.created {
		t.Errorf("%d jobs have %d executions, want %d of each", len(jobs), len(executions), b.created)
	}
	f.verify()
	t.Logf("checked %d jobs", b.created)
}

const (
	deferredQueue = "deferred"
	// congestingBatch is above the 500 leases in flight at which a queue is congested.
	congestingBatch = 600
	// overdueLateness is that of the jobs that start a deferral. ExplainJob reports a backlog only for jobs that are 5 s late.
	overdueLateness = 6 * time.Second
	// initialLateness is that of the jobs that are added to a deferral. It shortens the wait until they would count as missed.
	initialLateness = 45 * time.Second
)

// A deferredBacklog makes a leader of the release defer the jobs of one flow.
// A deferral lasts only while the queue is congested or the replica loop is busy.
// The worker therefore claims large batches, and releases them so that a small backlog lasts.
type deferredBacklog struct {
	*fleet
	// created counts the jobs, whose ids are their numbers. lastDue is the due time of the last.
	created int
	lastDue time.Time
	// The worker completes its batches while completed is below goal.
	completed, goal atomic.Int64
	// isEager means that the worker does not pause between batches.
	isEager atomic.Bool
}

func newDeferredBacklog(f *fleet) *deferredBacklog {
	b := &deferredBacklog{fleet: f}
	var worker sync.WaitGroup
	worker.Go(func() { b.work(f.t.Context()) })
	f.t.Cleanup(worker.Wait)
	return b
}

// handOverDeferral makes an upgraded node the leader once a leader of the release defers jobs that would otherwise count as missed.
// It starts a deferral whenever there is none.
func (b *deferredBacklog) handOverDeferral(upgraded *server) {
	defer b.overload()()
	await(b.t, "the release defers jobs that are over a minute late", func() bool {
		leader := b.leader(0)
		if leader == upgraded {
			b.moveLeader(0, b.others(leader)[0])
			return false
		}
		switch age := time.Since(b.lastDue); {
		case !b.defersLastJob(leader):
			b.add(leader, 3*congestingBatch, overdueLateness)
		case age < initialLateness:
			// These jobs must outlast the moments in which the leader is not busy and fires timers. Small batches are accepted in time.
			for range 12 {
				b.add(leader, congestingBatch, initialLateness)
			}
			b.t.Logf("%s is deferring, after %d jobs", b.name(leader), b.created)
		default:
			return age > bound.MissedAfterMS*time.Millisecond
		}
		return false
	})
	b.moveLeader(0, upgraded)
	// The leases of one batch have far fewer timers.
	await(b.t, "the upgraded leader has read the deferred timers", func() bool {
		return upgraded.metric("carillon_timer_rows_read_total") > congestingBatch
	})
}

// defersLastJob reports whether the last job is still a timer, in a shard that has stored a deferral.
func (b *deferredBacklog) defersLastJob(leader *server) bool {
	if b.created == 0 {
		return false
	}
	explain := carillonv1connect.NewActivityServiceClient(testnet.RPCClient(leader.http, leader.url(""))).ExplainJob
	explanation := call(b.t, explain, &carillonv1.ExplainJobRequest{Id: fmt.Sprint(b.created - 1)})
	return strings.Contains(explanation.String(), "in the backlog of a busy server")
}

func (b *deferredBacklog) add(s *server, jobs int, lateness time.Duration) {
	b.lastDue = soon(-lateness)
	s.createMany(jobs, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprint(b.created + i), Queue: deferredQueue, Schedule: at(b.lastDue), CatchUp: carillonv1.CatchUp_CATCH_UP_NONE}
	})
	b.created += jobs
}

// overload suspends the nodes for most of the time, and keeps the worker from pausing, until stop is called.
// The replica loop measures its work in elapsed time, so it then counts as busy even on a fast machine. A leader that was slow on its own
// would hand over.
func (b *deferredBacklog) overload() (stop func()) {
	signalAll := func(signal syscall.Signal) {
		for _, s := range b.nodes {
			_ = s.Cmd.Process.Signal(signal) // add fails if a process has ended
		}
	}
	b.isEager.Store(true)
	var throttle sync.WaitGroup
	throttle.Go(func() {
		for b.isEager.Load() {
			time.Sleep(50 * time.Millisecond)
			signalAll(syscall.SIGSTOP)
			time.Sleep(250 * time.Millisecond)
			signalAll(syscall.SIGCONT)
		}
	})
	return func() {
		b.isEager.Store(false)
		throttle.Wait()
	}
}

func (b *deferredBacklog) completeBatch() {
	b.goal.Store(b.completed.Load() + 1)
	await(b.t, "a batch is completed", func() bool { return b.completed.Load() >= b.goal.Load() })
}

// work runs the worker. It fails the test if it gets a job whose success has been accepted.
func (b *deferredBacklog) work(ctx context.Context) {
	workers, isDone := b.anywhere().workers(), map[string]bool{}
	for ctx.Err() == nil {
		leases := retryUntilDone(ctx, workers.Claim, &carillonv1.ClaimRequest{
			Worker: "w", ClaimId: rand.Text(), Queues: []string{deferredQueue}, MaxExecutions: congestingBatch, Wait: durationpb.New(time.Second),
		}).GetLeases()
		if len(leases) == 0 {
			continue
		}
		// A small batch that was released would be claimed again and again, without congesting the queue.
		completes := len(leases) < congestingBatch || b.completed.Load() < b.goal.Load()
		report := &carillonv1.CompleteRequest{Worker: "w"}
		for _, l := range leases {
			if isDone[l.ExecutionId] {
				b.t.Errorf("%s was delivered after its success", l.ExecutionId)
			}
			item := &carillonv1.CompleteItem{ExecutionId: l.ExecutionId, LeaseToken: l.LeaseToken}
			if completes {
				item.Outcome = &carillonv1.CompleteItem_Succeeded{Succeeded: &carillonv1.Succeeded{}}
			} else {
				item.Outcome = &carillonv1.CompleteItem_Released{Released: &carillonv1.Released{}}
			}
			report.Items = append(report.Items, item)
		}
		for _, r := range retryUntilDone(ctx, workers.Complete, report).GetResults() {
			if r.GetState() == succeededState {
				isDone[r.ExecutionId] = true
			}
		}
		b.completed.Store(int64(len(isDone)))
		if !completes && !b.isEager.Load() {
			pauseCtx(ctx, 500*time.Millisecond)
		}
	}
}

// retryUntilDone repeats a call until it succeeds. It returns nil if ctx ends first.
func retryUntilDone[Req, Res any](ctx context.Context, m method[Req, Res], req *Req) *Res {
	for ; ctx.Err() == nil; pauseCtx(ctx, 10*time.Millisecond) {
		if res, err := unaryOf(m, req)(ctx); err == nil && !hasUnavailableReport(res) {
			return res
		}
	}
	return nil
}
