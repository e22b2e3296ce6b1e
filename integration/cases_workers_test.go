package integration

import (
	"bytes"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The cases of workers through both kinds of worker, a Go program and "carillon work", each in a process of its own. Those that are
// not here have tests of their own for each kind, as what is done to the worker differs: W2, W3, W4 and W13 in goworker_test.go,
// workers_test.go and work_test.go.
func TestWorkerCases(t *testing.T) {
	parallel(t)
	s := startServer(t, "", "--shards", "4")
	playCases(t, &fleet{nodes: []*server{s}}, []workerCase{
		{"W6", sharesOfAWorker}, {"W7", bytesAsTheyAre}, {"W8", deadOnesStay}, {"W9", dueAtOnce},
		{"R6", stoppedWhileItWorks},
	})
}

func TestWorkerCasesOverTime(t *testing.T) {
	parallel(t)
	playCases(t, &fleet{nodes: []*server{startVirtual(t, march)}}, []workerCase{
		{"W1", killedWorker}, {"R4", dayWithoutServer}, {"R5", killedWithoutOverlap},
	})
}

func TestWorkerCasesInACluster(t *testing.T) {
	parallel(t)
	f := startFleet(t, 3, "--shards", "1")
	f.nodes[0].awaitStatus("three voters everywhere", whole)
	playCases(t, f, []workerCase{{"W5", followUpIsMadeOnce}, {"W10", morePollsThanWork}, {"W11", lostClaims}, {"W12", leaderDiesMeanwhile}})
}

type workerCase struct {
	id   string
	play func(*crew)
}

// playCases plays each case with each kind of worker, in subtests ID/KIND.
func playCases(t *testing.T, f *fleet, cases []workerCase) {
	for _, c := range cases {
		for kind, start := range workerKinds {
			t.Run(c.id+"/"+kind, func(t *testing.T) {
				f.t = t
				for _, s := range f.nodes {
					s.t = t
				}
				c.play(&crew{
					server: f.nodes[0], f: f, queue: strings.ToLower(c.id) + "-" + kind, dir: t.TempDir(), process: start,
				})
			})
		}
	}
}

// job creates one of the crew's queue, which is done as do says: see asTold.
func (c *crew) job(id, do string, spec *carillonv1.JobSpec) {
	c.t.Helper()
	spec.Id, spec.Queue, spec.Headers = c.queue+"-"+id, c.queue, map[string]string{"do": do}
	if spec.Schedule == nil {
		spec.Schedule = in(0)
	}
	c.create(spec)
}

// of is the only execution of the crew's job.
func (c *crew) of(id string) *carillonv1.Execution {
	c.t.Helper()
	return c.execution(c.onlyExecution(c.queue + "-" + id).GetId())
}

func (c *crew) awaitState(id string, want carillonv1.ExecutionState) *carillonv1.Execution {
	c.t.Helper()
	await(c.t, fmt.Sprint(id, " is ", want), func() bool { return c.of(id).GetState() == want })
	return c.of(id)
}

func killedWorker(c *crew) {
	c.job("a", "wait", &carillonv1.JobSpec{Schedule: at(c.now()), Lease: durationpb.New(time.Minute)})
	w := c.start(c.addr, 1)
	c.awaitRan(1)
	w.signal(syscall.SIGKILL)
	w.ends()
	c.expireLease(c.queue + "-a")
	c.goOn()
	c.start(c.addr, 1)
	e := c.awaitState("a", succeededState)
	a := e.GetAttempts()
	if len(a) != 2 || a[0].GetOutcome() != carillonv1.Outcome_OUTCOME_LOST {
		c.t.Fatalf("attempts are %v; want the first lost", a)
	}
}

func sharesOfAWorker(c *crew) {
	const looked = 160
	heavy := c.fillShares(c.queue, 150)
	w := c.start(c.addr, 4)
	ran := c.awaitRan(looked)[:looked]
	w.signal(syscall.SIGTERM)
	urgent, heavies := 0, 0
	for _, r := range ran {
		if strings.HasPrefix(r.job, "p9-") {
			urgent++
		}
		if strings.HasSuffix(r.job, "-"+heavy) {
			heavies++
		}
	}
	wantShare(c.t, "priority 9", urgent, looked*3/4)
	wantShare(c.t, "the heavy tenant", heavies, looked*4/5)
}

func bytesAsTheyAre(c *crew) {
	payload := bytes.Repeat([]byte("\x00\xff\r\n \xc3\x28'\"$"), maxBytes/10+1)[:maxBytes]
	c.job("exact", "", &carillonv1.JobSpec{Payload: payload})
	c.job("long", "long", &carillonv1.JobSpec{Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}})
	c.start(c.addr, 1)
	if e := c.awaitState("exact", succeededState); !bytes.Equal(e.GetResult(), payload) {
		c.t.Errorf("a payload of %d bytes came back as %d other ones", len(payload), len(e.GetResult()))
	}
	if e := c.awaitState("long", succeededState); e.GetAttempt() != 1 || !bytes.Contains(e.GetResult(), []byte("output truncated")) {
		c.t.Errorf("long output succeeded in attempt %d with %d bytes, which must say that they are truncated", e.GetAttempt(), len(e.GetResult()))
	}
}

func deadOnesStay(c *crew) {
	n := testtier.Size(51, 10_001)
	c.createMany(n, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{
			Id: fmt.Sprint(c.queue, "-", i), Queue: c.queue, Schedule: in(0), Headers: map[string]string{"do": "fail"}, Retry: &carillonv1.RetryPolicy{MaxAttempts: 1},
		}
	})
	c.start(c.addr, 4)
	c.awaitRan(n)
	seen := map[string]int{}
	await(c.t, "all are dead letters", func() bool {
		clear(seen)
		for _, e := range c.list(&carillonv1.ListExecutionsRequest{State: deadState, Queue: c.queue, PageSize: 50}) {
			seen[e.GetId()]++
		}
		return len(seen) >= n
	})
	if times := slices.Max(slices.Collect(maps.Values(seen))); times != 1 || len(c.ran()) != n {
		c.t.Errorf("one is listed %d times; %d attempts were made of %d", times, len(c.ran()), n)
	}
}

// dueAtOnce checks that jobs that are due in the same second each start once, and none early. Their lateness is checked on
// a virtual clock by TestCaseW9DueAtOnce in the simulation, and measured by "carillon bench burst --go-worker".
func dueAtOnce(c *crew) {
	n := testtier.Size(40, 2000)
	c.start(c.addr, testtier.Size(4, 64))
	due := soon(time.Second)
	c.createMany(n, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprint(c.queue, "-", i), Queue: c.queue, Schedule: at(due.Add(time.Duration(i) * time.Second / time.Duration(n)))}
	})
	c.awaitRan(n)
	// One that ends between two pages would be listed in both of its states.
	await(c.t, "all have succeeded", func() bool {
		return len(c.list(&carillonv1.ListExecutionsRequest{State: succeededState, Queue: c.queue})) >= n
	})
	all := c.list(&carillonv1.ListExecutionsRequest{Queue: c.queue})
	var latest time.Duration
	for _, e := range all {
		late := e.GetAttempts()[0].GetStartTime().AsTime().Sub(e.GetNominalTime().AsTime())
		if latest = max(latest, late); late < 0 || e.GetAttemptsTotal() != 1 {
			c.t.Errorf("%s started %v late, and %d times", e.GetId(), late, e.GetAttemptsTotal())
		}
	}
	c.t.Logf("the latest of %d started %v late", n, latest)
	if ran := len(c.ran()); len(all) != n || ran != n {
		c.t.Errorf("%d are listed, and the worker has run %d; want %d", len(all), ran, n)
	}
}

// The leases live for an hour: an execution that comes at all comes by the claim whose answer was lost, made again at another node.
func lostClaims(c *crew) {
	const n = 8
	c.createMany(n, func(i int) *carillonv1.JobSpec {
		return &carillonv1.JobSpec{Id: fmt.Sprint(c.queue, "-", i), Queue: c.queue, Schedule: in(0), Lease: durationpb.New(time.Hour)}
	})
	lost := new(atomic.Int32)
	lossy := c.losing(func(path string) bool { return strings.HasSuffix(path, "/Claim") && lost.Add(1) > 0 })
	c.start(lossy+","+c.f.nodes[1].addr, 3)
	c.awaitRan(n)
	await(c.t, "all have succeeded", func() bool {
		return len(c.list(&carillonv1.ListExecutionsRequest{State: succeededState, Queue: c.queue})) == n
	})
	if ran := c.ran(); len(ran) != n || lost.Load() == 0 {
		c.t.Errorf("%d executions had %d attempts, with %d lost answers", n, len(ran), lost.Load())
	}
}

// losing is the address of a way to the server on which the answers that lose picks are lost.
func (c *crew) losing(lose func(path string) bool) string {
	server, err := url.Parse(c.url(""))
	if err != nil {
		c.t.Fatal(err)
	}
	way := httptest.NewUnstartedServer(&httputil.ReverseProxy{
		Transport: c.http.Transport,
		Rewrite:   func(r *httputil.ProxyRequest) { r.SetURL(server) },
		ModifyResponse: func(res *http.Response) error {
			res.Header.Del(routing.LeaderHeader) // or the caller would leave this proxy for the leader
			if lose(res.Request.URL.Path) {
				panic(http.ErrAbortHandler) // breaks the stream to the caller
			}
			return nil
		},
		ErrorHandler: func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }, // the caller has gone
	})
	way.Config.Protocols = new(http.Protocols)
	way.Config.Protocols.SetHTTP1(true)
	way.Config.Protocols.SetUnencryptedHTTP2(true)
	way.Start()
	c.t.Cleanup(way.Close)
	return way.Listener.Addr().String()
}

// Jobs of each second are deleted and paused while a worker has them: what is due later does not run.
func stoppedWhileItWorks(c *crew) {
	ids := []string{"deleted", "paused", "goes-on"}
	for _, id := range ids {
		c.job(id, "", &carillonv1.JobSpec{Schedule: every(time.Second, soon(0))})
	}
	c.start(c.addr, 2)
	times := func(id string, after time.Time) (n int) {
		for _, r := range c.ran() {
			if r.job == c.queue+"-"+id && r.nominal.After(after) {
				n++
			}
		}
		return n
	}
	for _, id := range ids {
		await(c.t, id+" runs", func() bool { return times(id, time.Time{}) > 0 })
	}
	c.delete(c.queue + "-deleted")
	call(c.t, c.jobs().PauseJob, &carillonv1.PauseJobRequest{Id: c.queue + "-paused"})
	stopped := time.Now()
	await(c.t, "the third job goes on", func() bool { return times("goes-on", stopped) >= 2 })
	for _, id := range ids[:2] {
		if n := times(id, stopped); n != 0 {
			c.t.Errorf("what is %s has run %d times since", id, n)
		}
	}
	refused(c.t, connect.CodeNotFound, c.jobs().GetJob, &carillonv1.GetJobRequest{Id: c.queue + "-deleted"})
	c.delete(c.queue + "-goes-on")
}

// Jobs of each ten minutes, a day without the server, which the worker waits for.
func dayWithoutServer(c *crew) {
	began := c.now()
	rules := map[string]carillonv1.CatchUp{
		"none": carillonv1.CatchUp_CATCH_UP_NONE, "latest": carillonv1.CatchUp_CATCH_UP_LATEST, "all": carillonv1.CatchUp_CATCH_UP_ALL,
	}
	for id, rule := range rules {
		c.job(id, "", &carillonv1.JobSpec{
			Schedule: every(10*time.Minute, began), CatchUp: rule, Lease: durationpb.New(time.Hour),
		})
	}
	c.advance(began.Add(time.Second)) // past the instant at which they began
	before := len(c.ran())
	c.start(c.addr, 4)
	c.kill()
	now := began.Add(day + 5*time.Minute)
	c.startAt(now)
	for i := range 9 { // 20 s each, 3 minutes of the 5 until the next occurrence
		c.advance(now.Add(time.Duration(i) * 20 * time.Second))
		await(c.t, "the worker is done", func() bool { b := c.backlog(); return b.GetReady()+b.GetLeased() == 0 })
		n := len(c.ran())
		if n-before > 22 {
			c.t.Errorf("%d started in 20 s; want at most one a second of all, and the latest", n-before)
		}
		before = n
	}
	times := map[string]int{}
	for _, r := range c.ran() {
		if r.nominal.After(began) {
			times[strings.TrimPrefix(r.job, c.queue+"-")]++
		}
	}
	if want := map[string]int{"latest": 1, "all": 144}; !maps.Equal(times, want) {
		c.t.Errorf("after a day without the server ran %v; want %v", times, want)
	}
	for id := range rules {
		c.delete(c.queue + "-" + id)
	}
}

// A job of each minute that forbids overlap, and a worker that dies in the middle of a run.
func killedWithoutOverlap(c *crew) {
	began := c.now()
	c.job("a", "wait", &carillonv1.JobSpec{
		Schedule: every(time.Minute, began.Add(time.Minute)), Overlap: carillonv1.Overlap_OVERLAP_SKIP, Lease: durationpb.New(90 * time.Second),
	})
	want := func(what string, runs ...string) {
		c.t.Helper()
		var got []string
		for _, r := range c.awaitRan(len(runs)) {
			got = append(got, fmt.Sprint(r.nominal.Sub(began), " attempt ", r.attempt))
		}
		if !slices.Equal(got, runs) {
			c.t.Errorf("%s: %v; want %v", what, got, runs)
		}
	}
	w := c.start(c.addr, 2)
	c.advance(began.Add(time.Minute))
	want("it runs", "1m0s attempt 1")
	w.signal(syscall.SIGKILL)
	w.ends()
	await(c.t, "the dead worker's claim has ended", func() bool { return c.metric("carillon_polls_waiting") == 0 })
	c.start(c.addr, 2)
	c.advance(began.Add(2*time.Minute + 29*time.Second))
	await(c.t, "the second worker waits", func() bool { return c.metric("carillon_polls_waiting") == 1 })
	want("while the lease lives", "1m0s attempt 1")
	c.advance(began.Add(2*time.Minute + 50*time.Second))
	want("when it has ended", "1m0s attempt 1", "1m0s attempt 2")
	c.goOn()
	await(c.t, "the second attempt has ended", func() bool { return c.backlog().GetLeased() == 0 })
	c.advance(began.Add(3 * time.Minute))
	want("after the run", "1m0s attempt 1", "1m0s attempt 2", "3m0s attempt 1")
	c.delete(c.queue + "-a")
}

// What a worker runs creates a job and loses the answers; then again at another node, after a failover, and with another body.
func followUpIsMadeOnce(c *crew) {
	run := func(id, addr, body string, want carillonv1.ExecutionState) *carillonv1.Execution {
		c.t.Helper()
		c.job(id, "create", &carillonv1.JobSpec{Payload: []byte(body), Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}})
		begun, w := len(c.ran()), c.start(addr, 1)
		c.awaitRan(begun + 1)
		e := c.awaitState(id, want)
		w.signal(syscall.SIGTERM)
		w.ends()
		return e
	}
	creates := new(atomic.Int32)
	lossy := c.losing(func(path string) bool { return strings.Contains(path, "CreateJob") && creates.Add(1) <= 2 })
	first := run("lost", lossy, "one", succeededState).GetResult()
	if creates.Load() < 3 || len(first) == 0 {
		c.t.Errorf("%d calls brought the receipt %q", creates.Load(), first)
	}
	if again := run("elsewhere", c.f.nodes[1].addr, "one", succeededState).GetResult(); !bytes.Equal(again, first) {
		c.t.Errorf("at another node: %s; first was %s", again, first)
	}
	alive, restart := c.f.failover()
	c.server = alive
	if again := run("later", c.addr, "one", succeededState).GetResult(); !bytes.Equal(again, first) {
		c.t.Errorf("after a failover: %s; first was %s", again, first)
	}
	if e := run("other", c.addr, "another", deadState); !strings.Contains(e.GetError(), "payload") {
		c.t.Errorf("with another body: %q", e.GetError())
	}
	restart()
	alive.awaitStatus("all is whole", whole)
}

// Each of three nodes has as many workers as there are executions.
func morePollsThanWork(c *crew) {
	n := testtier.Size(2, 100)
	waiting := c.f.pollsWaiting
	await(c.t, "earlier workers have gone", func() bool { return waiting() == 0 })
	for i := range 3 * n {
		c.start(c.f.nodes[i%3].addr, 1)
	}
	await(c.t, "all polls wait", func() bool { return waiting() == 3*n })
	for i := range n {
		c.job(fmt.Sprint(i), "wait", &carillonv1.JobSpec{})
	}
	c.awaitRan(n)
	await(c.t, "two thirds wait on", func() bool { return waiting() == 2*n })
	c.goOn()
	for i := range n {
		id := fmt.Sprint(i)
		if e := c.awaitState(id, succeededState); e.GetAttemptsTotal() != 1 {
			c.t.Errorf("%s was delivered %d times", id, e.GetAttemptsTotal())
		}
	}
}

// The leader that gave the lease dies, and the next one takes what the worker has done.
func leaderDiesMeanwhile(c *crew) {
	c.job("a", "wait", &carillonv1.JobSpec{Lease: durationpb.New(time.Minute), Payload: []byte("done")})
	c.start(strings.Join([]string{c.f.nodes[0].addr, c.f.nodes[1].addr, c.f.nodes[2].addr}, ","), 1)
	c.awaitRan(1)
	alive, restart := c.f.failover()
	c.goOn()
	c.server = alive
	if e := c.awaitState("a", succeededState); e.GetAttemptsTotal() != 1 || string(e.GetResult()) != "done" {
		c.t.Errorf("it ended as %v", e)
	}
	restart()
	alive.awaitStatus("all is whole", whole)
}
