package integration

import (
	"errors"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// staleGet reads a job through the Go client, and returns the reported age, or -1 if that is unknown.
func (s *server) staleGet(req *carillonv1.GetJobRequest) (time.Duration, error) {
	s.t.Helper()
	c, err := client.New(s.addr)
	if err != nil {
		s.t.Fatal(err)
	}
	defer c.Close()
	ctx, staleness := client.TrackStaleness(s.t.Context())
	_, err = c.GetJob(ctx, req)
	if age, isKnown := staleness.Age(); isKnown {
		return age, err
	}
	return -1, err
}

// awaitFresh waits until a stale read finds the job, and reports an age of less than a second that is not 0.
func (s *server) awaitFresh(id string) {
	s.t.Helper()
	await(s.t, "a fresh stale read of "+id, func() bool {
		age, err := s.staleGet(&carillonv1.GetJobRequest{Id: id, Stale: true})
		return err == nil && age > 0 && age < time.Second
	})
}

func TestAPartitionedFollowerReportsItsAgeAndRefusesBeyondTheMaximum(t *testing.T) {
	parallel(t)
	n := newNetwork(t, "--shards", "1")
	for _, s := range n.f.nodes {
		s.launch()
	}
	n.f.awaitReady()
	n.f.nodes[0].awaitStatus("three voters", whole)
	leader := n.f.leaderOf(n.f.nodes[0], n.f.nodes[0].status().GetShards()[0].GetId())
	follower := n.f.others(leader)[0]
	leader.createPatiently("before", nil)
	// The follower is nearly always older than 1 ms, so this is an up-to-date read.
	age, err := follower.staleGet(&carillonv1.GetJobRequest{Id: "before", MaxStaleness: durationpb.New(time.Millisecond)})
	if err != nil || age < 0 || age > time.Millisecond {
		t.Errorf("with a maximum of 1 ms: age %v, %v", age, err)
	}
	follower.awaitFresh("before")

	for _, s := range n.f.others(follower) {
		n.lose(follower, s)
		n.lose(s, follower)
	}
	await(t, "the age grows", func() bool {
		age, err := follower.staleGet(&carillonv1.GetJobRequest{Id: "before", Stale: true})
		return err == nil && age > 2*time.Second
	})
	leader.createPatiently("after", nil)
	age, err = follower.staleGet(&carillonv1.GetJobRequest{Id: "after", MaxStaleness: durationpb.New(time.Hour)})
	if !errors.Is(err, client.ErrNotFound) || age <= 2*time.Second {
		t.Errorf("a job that the follower has missed: age %v, %v", age, err)
	}
	status, body := follower.get("/v1/jobs/before?maxStaleness=2s")
	if status != http.StatusServiceUnavailable || !strings.Contains(body, "exceeds max_staleness") {
		t.Errorf("beyond the maximum: %d %s", status, body)
	}
	cli := recoveryCLI{server: follower}
	for _, args := range [][]string{{"jobs", "get", "before", "--stale"}, {"jobs", "list", "--max-staleness", "1h", "-o", "json"}} {
		stdout, stderr, code := cli.run(args...)
		if code != 0 || !strings.Contains(stdout, "before") || !regexp.MustCompile(`(?m)^Staleness: [\d.m]*\ds$`).MatchString(stderr) {
			t.Errorf("carillon %v: exit code %d\n%s%s", args, code, stdout, stderr)
		}
	}
	if _, stderr, code := cli.run("jobs", "get", "before", "--max-staleness", "25h"); code != 2 || !strings.Contains(stderr, "--max-staleness") {
		t.Errorf("a maximum of 25 hours: exit code %d\n%s", code, stderr)
	}

	n.heal()
	follower.awaitFresh("after")
}

// A node without a replica reads another node's, and passes its age on.
func TestANodeWithoutAReplicaReportsTheAgeOfTheOneItReads(t *testing.T) {
	parallel(t)
	f := startFleet(t, 4, "--shards", "1")
	f.nodes[0].createPatiently("job", nil)
	for _, s := range f.nodes {
		s.awaitFresh("job")
	}
}
