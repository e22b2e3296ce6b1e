//go:build sdks

package sdk

import (
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"syscall"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// lateClaimResponse delays a claim's response until its lease has ended, by the worker's clock and by the server's.
func lateClaimResponse(s scene) {
	late, slow := step{Name: "late"}, newFault(claim)
	slow.handle = func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		res := httptest.NewRecorder()
		forward.ServeHTTP(res, r)
		if slow.hits.Add(1) == 1 {
			<-time.After(shortLease)
			<-slow.removed
		}
		maps.Copy(w.Header(), res.Header())
		w.WriteHeader(res.Code)
		_, _ = res.Body.WriteTo(w)
	}
	s.create(client.Job{Queue: queue, Lease: shortLease}, late)
	worker := s.startWorker(1, slow)
	slow.awaitHit(s.t)
	s.advance(shortLease + time.Second)
	slow.remove()
	worker.awaitEvent(late.Name, "returned")
	s.awaitEnd(late.Name, "SUCCEEDED after 1 LOST, 2 SUCCEEDED")
	worker.expectCalls(late.Name, "started 2, returned 2")
}

// blockedAtTheTimeout has a free slot, in which a retry could start.
func blockedAtTheTimeout(s scene) {
	finish := newGate(s.t)
	s.createFaulty(client.Job{AttemptTimeout: 8 * time.Second}, faulty{"slow", "block", string(finish)})
	worker := s.startWorker(2)
	worker.awaitAttempt("slow", 1)
	await(s.t, "the lease outlasts the timeout", func() bool {
		e := s.execution("slow")
		return e.GetDeadline().AsTime().After(e.GetAttemptDeadline().AsTime())
	})
	s.advance(20 * time.Second)
	if e := s.execution("slow"); e.GetState() != carillonv1.ExecutionState_EXECUTION_STATE_LEASED || e.GetAttempt() != 1 {
		s.t.Errorf("the job is %s while its first attempt runs", record(e))
	}
	finish.open(s.t)
	await(s.t, "the attempt ends", func() bool { return s.execution("slow").GetAttempts()[0].GetEndTime() != nil })
	worker.expectCalls("slow", "started 1")
}

// signalForTheGroup signals a worker together with its handler's subprocess, as Ctrl-C and dumb-init do.
func signalForTheGroup(s scene, signal syscall.Signal) {
	running := newGate(s.t)
	s.createFaulty(client.Job{}, faulty{"encode", "subprocess", fmt.Sprintf(": >'%s'; exec sleep 3600", running)})
	worker := s.startWorker(1)
	await(s.t, "the subprocess runs", func() bool {
		_, err := os.Stat(string(running))
		return err == nil
	})
	check(s.t, syscall.Kill(-worker.Cmd.Process.Pid, signal))
	worker.awaitExit()
	s.expectRecord("encode", "READY after 1 RELEASED")
}

// subprocessKilled checks that a stop signal for the subprocess alone is an ordinary failure.
func subprocessKilled(s scene) {
	s.createFaulty(client.Job{Retry: &client.RetryPolicy{MaxAttempts: 1}}, faulty{"encode", "subprocess", "kill $$"})
	worker := s.startWorker(1)
	s.awaitEnd("encode", "DEAD after 1 FAILED")
	s.expectWorkerContinues(worker)
}
