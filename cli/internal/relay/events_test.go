package relay

import (
	"context"
	"errors"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

var oneEvent = []*client.Event{{Id: "e1", JobId: "report"}}

func TestOnlyA2xxStatusAcceptsEvents(t *testing.T) {
	for status, want := range map[int]string{
		200: "", 204: "", 302: "is not followed", 400: "400 Bad Request", 404: "404", 410: "410", 413: "smaller batch size", 500: "500",
	} {
		r := to(t, receiver(t, func(w http.ResponseWriter, _ *http.Request) { w.WriteHeader(status) }), nil)
		err := r.EventHandler("c")(t.Context(), oneEvent)
		if want == "" && err != nil || want != "" && (kindOf(err) != "after" || !strings.Contains(err.Error(), want)) {
			t.Errorf("status %d: %v, want a retry with %q", status, err, want)
		}
	}
}

func TestEventsAreAcceptedThoughTheResponseBodyBreaksOff(t *testing.T) {
	r := to(t, receiver(t, func(w http.ResponseWriter, _ *http.Request) { w.Header().Set("Content-Length", "10") }), nil)
	if err := r.EventHandler("c")(t.Context(), oneEvent); err != nil {
		t.Error(err)
	}
}

func TestEventsWaitWhileTheBreakerIsOpen(t *testing.T) {
	var requests atomic.Int64
	handle := to(t, receiver(t, func(w http.ResponseWriter, _ *http.Request) {
		requests.Add(1)
		w.WriteHeader(http.StatusBadGateway)
	}), func(c *Config) { c.Failures, c.Pause = 1, time.Hour }).EventHandler("c")
	if err := handle(t.Context(), oneEvent); err == nil {
		t.Fatal("502 accepted the batch")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	if err := handle(ctx, oneEvent); !errors.Is(err, context.DeadlineExceeded) || requests.Load() != 1 {
		t.Errorf("%v after %d requests", err, requests.Load())
	}
}

func TestEventsAreNotPostedToAPrivateAddressByDefault(t *testing.T) {
	url := receiver(t, func(http.ResponseWriter, *http.Request) { t.Error("a request arrived") })
	r := to(t, strings.Replace(url, "127.0.0.1", "localhost", 1), func(c *Config) { c.AllowPrivate = false })
	if err := r.EventHandler("c")(t.Context(), oneEvent); err == nil || !strings.Contains(err.Error(), "is not public") {
		t.Error(err)
	}
}

func TestABatchIDDependsOnTheConsumerAndTheEvents(t *testing.T) {
	ids := map[string]bool{}
	for _, consumer := range []string{"a", "b", "a"} {
		for _, events := range [][]*client.Event{oneEvent, {{Id: "e2"}}, {{Id: "e1"}, {Id: "e2"}}} {
			id, _, err := encodeBatch(consumer, events)
			if err != nil {
				t.Fatal(err)
			}
			ids[id] = true
		}
	}
	if len(ids) != 6 {
		t.Errorf("6 different batches have %d ids", len(ids))
	}
}
