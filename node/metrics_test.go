package node

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"
	"time"
)

// runAttempt claims the one ready execution of a queue, lets time pass, and reports the outcome.
func (n *running) runAttempt(queue string, takes time.Duration, outcome string) {
	n.t.Helper()
	claimed := n.must("POST", "/v1/workers/claim", map[string]any{"worker": "w", "queues": []string{queue}, "wait": "20s"})
	lease := claimed["leases"].([]any)[0].(map[string]any)
	n.advance(takes)
	n.must("POST", fmt.Sprintf("/v1/executions/%s/complete", lease["executionId"]), map[string]any{
		"leaseToken": lease["leaseToken"], outcome: map[string]any{},
	})
}

// expectMetrics checks series that are named without the prefix carillon_.
func (n *running) expectMetrics(when string, want map[string]float64) {
	n.t.Helper()
	for name, value := range want {
		if got := n.metric("carillon_" + name); got != value {
			n.t.Errorf("%s: %s is %v, want %v", when, name, got, value)
		}
	}
}

func TestOutcomesLatenessAndRunTimeAreExportedByTenantAndQueue(t *testing.T) {
	n := runVirtual(t, t.TempDir(), march)
	for _, queue := range []string{"mail", "sms"} {
		n.must("POST", "/v1/jobs", map[string]any{
			"tenant": "acme", "queue": queue, "schedule": map[string]any{"at": march.Add(time.Second)}, "retry": map[string]any{"maxAttempts": 1},
		})
	}
	n.advance(4 * time.Second)
	n.runAttempt("mail", 7*time.Second, "succeeded")
	n.runAttempt("sms", time.Second, "failed")
	n.expectMetrics("after two attempts", map[string]float64{
		`queue_started_total{queue="mail",tenant="acme"}`:                      1,
		`queue_attempts_total{outcome="succeeded",queue="mail",tenant="acme"}`: 1,
		`queue_attempts_total{outcome="failed",queue="mail",tenant="acme"}`:    0,
		`queue_attempts_total{outcome="failed",queue="sms",tenant="acme"}`:     1,
		`queue_dead_total{queue="mail",tenant="acme"}`:                         0,
		`queue_dead_total{queue="sms",tenant="acme"}`:                          1,
		`queue_lateness_seconds_sum{queue="mail",tenant="acme"}`:               3,
		`queue_lateness_seconds_bucket{queue="sms",tenant="acme",le="5"}`:      0,
		`queue_lateness_seconds_bucket{queue="sms",tenant="acme",le="10"}`:     1,
		`queue_run_seconds_sum{queue="mail",tenant="acme"}`:                    7,
		`queue_run_seconds_count{queue="sms",tenant="acme"}`:                   1,
	})
}

func TestTheLastSuccessOfAMonitoredJobSurvivesARestart(t *testing.T) {
	dir := t.TempDir()
	n := runVirtual(t, dir, march)
	n.must("POST", "/v1/jobs", map[string]any{
		"id": "report", "schedule": map[string]any{"cron": map[string]any{"lines": []string{"0 * * * *"}}},
		"labels": map[string]string{"carillon/expect-success": "90m"}, "retry": map[string]any{"maxAttempts": 1},
	})
	const labels = `{job_id="report",queue="default",tenant="default"}`
	expect := func(when string, lastSuccess, deadline int64, paused float64) {
		t.Helper()
		n.expectMetrics(when, map[string]float64{
			"job_last_success_timestamp_seconds" + labels: float64(lastSuccess), "job_success_interval_seconds" + labels: 5400,
			"job_success_deadline_timestamp_seconds" + labels: float64(deadline), "job_paused" + labels: paused,
		})
	}
	expect("before the first run", 0, march.Unix()+5400, 0)
	n.advance(time.Hour + time.Second)
	n.runAttempt("default", time.Second, "failed")
	expect("after a failure", 0, march.Unix()+5400, 0)
	n.must("POST", "/v1/jobs/report/trigger", map[string]any{})
	n.runAttempt("default", time.Second, "succeeded")
	success := march.Unix() + 3603
	expect("after a triggered run", success, success+5400, 0)
	n.must("POST", "/v1/jobs/report/pause", map[string]any{})
	n.stop()

	n = runVirtual(t, dir, march)
	expect("after a restart", success, success+5400, 1)
	n.must("DELETE", "/v1/jobs/report", nil)
	res, err := http.Get("http://" + n.addr + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer res.Body.Close()
	if page, err := io.ReadAll(res.Body); err != nil || strings.Contains(string(page), labels) {
		t.Errorf("the deleted job still has series, or the page is unreadable: %v", err)
	}
}

func TestTheMonitorLabelIsChecked(t *testing.T) {
	n := runVirtual(t, t.TempDir(), march)
	label := func(value string) map[string]string { return map[string]string{"carillon/expect-success": value} }
	if res := n.must("POST", "/v1/jobs", map[string]any{"id": "once", "labels": label("1s")}); !strings.Contains(fmt.Sprint(res), "label_ignored") {
		t.Errorf("a one-shot job got no warning: %v", res)
	}
	for _, value := range []string{"", "true", "999ms", "-1h"} {
		for method, path := range map[string]string{"POST": "/v1/jobs", "PATCH": "/v1/jobs/once"} {
			code, res := n.call(method, path, map[string]any{"labels": label(value)})
			if code != 400 || !strings.Contains(fmt.Sprint(res), "at least 1s") {
				t.Errorf("%s with %q: %d %v", method, value, code, res)
			}
		}
	}
}
