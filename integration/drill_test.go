package integration

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"iter"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The drills break a cluster of real processes in one way each while jobs fall due all the time, and end with: nothing lost,
// nothing accepted twice, nothing early, every shard whole. Each requires that firing resumes, and logs how long that took.
// By default they run each case once, with a fixed seed. CARILLON_DRILL=10m repeats the rounds for that long with a fresh
// seed, and CARILLON_SEED sets the seed.

// drillLength returns the value of CARILLON_DRILL, or 0.
func drillLength(t *testing.T) time.Duration {
	t.Helper()
	text := os.Getenv("CARILLON_DRILL")
	if text == "" {
		return 0
	}
	d, err := time.ParseDuration(text)
	if err != nil {
		t.Fatalf("CARILLON_DRILL: %v", err)
	}
	return d
}

// drillRounds counts n rounds, and further ones until drillLength has passed.
func drillRounds(t *testing.T, n int) iter.Seq[int] {
	return func(yield func(int) bool) {
		end := time.Now().Add(drillLength(t))
		for i := 0; i < n || time.Now().Before(end); i++ {
			if !yield(i) {
				return
			}
		}
	}
}

func drillSeed(t *testing.T) uint64 {
	t.Helper()
	if drillLength(t) == 0 || os.Getenv("CARILLON_SEED") != "" {
		return testtier.Seed(t)
	}
	seed := rand.Uint64()
	t.Logf("CARILLON_SEED=%d", seed)
	return seed
}

// drill is a fleet under load.
type drill struct {
	*fleet
	k *ticker
	// began is a time before the first job was created.
	began time.Time
}

// startDrill starts a cluster with so many shards and jobs that fall due all the time.
func startDrill(t *testing.T, shards, jobs int) *drill {
	t.Helper()
	f := startFleet(t, 3, "--shards", fmt.Sprint(shards))
	return f.drill(jobs)
}

// drill puts a cluster that serves under load.
func (f *fleet) drill(jobs int) *drill {
	f.t.Helper()
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	f.awaitControlVoters()
	began := time.Now()
	d := &drill{fleet: f, k: f.tick(jobs), began: began}
	d.awaitFiring("before")
	return d
}

// awaitFiring waits until every job has fired again, and logs the highest lateness since the last call.
func (d *drill) awaitFiring(what string) {
	d.t.Helper()
	d.k.awaitJobs(d.k.jobs, what)
}

// awaitWhole waits until a node sees every shard with an established leader and three voters on nodes that are ready.
func (d *drill) awaitWhole(s *server) {
	d.t.Helper()
	s.awaitStatus("every shard is whole", func(c *carillonv1.GetClusterResponse) bool {
		return len(c.GetShards()) > 0 && whole(c)
	})
}

// end is the proof that each drill ends with. All nodes run.
func (d *drill) end() {
	d.t.Helper()
	d.awaitWhole(d.nodes[0])
	d.k.finish()
	for i := range d.k.jobs {
		d.once(tickID(i))
	}
	d.awaitWhole(d.nodes[0])
	d.verify()
}

// once says that of each of a job's executions one success was accepted, and that none began early.
func (f *fleet) once(job string) {
	f.t.Helper()
	for _, e := range f.nodes[0].list(&carillonv1.ListExecutionsRequest{JobId: job}) {
		accepted := 0
		for _, a := range e.GetAttempts() {
			if a.GetOutcome() == carillonv1.Outcome_OUTCOME_SUCCEEDED {
				accepted++
			}
			if a.GetStartTime().AsTime().Before(e.GetNominalTime().AsTime()) {
				f.t.Errorf("%s: attempt %d began at %v", e.GetId(), a.GetNumber(), a.GetStartTime().AsTime())
			}
		}
		if accepted != 1 {
			f.t.Errorf("%s: %d successes were accepted", e.GetId(), accepted)
		}
	}
}

// verify has all replicas of all shards compared and checked.
func (f *fleet) verify() {
	f.t.Helper()
	out, err := exec.Command(binary(f.t), "cluster", "verify", "--addr", f.nodes[0].addr).CombinedOutput()
	if err != nil {
		f.t.Errorf("carillon cluster verify: %v\n%s", err, out)
	}
}

// others are the nodes but those.
func (f *fleet) others(but ...*server) []*server {
	return slices.DeleteFunc(slices.Clone(f.nodes), func(s *server) bool { return slices.Contains(but, s) })
}

// name is a node's in the cluster.
func (f *fleet) name(s *server) string { return fmt.Sprint("n", slices.Index(f.nodes, s)+1) }

// epochs are those of all shards as a node sees them.
func (s *server) epochs() []uint64 {
	s.t.Helper()
	var all []uint64
	for _, one := range s.status().GetShards() {
		all = append(all, one.GetEpoch())
	}
	return all
}

// leader is the node that leads a shard; a leadership that is just being handed over is waited for.
func (f *fleet) leader(shard uint32) *server {
	f.t.Helper()
	return f.leaderOf(f.nodes[0], shard+1)
}

// awaitLeaders waits until every shard is led and established by a node other than gone, as s sees it.
func (f *fleet) awaitLeaders(s *server, gone *server) {
	f.t.Helper()
	s.awaitStatus("others lead", func(c *carillonv1.GetClusterResponse) bool {
		return !slices.ContainsFunc(c.GetShards(), func(one *carillonv1.Shard) bool {
			return !one.GetEstablished() || one.GetLeader() == "" || one.GetLeader() == f.name(gone)
		})
	})
}

// anywhere is the fleet as one server: each call goes to the next node. A call to a node that is down fails.
func (f *fleet) anywhere() *server {
	to := &turns{base: cmp.Or(f.transport, newHTTPClient().Transport)}
	for _, s := range f.nodes {
		to.addrs = append(to.addrs, s.addr)
	}
	return &server{t: f.t, addr: f.nodes[0].addr, http: &http.Client{Transport: to}}
}

// turns sends each request to the next of several addresses.
type turns struct {
	base  http.RoundTripper
	addrs []string
	calls atomic.Uint64
}

// RoundTrip implements http.RoundTripper.
func (r *turns) RoundTrip(req *http.Request) (*http.Response, error) {
	req = req.Clone(req.Context())
	req.URL.Host = r.addrs[r.calls.Add(1)%uint64(len(r.addrs))]
	return r.base.RoundTrip(req)
}

// unavailable says that a call was refused as the contract says: unavailable, with a hint when to come back.
func unavailable(t *testing.T, err error) {
	t.Helper()
	if connect.CodeOf(err) != connect.CodeUnavailable {
		t.Errorf("%v; want unavailable", err)
		return
	}
	if strings.Contains(err.Error(), "retry with the same identity") {
		return // it may have been applied: whoever has no identity to repeat must not be told to come back
	}
	if hint := detail[*carillonv1.RetryHint](t, err); hint.GetRetryAfter().AsDuration() <= 0 {
		t.Errorf("%v has no time to come back after", err)
	}
}

// seen is what a process has written, for a message of a test.
func (s *server) seen() string {
	lines := bytes.Split([]byte(s.log.String()), []byte("\n"))
	return string(bytes.Join(lines[max(0, len(lines)-40):], []byte("\n")))
}

// unaryOf is a call to insist on.
func unaryOf[Req, Res any](m method[Req, Res], req *Req) func(context.Context) (*Res, error) {
	return func(ctx context.Context) (*Res, error) {
		res, err := m(ctx, req)
		if err != nil {
			return nil, err
		}
		return res, nil
	}
}
