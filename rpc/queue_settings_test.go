package rpc

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
)

func (s *scene) createQueueWithTimeout(name string, timeout time.Duration) (*carillonv1.CreateQueueResponse, error) {
	return s.CreateQueue(s.t.Context(), &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: name, AttemptTimeout: durationpb.New(timeout)}})
}

func TestAQueueStoresItsAttemptTimeout(t *testing.T) {
	s := newScene(t, 1)
	for name, timeout := range map[string]time.Duration{"min": joboption.AttemptTimeout.Duration.Min, "max": joboption.AttemptTimeout.Duration.Max} {
		for range 2 { // a retry gets the same response
			if got := must(s.createQueueWithTimeout(name, timeout)).Queue.AttemptTimeout.AsDuration(); got != timeout {
				t.Errorf("%v became %v", timeout, got)
			}
		}
	}
	for _, timeout := range []time.Duration{joboption.AttemptTimeout.Duration.Min - time.Millisecond, joboption.AttemptTimeout.Duration.Max + time.Millisecond} {
		_, err := s.createQueueWithTimeout("bad", timeout)
		wantCode(t, err, connect.CodeInvalidArgument)
	}
	_, err := s.createQueueWithTimeout("min", time.Minute)
	wantCode(t, err, connect.CodeAlreadyExists)
	for _, timeout := range []*durationpb.Duration{durationpb.New(time.Minute), nil} {
		q := must(s.UpdateQueue(t.Context(), &carillonv1.UpdateQueueRequest{
			Name: "min", Queue: &carillonv1.QueuePatch{AttemptTimeout: timeout}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"attempt_timeout"}},
		})).Queue
		if q.AttemptTimeout.AsDuration() != timeout.AsDuration() {
			t.Errorf("%v became %v", timeout, q.AttemptTimeout)
		}
	}
}

func TestALeaseCarriesTheTimeLeftInItsAttempt(t *testing.T) {
	s := newScene(t, 1)
	for deadlineMS, want := range map[int64]time.Duration{0: 0, startMS + 1500: 1500 * time.Millisecond, startMS - 5: time.Millisecond} {
		got := s.LeaseOf(guard.CallerOf(t.Context()), &storagev1.Execution{AttemptDeadlineMs: deadlineMS}, nil).AttemptTimeout
		if got.AsDuration() != want || (got == nil) != (want == 0) {
			t.Errorf("deadline %d: got %v, want %v", deadlineMS, got, want)
		}
	}
}

func TestSettingALimitPerKeyWarnsEvenWithOneShard(t *testing.T) {
	for shards := 1; shards <= 2; shards++ {
		g := newGuardedScene(t)
		g.handler = withHandlers(must(assembleOn(newFakeBackend(shards), Options{})))
		for _, c := range []struct {
			call, body string
			setsLimit  bool
		}{
			{"POST /v1/queues", `{"name": "a", "keyConcurrency": 1}`, true},
			{"POST /v1/queues", `{"name": "b", "keyStartRate": {"starts": 1}}`, true},
			{"POST /v1/queues", `{"name": "c", "concurrency": 1}`, false},
			{"PATCH /v1/queues/c", `{"keyConcurrency": 1}`, true},
			{"PATCH /v1/queues/c", `{"keyStartRate": {"starts": 1}}`, true},
			{"PATCH /v1/queues/c", `{"concurrency": 2}`, false},
			{"PATCH /v1/queues/c", `{"keyConcurrency": 0}`, false},
		} {
			body := g.as("", c.call, c.body, http.StatusOK)
			if warns := strings.Contains(body, "key_limit_per_shard") && strings.Contains(body, "--exact-key-limits"); warns != c.setsLimit {
				t.Errorf("%d shards, %s %s: %s", shards, c.call, c.body, body)
			}
		}
	}
}

func TestStoppingAQueueWithoutSettingsOrWorkWarns(t *testing.T) {
	for _, patch := range []string{`{"paused": true}`, `{"draining": true}`} {
		g := newGuardedScene(t)
		g.startInQueue("running", "a", 1)
		g.finishAll(g.startInQueue("dead", "b", 1), failPermanently)
		g.fillQueue("ready", "c", 1, 0)
		g.fillQueue("later", "d", 1, time.Hour)
		g.create(&carillonv1.JobSpec{Queue: "recurring", Schedule: every(&carillonv1.Every{Interval: durationpb.New(time.Hour)})})
		g.as("admin", "POST /v1/queues", `{"name": "configured"}`, http.StatusOK)
		g.b.pass(1)
		for _, queue := range []string{"running", "dead", "ready", "later", "recurring", "configured", "mistyped"} {
			body := g.as("admin", "PATCH /v1/queues/"+queue, patch, http.StatusOK)
			if strings.Contains(body, "queue_unused") != (queue == "mistyped") {
				t.Errorf("%s of queue %s: %s", patch, queue, body)
			}
		}
	}
}
