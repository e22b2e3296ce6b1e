//go:build upgrade

package integration

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/launch"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// releasedBinaryEnv names the binary of the last release. make upgrade-test builds it and sets the variable.
const releasedBinaryEnv = "CARILLON_RELEASED_BINARY"

// Three nodes of the last release are upgraded one at a time while recurring jobs fire and a client submits one-shot jobs.
// Every acknowledged job and every occurrence must complete exactly once, and the replicas must agree at every stage. The
// released features, including splits and the archive, are in use throughout. Two splits follow, with the released binary as a client.
// Executions that the release has suspended resume at every stage, and repeat no recorded step.
func TestRollingUpgradeFromTheReleaseLosesNothing(t *testing.T) {
	f := newFleet(t, 3, "--shards", "4", "--raise-level-after", "2s")
	site := newArchiveSite(t)
	site.attach(f.nodes...)
	released := f.startRelease()
	d := f.drill(8)
	releasedLevel := fmt.Sprint(bound.MaxLevel - 1)
	features := f.useJobFeatures()
	load := f.submit()
	load.awaitMore()
	suspended := f.suspendJobs(2*len(f.nodes) + 1)

	for i, s := range f.nodes {
		if level := f.levels(); level != releasedLevel {
			t.Fatalf("the level is %s while %s still runs the release, want %s", level, f.name(s), releasedLevel)
		}
		f.upgradeNode(s, func() {
			load.awaitMore()
			suspended.resumeOrders()
		})
		// An upgraded node must also lead replicas of the release, not only follow them.
		f.moveLeader(i, s)
		if i < len(f.nodes)-1 {
			f.splitDuring(uint32(4-i), func() {})
		}
		features.failForUpgrade()
		suspended.resumeOrders()
		load.awaitMore()
		features.endRound()
		features.beginRound()
		f.verify()
		t.Logf("%s is upgraded; %d jobs acknowledged so far", f.name(s), load.acknowledged.Load())
	}
	await(t, "every shard is at the newest level", func() bool { return f.levels() == fmt.Sprint(bound.MaxLevel) })
	f.splitUnderReleasedClients(released)
	suspended.resumeOrders()
	suspended.finish()
	features.endRound()
	load.awaitMore()

	acknowledged := load.finish()
	d.end()
	for i := range acknowledged {
		id := submittedID(i)
		if e := f.nodes[i%3].onlyExecution(id); e.GetState() != succeededState {
			t.Errorf("%s was acknowledged, and its execution is %v", id, e.GetState())
		}
		f.once(id)
	}
	f.nodes[0].awaitRecoveryPoint(time.Now())
	recoveryCLI{server: f.nodes[0]}.must(site.command("verify")...)
	t.Logf("checked %d acknowledged jobs, from level %s to %d", acknowledged, releasedLevel, bound.MaxLevel)
}

// startRelease starts all nodes with the released binary, and returns its path. The fleet's Go clients then accept that release.
func (f *fleet) startRelease() string {
	released := os.Getenv(releasedBinaryEnv)
	if released == "" {
		f.t.Fatalf("%s is not set: run make upgrade-test", releasedBinaryEnv)
	}
	for _, s := range f.nodes {
		s.binary = released
	}
	transport := &http.Transport{Protocols: new(http.Protocols)}
	transport.Protocols.SetUnencryptedHTTP2(true)
	f.t.Cleanup(transport.CloseIdleConnections)
	f.credentials = []client.Option{client.WithTransport(&http.Client{Transport: launch.AnyRelease{Next: transport}})}
	f.start()
	f.awaitControlVoters()
	return released
}

// upgradeNode restarts a node with the current binary.
func (f *fleet) upgradeNode(s *server, whileDown func()) {
	if code := s.stop(); code != 0 {
		f.t.Fatalf("%s ended with exit code %d\n%s", f.name(s), code, s.log)
	}
	whileDown()
	s.binary = ""
	s.start()
	s.awaitStatus("every shard is whole", func(c *carillonv1.GetClusterResponse) bool { return len(c.GetShards()) > 0 && whole(c) })
}

// moveLeader makes s the leader of the shard at an index of the cluster's status.
func (f *fleet) moveLeader(index int, s *server) {
	await(f.t, f.name(s)+" leads a shard", func() bool {
		shard := s.status().GetShards()[index]
		// A transfer is refused while the replica catches up, so it is repeated.
		_, _ = try(s.cluster().TransferLeader, &carillonv1.TransferLeaderRequest{Shards: []uint32{shard.GetId()}, To: f.name(s)})
		return shard.GetEstablished() && shard.GetLeader() == f.name(s)
	})
}

// A submitter creates one-shot jobs, one after the other, in the queue of the drill's workers.
type submitter struct {
	t     *testing.T
	stop  context.CancelFunc
	group errgroup.Group
	// acknowledged is n when the jobs submittedID(0) to submittedID(n-1) have been acknowledged.
	acknowledged atomic.Int64
}

func submittedID(i int64) string { return fmt.Sprint("submitted-", i) }

// submit starts a submitter.
func (f *fleet) submit() *submitter {
	f.t.Helper()
	c := f.failoverClient()
	running, stop := context.WithCancel(f.t.Context())
	s := &submitter{t: f.t, stop: stop}
	f.t.Cleanup(func() { _ = s.group.Wait() }) // finish reports the error.
	s.group.Go(func() error {
		pace := time.NewTicker(10 * time.Millisecond)
		defer pace.Stop()
		for i := int64(0); running.Err() == nil; i++ {
			// Delays of up to 2 s leave jobs pending across each restart.
			job := client.Job{ID: submittedID(i), Queue: "tick", Schedule: client.After(time.Duration(i%20) * 100 * time.Millisecond)}
			job.AttemptTimeout = time.Duration(i%2) * time.Hour
			if _, err := c.Create(f.t.Context(), job); err != nil {
				return fmt.Errorf("create %s: %w", job.ID, err)
			}
			s.acknowledged.Add(1)
			<-pace.C
		}
		return nil
	})
	return s
}

// awaitMore waits until 300 more jobs have been acknowledged, so that each stage of the upgrade carries load.
func (s *submitter) awaitMore() {
	s.t.Helper()
	goal := s.acknowledged.Load() + 300
	if !poll(func() bool { return s.acknowledged.Load() >= goal }) {
		s.t.Fatalf("the cluster stopped accepting jobs after %d", s.finish())
	}
}

// finish stops submitting and returns the number of acknowledged jobs.
func (s *submitter) finish() int64 {
	s.t.Helper()
	s.stop()
	if err := s.group.Wait(); err != nil {
		s.t.Error(err)
	}
	return s.acknowledged.Load()
}
