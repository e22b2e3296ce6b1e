package rpc

import (
	"fmt"
	"net/http"
	"testing"
)

// endingAt returns a job in New York whose schedule has the given end. The clocks change there on 2030-11-03.
func endingAt(end string) string {
	return fmt.Sprintf(`{"id": "j", "schedule": {"cron": {"lines": ["0 12 * * *"], "zone": "America/New_York", "start": "2030-11-02",
		"end": %q}}}`, end)
}

func TestAnEndDateIncludesItsDay(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	if times := a.json(a.do("POST", "/v1/jobs", endingAt("2030-11-03")))["nextTimes"].([]any); len(times) != 2 {
		t.Errorf("the job fires at %v", times)
	}
	a.want(a.do("GET", "/v1/jobs/j", ""), http.StatusOK, `"end":"2030-11-04T04:59:59.999Z"`)
}

// Versions up to 0.5.0 read an end date as its midnight.
func TestARequestWithAnEndDateThatAnEarlierReleaseAcceptedGetsItsResult(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	for _, c := range []struct{ method, path, earlier, repeated string }{
		{"POST", "/v1/jobs", endingAt("2030-11-03 00:00"), endingAt("2030-11-03")},
		{"PUT", "/v1/jobs/j", endingAt("2030-11-05 00:00"), endingAt("2030-11-05")},
		{"PATCH", "/v1/jobs/j", `{"schedule": {"cron": {"end": "2030-11-07 00:00 UTC"}}}`, `{"schedule": {"cron": {"end": "2030-11-07 UTC"}}}`},
	} {
		first := a.do(c.method, c.path, c.earlier, "Idempotency-Key: k")
		a.want(a.do(c.method, c.path, c.repeated, "Idempotency-Key: k"), http.StatusOK, first.body)
	}
	a.want(a.do("POST", "/v1/jobs", endingAt("2030-11-04")), http.StatusConflict)
}
