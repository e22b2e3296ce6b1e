//go:build sdks

package sdk

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// faulty is the argument of the kind "faulty", whose handler reports "started" and then misbehaves.
type faulty struct {
	Name string `json:"name"`
	// Action is one of:
	//
	//	block       keep the runtime from running other code, as far as it can, until the file Target exists
	//	hang        never return, whatever the SDK does
	//	subprocess  run the shell command Target, and fail with its error
	//	unencodable return a value that is not JSON
	//	throw       throw an exception in a function named explode
	//	wait        wait for the result of the job Target
	Action string `json:"action"`
	Target string `json:"target"`
}

func (s scene) createFaulty(job client.Job, f faulty) {
	s.t.Helper()
	payload, err := json.Marshal(f)
	check(s.t, err)
	job.ID, job.Queue, job.Payload = f.Name, queue, payload
	s.createKind(job, "faulty")
}

// blockedRuntime lets two lease durations pass while handlers block. In Node.js, the first also keeps the others from starting.
func blockedRuntime(s scene) {
	finish, names := newGate(s.t), []string{"a", "b", "c"}
	for _, name := range names {
		s.createFaulty(client.Job{Lease: shortLease}, faulty{"{one-shard}" + name, "block", string(finish)})
	}
	worker := s.startWorker(len(names))
	for range 4 {
		now := s.advance(shortLease * 2 / 3)
		for _, name := range names {
			await(s.t, "the lease is renewed", func() bool {
				return !s.execution("{one-shard}" + name).GetDeadline().AsTime().Before(now.Add(shortLease))
			})
		}
	}
	finish.open(s.t)
	for _, name := range names {
		s.awaitEnd("{one-shard}"+name, "SUCCEEDED after 1 SUCCEEDED")
	}
	s.expectWorkerContinues(worker)
}

func stuckHandlers(s scene) {
	job := client.Job{AttemptTimeout: 3 * time.Second, Retry: &client.RetryPolicy{MaxAttempts: 20}}
	s.createFaulty(job, faulty{Name: "hung-job", Action: "hang"})
	worker := s.startWorker(2)
	worker.awaitLog("cannot be stopped", "hung-job")

	healthy := step{Name: "healthy"}
	s.create(client.Job{Queue: queue}, healthy)
	s.makeDue()
	s.expectOneRun(worker, healthy.Name, healthy)

	await(s.t, "the retry takes the other slot", func() bool {
		s.advance(time.Second)
		return s.execution("hung-job").GetAttempt() >= 2
	})
	await(s.t, "the worker exits", worker.HasExited)
	if worker.Cmd.ProcessState.ExitCode() <= 0 {
		s.t.Errorf("the worker ended with %s", worker.Cmd.ProcessState)
	}
	worker.expectCalls("hung-job", "started 1, started 2")
}

func unencodableResult(s scene) {
	s.createFaulty(client.Job{}, faulty{Name: "odd", Action: "unencodable"})
	worker := s.startWorker(1)
	if result, err := client.ResultOf(s.awaitEnd("odd", "SUCCEEDED after 1 SUCCEEDED")); !errors.Is(err, client.ErrResultUnavailable) {
		s.t.Errorf("got the result %q and the error %v", result, err)
	}
	s.expectWorkerContinues(worker)
}

func stackTrace(s scene) {
	s.createFaulty(client.Job{Retry: &client.RetryPolicy{MaxAttempts: 1}}, faulty{Name: "thrower", Action: "throw"})
	s.makeDue()
	worker := s.lang.start(s.t, s.node, nil, "work", queue, "1", "3600", "capture-logs")
	e := s.awaitEnd("thrower", "DEAD after 1 FAILED")
	worker.awaitLog("explode")
	logs, err := s.client.GetExecutionLogs(s.t.Context(), &carillonv1.GetExecutionLogsRequest{Id: e.GetId()})
	if check(s.t, err); !strings.Contains(fmt.Sprint(logs), "explode") {
		s.t.Errorf("the attempt's log has no stack trace: %v", logs)
	}
	s.expectWorkerContinues(worker)
}

func everySlotWaits(s scene) {
	s.create(client.Job{Queue: queue, Schedule: client.After(time.Second)}, step{Name: "child"})
	s.createFaulty(client.Job{}, faulty{"parent", "wait", "child"})
	s.startWorker(1).awaitLog("every slot is waiting for the result of another job")
	s.advance(time.Second)
	s.startWorker(1)
	s.awaitEnd("parent", "SUCCEEDED after 1 SUCCEEDED")
}

// unknownKind expects the job to wait for an hour, because a newer worker may know the kind.
func unknownKind(s scene) {
	job := client.Job{ID: "new", Queue: queue, Payload: []byte(`{"name": "new"}`), Retry: &client.RetryPolicy{MaxAttempts: 1}}
	s.createKind(job, "not-deployed-yet")
	worker := s.startWorker(1)
	worker.awaitLog("waits for a newer worker", "not-deployed-yet")
	awaitRecord := func(want string) {
		await(s.t, "the job is "+want, func() bool { return record(s.execution("new")) == want })
	}
	awaitRecord("RETRYING after 1 RELEASED")
	explained, err := s.client.ExplainJob(s.t.Context(), &carillonv1.ExplainJobRequest{Id: "new"})
	if check(s.t, err); explained.GetExplanations()[0].GetReason() != carillonv1.Reason_REASON_OUTDATED_WORKER {
		s.t.Errorf("the job is explained as %v", explained)
	}
	s.expectWorkerContinues(worker)

	// No worker runs while the clock jumps, which would expire its lease.
	s.advance(59 * time.Minute)
	worker = s.startWorker(1)
	awaitRecord("RETRYING after 1 RELEASED, 1 RELEASED")
	worker.stop()
	s.advance(time.Minute)
	s.startWorker(1)
	if e := s.awaitEnd("new", "DEAD after 1 RELEASED, 1 RELEASED, 1 FAILED"); !strings.Contains(e.GetError(), "not-deployed-yet") {
		s.t.Errorf("the error does not name the kind: %s", e.GetError())
	}
}
