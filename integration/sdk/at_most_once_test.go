//go:build sdks

package sdk

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"syscall"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// atMostOnceAtAShutdown also loses the response to the first claim, so that the lease comes from a resent one.
func atMostOnceAtAShutdown(s scene) {
	s.create(client.Job{Queue: queue, AtMostOnce: true}, step{Name: "charge", Gate: string(newGate(s.t))})
	s.makeDue()
	worker := s.lang.work(s.t, startProxy(s.t, s.node, loseResponse(claim, queue)).address, queue, 2, time.Second)
	worker.awaitAttempt("charge", 1)
	worker.stop()
	worker.expectCalls("charge", "started 1, interrupted 1 shutdown")
	s.expectNotRepeated("DEAD after 1 FAILED")
}

func atMostOnceAtACrash(s scene) {
	s.create(client.Job{Queue: queue, AtMostOnce: true}, step{Name: "charge", Gate: string(newGate(s.t))})
	worker := s.startWorker(1)
	worker.awaitAttempt("charge", 1)
	check(s.t, syscall.Kill(-worker.Cmd.Process.Pid, syscall.SIGKILL))
	await(s.t, "the lease expires", func() bool { // a lease process may outlive its worker for a moment
		s.advance(time.Minute)
		return s.execution("charge").GetState() != carillonv1.ExecutionState_EXECUTION_STATE_LEASED
	})
	s.expectNotRepeated("DEAD after 1 LOST")
}

func (s scene) expectNotRepeated(want string) {
	s.t.Helper()
	if e := s.awaitEnd("charge", want); !strings.Contains(e.GetError(), "at most once") {
		s.t.Errorf("the dead letter does not say why it is one: %q", e.GetError())
	}
	next := s.startWorker(1)
	s.expectWorkerContinues(next)
	next.expectCalls("charge", "")
}

// atMostOnceUnstarted has a worker receive two jobs without starting them: one has no handler, and the other arrives during a shutdown.
func atMostOnceUnstarted(s scene) {
	s.createKind(client.Job{ID: "new", Queue: queue, Payload: []byte(`{}`), AtMostOnce: true}, "not-deployed-yet")
	worker := s.startWorker(1)
	await(s.t, "the job waits", func() bool { return record(s.execution("new")) == "RETRYING after 1 RELEASED" })
	worker.stop()

	charge, withheld := step{Name: "charge"}, newFault(claim)
	withheld.handle = func(w http.ResponseWriter, r *http.Request, forward http.Handler) {
		if !withheld.hits.CompareAndSwap(0, 1) {
			forward.ServeHTTP(w, r)
			return
		}
		forward.ServeHTTP(httptest.NewRecorder(), r)
		<-r.Context().Done()
	}
	s.create(client.Job{Queue: queue, AtMostOnce: true}, charge)
	worker = s.startWorker(1, withheld)
	await(s.t, "the job is leased", func() bool { return s.execution("charge").GetWorker() != "" })
	worker.stop()
	worker.expectCalls("charge", "")
	s.expectRecord("charge", "READY after 1 RELEASED")
	s.startWorker(1)
	s.awaitEnd("charge", "SUCCEEDED after 1 RELEASED, 1 SUCCEEDED")
}
