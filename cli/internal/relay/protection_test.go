package relay

import (
	"net/http"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/client"
)

// scriptedHost responds to each execution with the status and Retry-After header that its job id names, as in "429 120". If hold
// is set, responses wait until it is closed.
type scriptedHost struct{ hold chan struct{} }

func (h *scriptedHost) RoundTrip(req *http.Request) (*http.Response, error) {
	if h.hold != nil {
		<-h.hold
	}
	text, after, _ := strings.Cut(req.Header.Get("Carillon-Job-Id"), " ")
	status, err := strconv.Atoi(text)
	return &http.Response{StatusCode: status, Status: text, Body: http.NoBody, Header: http.Header{"Retry-After": {after}}}, err
}

// scriptedRelay is a relay to a scriptedHost.
type scriptedRelay struct {
	*Relay
	t    *testing.T
	host *scriptedHost
}

func withScriptedRelay(t *testing.T, name string, test func(t *testing.T, r scriptedRelay)) {
	t.Run(name, func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			r := scriptedRelay{to(t, "http://host.example/", nil), t, &scriptedHost{}}
			r.http.Transport = r.host
			test(t, r)
		})
	})
}

func (r scriptedRelay) deliver(response string) error {
	_, err := r.Handle(r.t.Context(), &client.Execution{JobID: response})
	return err
}

func (r scriptedRelay) want(response, outcome string) {
	r.t.Helper()
	if err := r.deliver(response); kindOf(err) != outcome {
		r.t.Fatalf("response %s: outcome %s (%v), want %s", response, kindOf(err), err, outcome)
	}
}

// wantGate checks how many of 7 executions the gate admits, and after how long.
func (r scriptedRelay) wantGate(admitted int, after time.Duration) {
	r.t.Helper()
	began := time.Now()
	if n := r.Gate(r.t.Context(), 7); n != admitted || time.Since(began).Round(time.Second) != after {
		r.t.Fatalf("the gate admits %d after %s, want %d after %s", n, time.Since(began), admitted, after)
	}
}

// together has n requests in flight before the first gets its response, and counts their outcomes.
func (r scriptedRelay) together(n int, response string) map[string]int {
	r.host.hold = make(chan struct{})
	ended := make(chan string)
	for range n {
		go func() { ended <- kindOf(r.deliver(response)) }()
	}
	synctest.Wait()
	close(r.host.hold)
	outcomes := map[string]int{}
	for range n {
		outcomes[<-ended]++
	}
	return outcomes
}

func TestRetryAfterZeroLeavesTheBackoffToTheJob(t *testing.T) {
	for _, response := range []string{"429 0", "503 0", "500 Thu, 01 Jan 1970 00:00:00 GMT"} {
		withScriptedRelay(t, response, func(_ *testing.T, r scriptedRelay) {
			r.want(response, "failure")
			r.wantGate(7, 0)
		})
	}
}

func TestRetryAfterOnlyLengthensTheBackoff(t *testing.T) {
	for response, outcome := range map[string]string{"429 1": "failure", "500 60": "failure", "500 61": "after"} {
		withScriptedRelay(t, response, func(t *testing.T, r scriptedRelay) {
			if _, err := r.Handle(t.Context(), &client.Execution{JobID: response, Backoff: time.Minute}); kindOf(err) != outcome {
				t.Errorf("outcome %s (%v), want %s", kindOf(err), err, outcome)
			}
		})
	}
}

func TestRetryAfterThrottlesTheHost(t *testing.T) {
	for response, pause := range map[string]time.Duration{
		"429 120": 2 * time.Minute, "503 120": 2 * time.Minute, "429 3601": time.Hour,
		"429 Sat, 01 Jan 2000 00:05:00 GMT": 5 * time.Minute, // a bubble's clock starts at midnight of that day
	} {
		withScriptedRelay(t, response, func(_ *testing.T, r scriptedRelay) {
			r.want(response, "after")
			r.want("200", "release")
			r.wantGate(7, pause)
			r.want("200", "success")
		})
	}
	for response, outcome := range map[string]string{"500 120": "after", "429": "failure", "422 120": "final"} {
		withScriptedRelay(t, "not by "+response, func(_ *testing.T, r scriptedRelay) {
			r.want(response, outcome)
			r.wantGate(7, 0)
		})
	}
}

func TestThrottlingCostsRequestsInFlightNoAttempt(t *testing.T) {
	withScriptedRelay(t, "429", func(t *testing.T, r scriptedRelay) {
		if got := r.together(10, "429 2"); got["after"] != 1 || got["snooze"] != 9 {
			t.Errorf("outcomes %v, want one failed attempt and nine snoozed", got)
		}
		r.wantGate(7, 2*time.Second)
	})
}

func TestRunOfEndpointErrorsOpensTheBreaker(t *testing.T) {
	for response, outcome := range map[string]string{"404": "final", "403": "final", "405": "final", "301": "failure"} {
		withScriptedRelay(t, response, func(_ *testing.T, r scriptedRelay) {
			for range 5 {
				r.wantGate(7, 0)
				r.want(response, outcome)
			}
			for range 20 {
				r.want(response, "release")
				r.wantGate(1, 10*time.Second)
				r.want(response, "snooze")
			}
			r.wantGate(1, 10*time.Second)
			r.want("200", "success")
			r.want(response, outcome)
			r.wantGate(7, 0)
		})
	}
	withScriptedRelay(t, "in flight", func(t *testing.T, r scriptedRelay) {
		if got := r.together(30, "404"); got["final"] != 5 || got["snooze"] != 25 {
			t.Errorf("outcomes %v, want 5 dead letters and 25 snoozed", got)
		}
		r.wantGate(1, 10*time.Second)
	})
}

func TestRejectionsOfSingleJobsLeaveTheBreakerClosed(t *testing.T) {
	withScriptedRelay(t, "404 among successes", func(_ *testing.T, r scriptedRelay) {
		for range 3 {
			for range 4 {
				r.want("404", "final")
			}
			r.want("200", "success")
		}
	})
	for _, response := range []string{"400", "410", "422"} {
		withScriptedRelay(t, response, func(_ *testing.T, r scriptedRelay) {
			for range 20 {
				r.want(response, "final")
			}
		})
	}
}
