package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// One client waits only at a follower. The other begins at the leader, which stops during the wait.
func TestAWaitForAResultSurvivesTheLossOfTheLeader(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "1")
	f.nodes[0].cli("jobs", "create", "--id", "a")
	leader, follower := f.leaderOf(f.nodes[0], 1), f.nodes[0]
	if follower == leader {
		follower = f.nodes[1]
	}
	ctx, cancel := context.WithTimeout(t.Context(), hangTimeout)
	defer cancel()
	var waits errgroup.Group
	for _, addresses := range []string{follower.addr, leader.addr + "," + follower.addr} {
		c, err := client.New(addresses)
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		waits.Go(func() error {
			e, err := c.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: "a"})
			if err == nil && string(e.GetResult()) != "done" {
				t.Errorf("the wait at %s ended with %v", addresses, e)
			}
			return err
		})
		if _, err := c.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: "a", Wait: durationpb.New(200 * time.Millisecond)}); !errors.Is(err, client.ErrNotFinished) {
			t.Errorf("a short wait at %s: %v", addresses, err)
		}
	}
	if code := leader.stop(); code != 0 {
		t.Errorf("the leader exited with %d\n%s", code, leader.log)
	}
	follower.awaitJob("a")
	follower.complete(succeeded(follower.claimOne("w", "default"), "w", "done"), succeededState)
	if err := waits.Wait(); err != nil {
		t.Error(err)
	}
}
