//go:build sdks

package sdk

import (
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/routing"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	queue = "scenario-queue"
	// shortLease makes a worker send a heartbeat every second.
	shortLease = 3 * time.Second
	bodyLimit  = 64 << 10
)

// scenarios are what every SDK must get right on a single node. TestIsolatedNode adds the one that needs a cluster.
var scenarios = []struct {
	name string
	run  func(scene)
}{
	{"lost response to a claim", func(s scene) { s.drainBacklog(loseResponse(claim, queue)) }},
	{"lost response to an exchange", func(s scene) { s.drainBacklog(loseResponse(exchange, queue)) }},
	{"lost response to a completion", func(s scene) { s.drainBacklog(loseResponse(complete, "")) }},
	{"lost response to a heartbeat", lostHeartbeat},
	{"lost response to a create", func(s scene) { s.produce("enqueue", numberedSteps(3, "text"), loseResponse(create, "")) }},
	{"lost response to a batch", func(s scene) { s.produce("enqueue-batch", numberedSteps(3, "text"), loseResponse(create, "")) }},
	{"stale lease", staleLease},
	{"lease that ends on its way", lateClaimResponse},
	{"shutdown", shutdown},
	{"SIGTERM for the process group", func(s scene) { signalForTheGroup(s, syscall.SIGTERM) }},
	{"SIGINT for the process group", func(s scene) { signalForTheGroup(s, syscall.SIGINT) }},
	{"subprocess that is killed without a shutdown", subprocessKilled},
	{"end of the grace period", graceExpires},
	{"at most once at a shutdown", atMostOnceAtAShutdown},
	{"at most once at a crash", atMostOnceAtACrash},
	{"at most once and unstarted", atMostOnceUnstarted},
	{"413 for a batch of jobs", oversizedJobs},
	{"413 for a batch of results", oversizedResults},
	{"413 for one result", oversizedResult},
	{"cancellation", cancellation},
	{"attempt timeout", attemptTimeout},
	{"timeout of a handler that blocks", blockedAtTheTimeout},
	{"unknown kind", unknownKind},
	{"payload that does not fit", unfitPayload},
	{"failover epoch", failoverEpoch},
	{"handlers that block the runtime", blockedRuntime},
	{"handlers that cannot be stopped", stuckHandlers},
	{"result that is not JSON", unencodableResult},
	{"stack trace of a failure", stackTrace},
	{"every slot waits for another job", everySlotWaits},
	{"durable steps with a kill after each", killedAfterEveryStep},
	{"durable step with a stale lease", recordingWithAStaleLease},
	{"durable steps with lost responses", lostJournalResponses},
	{"durable steps that fail", failingSteps},
	{"durable steps of a child have stable keys", childKeys},
	{"durable waits", signalsAndTimeouts},
	{"durable sleep that new code swallows", addedStepAndSwallowedSleep},
	{"durable children in one slot", childrenInOneSlot},
}

func TestScenarios(t *testing.T) {
	t.Parallel()
	for _, scenario := range scenarios {
		t.Run(scenario.name, func(t *testing.T) {
			t.Parallel()
			eachLanguage(t, func(t *testing.T, lang language) {
				node := startNode(t)
				scenario.run(scene{observe(t, node), lang, node})
			})
		})
	}
}

// scene is one run of a scenario: an SDK, and a node of its own.
type scene struct {
	observer
	lang language
	node string
}

// startWorker makes the existing jobs due, and starts a worker behind a proxy. Its grace period outlasts any test.
func (s scene) startWorker(concurrency int, faults ...*fault) *process {
	s.makeDue()
	return s.lang.work(s.t, startProxy(s.t, s.node, faults...).address, queue, concurrency, time.Hour)
}

// expectOneRun waits for a job, and checks that it ran once and that its result was stored.
func (s scene) expectOneRun(worker *process, id string, st step) {
	s.t.Helper()
	worker.awaitEvent(st.Name, "returned")
	e := s.awaitEnd(id, "SUCCEEDED after 1 SUCCEEDED")
	s.expectResult(e, stepResult{s.lang.name, 1, strings.Repeat(st.Text, st.Repeat)})
	worker.expectCalls(st.Name, "started 1, returned 1")
}

// expectWorkerContinues checks that a worker runs one more job, and then stops it.
func (s scene) expectWorkerContinues(worker *process) {
	s.t.Helper()
	next := step{Name: "next"}
	s.create(client.Job{Queue: queue}, next)
	s.makeDue()
	s.expectOneRun(worker, next.Name, next)
	worker.stop()
}

func numberedSteps(count int, text string) []step {
	steps := make([]step, count)
	for i := range steps {
		steps[i] = step{Name: fmt.Sprint("job-", i), Text: text, Repeat: 1}
	}
	return steps
}

// drainBacklog checks that a busy worker runs each job once despite a fault. Leases do not expire, so the worker must recover any
// that were in a lost response.
func (s scene) drainBacklog(f *fault) {
	worker, steps, done := s.startWorker(2, f), numberedSteps(200, "text"), 0
	// Which calls a worker uses depends on timing. It exchanges during a backlog, and completes a single job in a call of its own.
	for _, size := range slices.Repeat([]int{19, 1}, 10) {
		if f.hits.Load() > 0 {
			break
		}
		batch := steps[done : done+size]
		for _, st := range batch {
			s.create(client.Job{Queue: queue}, st)
		}
		s.makeDue()
		for _, st := range batch {
			worker.awaitEvent(st.Name, "returned")
			s.awaitEnd(st.Name, "SUCCEEDED after 1 SUCCEEDED")
		}
		done += size
	}
	f.expectHit(s.t)
	s.expectWorkerContinues(worker)
	for _, st := range steps[:done] {
		s.expectOneRun(worker, st.Name, st)
	}
}

// produce checks that a producer creates each job once despite a fault, and receives the results.
func (s scene) produce(command string, steps []step, f *fault) {
	producer := s.lang.start(s.t, startProxy(s.t, s.node, f).address, steps, command, queue)
	producer.awaitEvent(steps[len(steps)-1].Name, "enqueued")
	f.expectHit(s.t)
	if count := s.countJobs(); count != len(steps) {
		s.t.Errorf("the server has %d jobs, want %d", count, len(steps))
	}
	worker := s.startWorker(4)
	for _, st := range steps {
		s.expectOneRun(worker, producer.awaitEvent(st.Name, "enqueued").JobID, st)
		if producer.awaitEvent(st.Name, "result").Result.Text != st.Text {
			s.t.Errorf("the producer got a wrong result for %s", st.Name)
		}
	}
	producer.awaitExit()
}

func lostHeartbeat(s scene) {
	finish, lost := newGate(s.t), loseResponse(heartbeat, "")
	long := step{Name: "long", Gate: string(finish)}
	s.create(client.Job{Queue: queue, Lease: shortLease}, long)
	worker := s.startWorker(1, lost)
	worker.awaitAttempt(long.Name, 1)
	lost.awaitHit(s.t)
	for range 2 { // together longer than the lease
		now := s.advance(shortLease * 2 / 3)
		await(s.t, "the lease is renewed", func() bool { return !s.execution(long.Name).GetDeadline().AsTime().Before(now.Add(shortLease)) })
	}
	finish.open(s.t)
	s.expectOneRun(worker, long.Name, long)
}

// staleLease lets a lease expire. The same worker gets the next attempt while the first still runs, and must keep them apart.
func staleLease(s scene) {
	finish, heartbeats := newGate(s.t), delay(heartbeat)
	retry := &client.RetryPolicy{FirstDelay: durationpb.New(time.Millisecond)}
	s.create(client.Job{Queue: queue, Lease: shortLease, Retry: retry}, step{Name: "stale", Gate: string(finish), IgnoreInterruption: true})
	worker := s.startWorker(2, heartbeats)
	worker.awaitAttempt("stale", 1)
	s.advance(shortLease + time.Second)
	worker.awaitAttempt("stale", 2)
	heartbeats.remove()
	await(s.t, "the server rejects the stale result", func() bool { return len(s.history("stale").GetLateAttempts()) > 0 })
	finish.open(s.t)
	s.expectResult(s.awaitEnd("stale", "SUCCEEDED after 1 LOST, 2 SUCCEEDED"), stepResult{s.lang.name, 2, ""})
	s.expectWorkerContinues(worker)
	worker.expectCalls("stale", "started 1, started 2, interrupted 1 lost, returned 1, returned 2")
}

// shutdown ends the grace period with a second signal, so that the short job need not finish within any time.
func shutdown(s scene) {
	finish := newGate(s.t)
	short, long := step{Name: "short", Gate: string(finish)}, step{Name: "long", Gate: string(newGate(s.t))}
	s.create(client.Job{Queue: queue}, short)
	s.create(client.Job{Queue: queue}, long)
	worker := s.startWorker(2)
	worker.awaitAttempt(short.Name, 1)
	worker.awaitAttempt(long.Name, 1)
	worker.terminate()
	worker.awaitEvent("", "stopping")
	finish.open(s.t)
	s.expectOneRun(worker, short.Name, short)
	worker.expectCalls(long.Name, "started 1")
	time.Sleep(time.Second) // Python counts a signal within 0.2 s of handling the first as the same one; a delay only widens the gap
	worker.stop()
	s.expectReleased(worker, long.Name)
}

// graceExpires stops a worker that has a free slot, and so a claim in flight that must not keep the released job.
func graceExpires(s scene) {
	finish := newGate(s.t)
	long := step{Name: "long", Gate: string(finish)}
	s.create(client.Job{Queue: queue}, long)
	s.makeDue()
	worker := s.lang.work(s.t, startProxy(s.t, s.node).address, queue, 2, time.Second)
	worker.awaitAttempt(long.Name, 1)
	worker.stop()
	s.expectReleased(worker, long.Name)

	finish.open(s.t)
	s.startWorker(1).awaitAttempt(long.Name, 1)
}

func (s scene) expectReleased(worker *process, name string) {
	s.t.Helper()
	worker.expectCalls(name, "started 1, interrupted 1 shutdown")
	// A claim that was in flight may have received the job and released it again.
	await(s.t, "no lease is left", func() bool { return s.execution(name).GetState() != carillonv1.ExecutionState_EXECUTION_STATE_LEASED })
	if got := strings.ReplaceAll(record(s.execution(name)), ", 1 RELEASED", ""); got != "READY after 1 RELEASED" {
		s.t.Errorf("job %s is %s, want it released", name, got)
	}
}

func oversizedJobs(s scene) {
	s.produce("enqueue-batch", numberedSteps(10, strings.Repeat("x", bodyLimit/4)), limitBody(bodyLimit, create))
}

// oversizedResults delays completions so that they accumulate. No two of them fit in one request.
func oversizedResults(s scene) {
	finish, completions, limit := newGate(s.t), delay(complete, exchange), limitBody(bodyLimit, complete, exchange)
	steps := numberedSteps(24, strings.Repeat("x", bodyLimit*6/10))
	for _, st := range steps {
		st.Gate = string(finish)
		s.create(client.Job{Queue: queue}, st)
	}
	worker := s.startWorker(len(steps), completions, limit)
	for _, st := range steps {
		worker.awaitAttempt(st.Name, 1)
	}
	finish.open(s.t)
	for _, st := range steps {
		worker.awaitEvent(st.Name, "returned")
	}
	completions.remove()
	for _, st := range steps {
		s.expectOneRun(worker, st.Name, st)
	}
	limit.expectHit(s.t)
}

// oversizedResult returns results that the proxy refuses: one that the server would accept, and one above the server's limit too.
func oversizedResult(s scene) {
	limit := limitBody(bodyLimit, complete, exchange)
	steps := []step{{Name: "large", Text: "€", Repeat: bodyLimit / 2}, {Name: "huge", Text: "€", Repeat: client.MaxResult}}
	producer := s.lang.start(s.t, s.node, steps, "enqueue", queue)
	producer.awaitEvent("huge", "enqueued")
	worker := s.startWorker(1, limit)
	for _, st := range steps {
		id := producer.awaitEvent(st.Name, "enqueued").JobID
		await(s.t, "the attempt ends", func() bool {
			attempts := s.execution(id).GetAttempts()
			return len(attempts) > 0 && attempts[0].GetEndTime() != nil
		})
		if s.expectRecord(id, "SUCCEEDED after 1 SUCCEEDED"); s.t.Failed() {
			return // a retry would wait for the clock
		}
		e := s.awaitEnd(id, "SUCCEEDED after 1 SUCCEEDED")
		if _, err := client.ResultOf(e); !errors.Is(err, client.ErrResultTruncated) {
			s.t.Errorf("the result of %s is not marked as truncated: %.200s", st.Name, e.GetResult())
		}
		producer.awaitEvent(st.Name, "truncated")
	}
	limit.expectHit(s.t)
	s.expectWorkerContinues(worker)
	for _, st := range steps {
		worker.expectCalls(st.Name, "started 1, returned 1")
	}
}

// failoverEpoch checks that a worker sends back the highest epoch of the cluster that it saw last.
func failoverEpoch(s scene) {
	var announced, sent atomic.Pointer[string]
	announced.Store(new(""))
	f := newFault(claim, exchange, complete)
	f.handle = func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		sent.Store(new(r.Header.Get(routing.FailoverHeader)))
		w.Header().Set(routing.FailoverHeader, *announced.Load())
		forward.ServeHTTP(w, r)
	}
	worker := s.startWorker(1, f)
	for i, stage := range []struct{ announced, want string }{
		{"", ""}, {"c1/9", "c1/9"}, {"c1/10", "c1/10"}, {"c1/2", "c1/10"}, {"", "c1/10"}, {"c1/11x", "c1/10"}, {"c2/3", "c2/3"},
	} {
		announced.Store(&stage.announced)
		for _, st := range numberedSteps(3*i+3, "text")[3*i:] { // enough to end the calls of the previous stage
			s.create(client.Job{Queue: queue}, st)
			s.makeDue()
			s.expectOneRun(worker, st.Name, st)
		}
		if got := *sent.Load(); got != stage.want {
			s.t.Errorf("after responses with %q, the worker sends %q, want %q", stage.announced, got, stage.want)
		}
	}
}

func cancellation(s scene) {
	s.create(client.Job{Queue: queue, Lease: shortLease}, step{Name: "unwanted", Gate: string(newGate(s.t))})
	worker := s.startWorker(1)
	worker.awaitAttempt("unwanted", 1)
	_, err := s.client.CancelExecution(s.t.Context(), &carillonv1.CancelExecutionRequest{Id: s.execution("unwanted").GetId()})
	check(s.t, err)
	s.awaitEnd("unwanted", "CANCELLED after 1 CANCELLED")
	s.expectWorkerContinues(worker)
	worker.expectCalls("unwanted", "started 1, interrupted 1 cancelled")
}

// attemptTimeout advances the server's clock only after the interruption, so the worker must have timed the attempt itself.
func attemptTimeout(s scene) {
	job := client.Job{Queue: queue, AttemptTimeout: 5 * time.Second, Retry: &client.RetryPolicy{MaxAttempts: 1}}
	s.create(job, step{Name: "slow", Gate: string(newGate(s.t))})
	worker := s.startWorker(1)
	worker.awaitEvent("slow", "interrupted")
	s.advance(job.AttemptTimeout + time.Second)
	s.awaitEnd("slow", "DEAD after 1 TIMED_OUT")
	s.expectWorkerContinues(worker)
	worker.expectCalls("slow", "started 1, interrupted 1 timeout")
}

// unfitPayload expects dead letters, because another attempt would fail in the same way.
func unfitPayload(s scene) {
	payloads := map[string]string{
		"not-json": `{"name": `, "not-utf8": "\xff\xfe", "not-an-object": `["unfit"]`,
		"wrong-type": `{"name": "unfit", "text": "", "repeat": "twice", "gate": "", "ignore_interruption": false}`,
	}
	for id, payload := range payloads {
		s.createKind(client.Job{ID: id, Queue: queue, Payload: []byte(payload)}, stepKind.Name)
	}
	worker := s.startWorker(1)
	for id := range payloads {
		await(s.t, "the attempt fails", func() bool { return s.execution(id).GetError() != "" })
		s.expectRecord(id, "DEAD after 1 FAILED_FINAL")
	}
	s.expectWorkerContinues(worker)
	worker.expectCalls("unfit", "")
}

// TestIsolatedNode freezes the connections to the node that receives a worker's first heartbeat. A cluster has no virtual clock, so
// the job has the default lease of 30 seconds, which leaves the worker 20 to move to another node.
func TestIsolatedNode(t *testing.T) {
	t.Parallel()
	nodes, _ := startCluster(t)
	eachLanguage(t, func(t *testing.T, lang language) {
		s, finish := scene{observer: observe(t, nodes...), lang: lang}, newGate(t)
		long := step{Name: "long-" + lang.name, Gate: string(finish)}
		s.create(client.Job{Queue: lang.name}, long)
		addresses, isolation := isolateAtFirstHeartbeat(t, nodes)
		worker := lang.work(t, addresses, lang.name, 1, time.Hour)
		worker.awaitAttempt(long.Name, 1)
		isolation.awaitHit(t)
		await(t, "a heartbeat reaches another node", func() bool {
			e := s.execution(long.Name)
			return e.GetAttempts()[0].GetEndTime() != nil || e.GetDeadline().AsTime().Sub(e.GetStartTime().AsTime()) > 35*time.Second
		})
		finish.open(t)
		s.expectOneRun(worker, long.Name, long)

		next := step{Name: "next-" + lang.name}
		s.create(client.Job{Queue: lang.name}, next)
		s.expectOneRun(worker, next.Name, next)
	})
}

// isolateAtFirstHeartbeat puts a proxy in front of each node, and returns their addresses. The first to get a heartbeat freezes.
func isolateAtFirstHeartbeat(t *testing.T, nodes []string) (string, *fault) {
	isolation, proxies := newFault(heartbeat), map[string]*proxy{}
	isolation.handle = func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if !isolation.hits.CompareAndSwap(0, 1) {
			forward.ServeHTTP(w, r)
			return
		}
		proxies[r.Host].frozen.Store(true)
	}
	var addresses []string
	for _, node := range nodes {
		p := startProxy(t, node, isolation)
		proxies[p.address], addresses = p, append(addresses, p.address)
	}
	return strings.Join(addresses, ","), isolation
}

func TestAJobFromAnyLanguageRunsInEveryLanguage(t *testing.T) {
	t.Parallel()
	const text = "naïve \"quotes\" \\ <&> \u2028 \x00 日本語 🔔\n"
	eachLanguage(t, func(t *testing.T, consumer language) {
		node := startNode(t)
		s := scene{observe(t, node), consumer, node}
		worker := s.startWorker(1)
		for _, lang := range languages {
			st := step{Name: "from-" + lang.name, Text: text, Repeat: 2}
			producer := lang.start(t, node, []step{st}, "enqueue", queue)
			id := producer.awaitEvent(st.Name, "enqueued").JobID
			s.makeDue()
			s.expectOneRun(worker, id, st)
			if got, want := producer.awaitEvent(st.Name, "result").Result, (stepResult{consumer.name, 1, text + text}); got != want {
				t.Errorf("the %s producer got %+v, want %+v", lang.name, got, want)
			}
			producer.awaitExit()
		}
	})
}
