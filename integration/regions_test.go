package integration

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The cases share a cluster, because six processes are slow to start. These tests are not parallel: all traffic between the nodes passes
// through the test's own process, and on a busy machine its delays add to the link's until handshakes time out.
func TestTheHomeDoesNotDependOnTheStandbyRegion(t *testing.T) {
	testtier.Slow(t)
	r := startTwoRegions(t, "--shards", "2")
	r.delayLink(regionRoundTrip)
	r.standbysForwardWritesAndClaims()
	r.cutLink()
	r.theHomeCommitsAlone()
	r.anIsolatedStandbyReportsItsAge()
	r.aLostVoterIsReplacedAtHome()

	healed := time.Now()
	r.healLink()
	r.us[0].awaitStandbys(healed)
	r.us[0].awaitFresh("during-0")
	r.awaitHome("eu", r.eu[0])
	if out := r.us[0].cli("region", "status", "--shards"); !strings.HasPrefix(out, "home eu, epoch 1; standby us, 2/2 shards, ") {
		t.Errorf("region status prints:\n%s", out)
	}
	if out := r.eu[0].cli("cluster", "status", "--shards"); !strings.Contains(out, "home eu, epoch 1") || !strings.Contains(out, "(standby") {
		t.Errorf("cluster status prints:\n%s", out)
	}
}

func (r *twoRegions) standbysForwardWritesAndClaims() {
	standby := r.us[0]
	standby.create(&carillonv1.JobSpec{Id: "before", Queue: "before", Schedule: in(0)})
	standby.complete(succeeded(standby.claimOne("w", "before"), "w", ""), succeededState)
	for _, s := range r.us {
		s.awaitFresh("before")
	}
}

// theHomeCommitsAlone would hang if any commit waited for the other region, because the link carries nothing. It also runs after the
// home has noticed that half of the cluster's nodes are unreachable.
func (r *twoRegions) theHomeCommitsAlone() {
	work := func(prefix string) {
		for i := range 9 {
			s := r.eu[i%3]
			s.create(&carillonv1.JobSpec{Id: fmt.Sprint(prefix, i), Queue: "home", Schedule: in(0)})
			s.complete(succeeded(s.claimOne("w", "home"), "w", ""), succeededState)
		}
	}
	work("during-")
	r.eu[0].awaitAlarmState("node-silent", true)
	work("later-")
	call(r.t, r.eu[0].queues().CreateQueue, &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "needs-the-control-plane"}})
}

func (r *twoRegions) anIsolatedStandbyReportsItsAge() {
	for _, s := range r.us {
		await(r.t, "the age grows", func() bool {
			age, err := s.staleGet(&carillonv1.GetJobRequest{Id: "before", MaxStaleness: durationpb.New(time.Hour)})
			return err == nil && age > 3*time.Second
		})
	}
	if status, body := r.us[0].get("/v1/jobs/during-0?stale=true"); status != http.StatusNotFound {
		r.t.Errorf("a job that was created after the cut: %d %s", status, body)
	}
	if status, body := r.us[0].get("/v1/jobs/before?maxStaleness=2s"); status != http.StatusServiceUnavailable || !strings.Contains(body, "max_staleness") {
		r.t.Errorf("beyond the maximum: %d %s", status, body)
	}
	for _, s := range []*server{r.eu[0], r.us[0]} {
		if regions := s.regions(); regions.GetLag().AsDuration() < 2*time.Second {
			r.t.Errorf("%s reports %v", r.name(s), regions)
		}
	}
}

func (r *twoRegions) aLostVoterIsReplacedAtHome() {
	r.destroy(r.eu[2])
	r.eu[2].start()
	r.awaitHome("eu", r.eu[0])
}

func TestASwitchoverLosesNothingWhenItIsReversedOrItsControllerCrashes(t *testing.T) {
	testtier.Slow(t)
	r := startTwoRegions(t, "--shards", "2")
	r.delayLink(regionRoundTrip)
	load := r.startSteadyLoad(1)
	r.aReversalNeedsNoSnapshots()
	r.aSwitchoverOutlivesItsControllers()
	load.finish(r.us[0])
}

func (r *twoRegions) aReversalNeedsNoSnapshots() {
	witness := r.eu[0]
	if out := witness.cli("region", "switchover", "--to", "us", "--no-wait"); !strings.Contains(out, "switchover to us: ") {
		r.t.Fatalf("the switchover has not started:\n%s", out)
	}
	await(r.t, "the home has changed", func() bool { return witness.regions().GetHome() == "us" })
	r.t.Logf("reversing at %v", witness.regions().GetSwitchover())
	snapshots := r.snapshotsReceived()
	out := witness.cli("region", "switchover", "--to", "eu")
	if !strings.Contains(out, "To reverse it, run: carillon region switchover --to us") || !strings.Contains(out, "home eu, epoch 3; standby us") {
		r.t.Errorf("the reversal prints:\n%s", out)
	}
	r.awaitHome("eu", witness)
	// The counters start again at 0 in a node that restarts to change its role in the control plane.
	for i, after := range r.snapshotsReceived() {
		if after != snapshots[i] && after != 0 {
			r.t.Errorf("%s had received %v snapshots before the reversal, and %v after it", r.name(r.nodes[i]), snapshots[i], after)
		}
	}
}

func (r *twoRegions) snapshotsReceived() (counts []float64) {
	r.awaitAll(r.nodes)
	for _, s := range r.nodes {
		counts = append(counts, s.metric("carillon_snapshots_received_total"))
	}
	return counts
}

// aSwitchoverOutlivesItsControllers kills the controller once in each phase that lasts long enough to be seen.
func (r *twoRegions) aSwitchoverOutlivesItsControllers() {
	controller := r.controller()
	started := call(r.t, controller.regionService().SwitchOver, &carillonv1.SwitchOverRequest{To: "us"}).GetRegions()
	if started.GetSwitchover() == nil {
		r.t.Fatalf("the switchover has not started: %v", started)
	}
	for state := started; state.GetSwitchover() != nil; {
		phase := state.GetSwitchover().GetPhase()
		r.t.Logf("killing the controller %s at %v", r.name(controller), state.GetSwitchover())
		controller.kill()
		controller.launch()
		await(r.t, fmt.Sprint("the end of ", phase), func() bool {
			state = r.others(controller)[0].regions()
			return state.GetSwitchover().GetPhase() > phase || state.GetHome() == "us" && state.GetSwitchover() == nil
		})
		r.awaitAll([]*server{controller})
		controller = r.controller()
	}
	r.awaitHome("us", r.us[0])
	if epoch := r.us[0].regions().GetEpoch(); epoch != started.GetEpoch()+1 {
		r.t.Errorf("the epoch went from %d to %d", started.GetEpoch(), epoch)
	}
}

// controller waits until a node says that it is the controller.
func (r *twoRegions) controller() (found *server) {
	r.t.Helper()
	await(r.t, "there is a controller", func() bool {
		status, _ := try(r.eu[0].cluster().GetCluster, &carillonv1.GetClusterRequest{})
		i := slices.IndexFunc(status.GetNodes(), (*carillonv1.Node).GetController)
		if i >= 0 {
			found = r.node(status.GetNodes()[i].GetName())
		}
		return i >= 0
	})
	return found
}

// steadyLoad has producers, a worker in each region, and leases that are held from its start to its end. All use every address.
type steadyLoad struct {
	t                          *testing.T
	ledger                     *workLedger
	held                       []*carillonv1.Lease
	stopProducers, stopWorkers func()

	mu   sync.Mutex
	runs map[string]int
}

func (r *twoRegions) startSteadyLoad(producers int) *steadyLoad {
	l := &steadyLoad{t: r.t, ledger: newWorkLedger(), runs: map[string]int{}}
	for i := range 8 {
		r.eu[0].create(&carillonv1.JobSpec{Id: fmt.Sprint("held-", i), Queue: "held", Schedule: in(0)})
		l.held = append(l.held, r.eu[0].claimForAnHour("holder", "held"))
	}
	clients := []*client.Client{r.failoverClient(), r.only(slices.Concat(r.us, r.eu)).failoverClient()}
	l.stopProducers = inBackground(r.t, producers, func(ctx context.Context, i int) {
		l.ledger.produce(ctx, clients[i%2], fmt.Sprint("steady-", i, "-"))
	})
	config := client.WorkerConfig{Queues: []string{"work"}, Concurrency: 200, Wait: 2 * time.Second, Logger: slog.New(slog.DiscardHandler)}
	l.stopWorkers = inBackground(r.t, len(clients), func(ctx context.Context, i int) {
		if err := client.NewWorker(clients[i], config, l.handle).Run(ctx); err != nil {
			r.t.Error(err)
		}
	})
	return l
}

// inBackground runs n goroutines until stop is called or the test ends.
func inBackground(t *testing.T, n int, run func(ctx context.Context, i int)) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	for i := range n {
		running.Go(func() { run(ctx, i) })
	}
	t.Cleanup(running.Wait)
	return func() { cancel(); running.Wait() }
}

// handle takes a moment, so that some executions are running whenever a leader changes.
func (l *steadyLoad) handle(ctx context.Context, e *client.Execution) ([]byte, error) {
	l.mu.Lock()
	l.runs[e.JobID]++
	l.mu.Unlock()
	pauseCtx(ctx, 200*time.Millisecond)
	return nil, nil
}

// finish checks that the held leases are still valid, and that every acknowledged job has run once and succeeded. It returns the number
// of leases that expired, which a crash can cause by taking a claim's response with it.
func (l *steadyLoad) finish(s *server) (expired int) {
	l.t.Helper()
	l.stopProducers()
	for _, lease := range l.held {
		s.complete(succeeded(lease, "holder", ""), succeededState)
	}
	s.awaitStatus("all work has run", hasRunEverything)
	l.stopWorkers()
	successes := map[string]int{}
	for _, e := range s.list(&carillonv1.ListExecutionsRequest{PageSize: 1000}) {
		for _, a := range e.GetAttempts() {
			switch a.GetOutcome() {
			case carillonv1.Outcome_OUTCOME_SUCCEEDED:
				successes[e.GetJobId()]++
			case carillonv1.Outcome_OUTCOME_LOST:
				expired++
			default:
			}
		}
	}
	for job := range l.ledger.created {
		if l.runs[job] != 1 || successes[job] != 1 {
			l.t.Errorf("job %s was acknowledged, ran %d times and has %d successes", job, l.runs[job], successes[job])
		}
	}
	if len(l.ledger.created) == 0 {
		l.t.Error("no job was acknowledged")
	}
	l.t.Logf("%d jobs were acknowledged, and %d leases expired", len(l.ledger.created), expired)
	return expired
}

func hasRunEverything(c *carillonv1.GetClusterResponse) bool {
	b := c.GetBacklog()
	return b.GetJobs() > 0 && b.GetWaiting()+b.GetReady()+b.GetLeased()+b.GetRetrying() == 0 &&
		!slices.ContainsFunc(c.GetShards(), func(s *carillonv1.Shard) bool { return !s.GetEstablished() })
}
