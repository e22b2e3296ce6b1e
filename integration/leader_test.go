package integration

import (
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

// createRecorder is a transport that records the address of the latest create.
type createRecorder struct{ address atomic.Value }

func (r *createRecorder) Do(req *http.Request) (*http.Response, error) {
	if strings.HasSuffix(req.URL.Path, "/CreateJob") {
		r.address.Store(req.URL.Host)
	}
	return http.DefaultClient.Do(req)
}

func TestAClientFollowsPackedLeaders(t *testing.T) {
	parallel(t)
	f, last := startFleet(t, 3, "--shards", "4", "--pack-leaders"), new(createRecorder)
	c, err := client.New(f.nodes[0].addr+","+f.nodes[1].addr+","+f.nodes[2].addr, client.WithTransport(last), client.WithoutMerging())
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	isAtTheOnlyLeader := func() bool {
		_, err := c.Create(t.Context(), client.Job{Schedule: client.After(time.Hour)})
		status := f.nodes[0].status()
		for _, s := range f.nodes {
			if leads(status, f.name(s)) == 4 {
				return err == nil && last.address.Load() == s.addr
			}
		}
		return false
	}
	await(t, "the client uses the node that leads all shards", isAtTheOnlyLeader)
	f.nodes[0].cli("cluster", "drain", f.name(f.leaderOf(f.nodes[0], 1)))
	await(t, "the client uses the drained node's successor", isAtTheOnlyLeader)
}
