package node

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

var march = time.Date(2026, 3, 8, 0, 0, 0, 0, time.UTC)

func runVirtual(t *testing.T, dir string, at time.Time) *running {
	t.Helper()
	return runNode(t, dir, func(c *Config) { c.VirtualClock = at })
}

// advance moves the clock forward by d and returns the response. It fails the test if the advance is incomplete.
func (n *running) advance(d time.Duration) map[string]any {
	n.t.Helper()
	res := n.must("POST", "/v1/clock/advance", map[string]any{"by": fmt.Sprintf("%ds", int64(d.Seconds()))})
	if res["done"] != true {
		n.t.Fatalf("advance by %v: %v", d, res)
	}
	return res
}

// clockTime returns the time of the node's clock.
func (n *running) clockTime() string {
	n.t.Helper()
	return n.must("GET", "/v1/clock", nil)["clock"].(map[string]any)["time"].(string)
}

func TestVirtualClockAcrossRestarts(t *testing.T) {
	defer goleak.VerifyNone(t, goleak.IgnoreCurrent())
	dir := t.TempDir()
	n := runVirtual(t, dir, march)
	if got := n.clockTime(); got != "2026-03-08T00:00:00Z" {
		t.Fatalf("it begins at %s", got)
	}
	for _, path := range []string{"/healthz", "/readyz"} {
		if res := n.must("GET", path, nil); res["note"] != "the clock is virtual: nothing falls due by itself" {
			t.Errorf("%s says %v", path, res)
		}
	}
	// The log records the time even if nothing is due on the way.
	n.advance(36 * time.Hour)
	n.stop()
	http.DefaultClient.CloseIdleConnections()
	n = runVirtual(t, dir, march)
	if got := n.clockTime(); got != "2026-03-09T12:00:00Z" {
		t.Errorf("after a restart the clock is at %s", got)
	}
	code, res := n.call("POST", "/v1/clock/advance", map[string]any{"to": "2026-03-09T11:59:59Z"})
	if code != http.StatusPreconditionFailed {
		t.Errorf("set back: %d %v", code, res)
	}
	n.must("POST", "/v1/clock/advance", map[string]any{"to": "2026-03-09T12:00:00Z"})
	n.stop()
	http.DefaultClient.CloseIdleConnections()
	n = runVirtual(t, dir, march.AddDate(1, 0, 0))
	if got := n.clockTime(); got != "2027-03-08T00:00:00Z" {
		t.Errorf("started a year later the clock is at %s", got)
	}
	n.stop()
	http.DefaultClient.CloseIdleConnections()
}

func TestOnlyAVirtualClockIsAdvanced(t *testing.T) {
	n := runNode(t, t.TempDir(), nil)
	code, res := n.call("POST", "/v1/clock/advance", map[string]any{"by": "1s"})
	if code != http.StatusPreconditionFailed || res["message"] !=
		"this server uses the system clock; only a server started with --virtual-clock can be advanced" {
		t.Errorf("%d %v", code, res)
	}
	if res := n.must("GET", "/readyz", nil); res["note"] != nil {
		t.Errorf("/readyz says %v", res)
	}
	clock := n.must("GET", "/v1/clock", nil)["clock"].(map[string]any)
	if clock["virtual"] == true || clock["nextDueTime"] != nil {
		t.Errorf("the clock is %v", clock)
	}
}

// An advance fires the jobs due up to its goal and no later ones. Retention follows the virtual clock too.
func TestAdvanceClockFiresJobsAndAppliesRetention(t *testing.T) {
	n := runVirtual(t, t.TempDir(), march)
	n.must("POST", "/v1/jobs", map[string]any{"id": "first", "schedule": map[string]any{"delay": "3600s"}, "retention": "7200s"})
	n.must("POST", "/v1/jobs", map[string]any{"id": "second", "schedule": map[string]any{"delay": "3601s"}})
	if res := n.advance(time.Hour); res["fired"] != "1" || res["clock"].(map[string]any)["nextDueTime"] != "2026-03-08T01:00:01Z" {
		t.Fatalf("answered %v", res)
	}
	claimed := n.must("POST", "/v1/workers/claim", map[string]any{
		"worker": "w1", "claimId": "c1", "queues": []string{"default"}, "maxExecutions": 10, "lease": "3600s",
	})
	leases, _ := claimed["leases"].([]any)
	if len(leases) != 1 {
		t.Fatalf("claimed %v", claimed)
	}
	lease := leases[0].(map[string]any)
	if lease["jobId"] != "first" || lease["nominalTime"] != "2026-03-08T01:00:00Z" {
		t.Errorf("claimed %v", lease)
	}
	n.must("POST", fmt.Sprintf("/v1/executions/%s/complete", lease["executionId"]), map[string]any{
		"leaseToken": lease["leaseToken"], "succeeded": map[string]any{},
	})
	n.advance(time.Hour)
	if code, res := n.call("GET", "/v1/jobs/first", nil); code != http.StatusOK {
		t.Errorf("within its retention the job is gone: %d %v", code, res)
	}
	n.advance(2 * time.Hour)
	if code, res := n.call("GET", "/v1/jobs/first", nil); code != http.StatusNotFound {
		t.Errorf("after its retention the job still exists: %d %v", code, res)
	}
}

// A call with a short deadline reports how far it got.
func TestAdvanceClockReturnsBeforeItsDeadline(t *testing.T) {
	testtier.Slow(t)
	n := runVirtual(t, t.TempDir(), march)
	n.must("POST", "/v1/jobs", map[string]any{"id": "often", "schedule": map[string]any{"every": map[string]any{"interval": "1s"}}})
	req := map[string]any{"to": "2036-03-08T00:00:00Z"} // further than any machine comes
	code, first := n.callWithin("POST", "/carillon.v1.ClusterService/AdvanceClock", 2*time.Second, req)
	if code != http.StatusOK || first["done"] == true || first["goal"] != req["to"] {
		t.Fatalf("answered %d %v", code, first)
	}
	at, err := time.Parse(time.RFC3339, first["clock"].(map[string]any)["time"].(string))
	if err != nil {
		t.Fatal(err)
	}
	second := n.advance(time.Minute)
	var before, after int64
	if _, err := fmt.Sscan(fmt.Sprintln(first["fired"], second["fired"]), &before, &after); err != nil {
		t.Fatalf("answered %v, then %v: %v", first, second, err)
	}
	if want := int64(at.Add(time.Minute).Sub(march) / time.Second); before+after != want {
		t.Errorf("%d and %d fired; want %d in all", before, after, want)
	}
}
