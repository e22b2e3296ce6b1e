package rpc

import (
	"net/http"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAJobThatStartsPausedRunsOnlyAfterItIsResumed(t *testing.T) {
	const spec = `{"startPaused": true}`
	for _, create := range []func(jobScene){func(s jobScene) { s.add(spec) }, func(s jobScene) { s.define(spec) }} {
		s := newJobScene(t, bound.MaxLevel)
		create(s)
		s.minutes(1)
		s.wantLeases(0)
		must(s.ResumeJob(t.Context(), &carillonv1.ResumeJobRequest{Id: "j"}))
		s.wantLeases(1)
	}
}

func TestThePauseOfAQueueCannotBeDeletedWithItsSettings(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	a.json(a.do("POST", "/v1/queues", `{"name": "q", "paused": true}`))
	a.want(a.do("DELETE", "/v1/queues/q", ""), http.StatusPreconditionFailed, "queues resume")
	a.json(a.do("PATCH", "/v1/queues/q", `{"paused": false}`))
	a.json(a.do("DELETE", "/v1/queues/q", ""))
}
