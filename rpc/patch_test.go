package rpc

import (
	"net/http"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAPatchKeepsWhatItDoesNotName(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(`{"schedule": {"cron": {"lines": ["0 2 * * *"], "zone": "Europe/Berlin", "maxRuns": 9, "exclude": {"weekdays": "SUN"}},
		"spread": "60s"}, "retry": {"maxAttempts": 1}, "labels": {"a": "1"}, "headers": {"h": "1"}}`)
	s.wantWarning(s.change(`{"schedule": {"cron": {"lines": ["0 3 * * *"], "exclude": {"dates": ["2031-01-01"]}}},
		"retry": {"firstDelay": "30s"}, "labels": {"b": "2"}, "headers": {"i": "2"}}`))
	want := messageOf(&carillonv1.Job{}, `{"retry": {"maxAttempts": 1, "firstDelay": "30s"}, "labels": {"a": "1", "b": "2"},
		"headers": {"h": "1", "i": "2"}, "schedule": {"spread": "60s", "cron": {"lines": ["0 3 * * *"], "zone": "Europe/Berlin", "maxRuns": 9,
		"gap": "GAP_SHIFT", "repeat": "REPEAT_FIRST", "exclude": {"weekdays": "SUN", "dates": ["2031-01-01"]}}}}`)
	j := s.job("j")
	if got := (&carillonv1.Job{Schedule: j.Schedule, Retry: j.OwnRetry, Labels: j.Labels, Headers: j.Headers}); !proto.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
	s.change(`{"schedule": {"cron": {"lines": ["CRON_TZ=Asia/Tokyo @daily"]}}}`)
	if got := s.job("j").Schedule.GetCron().Zone; got != "Asia/Tokyo" {
		t.Errorf("a line with a zone of its own left the zone %q", got)
	}
	s.change(`{"schedule": {"every": {"interval": "3600s"}}}`)
	if got := s.job("j").Schedule; got.GetEvery().GetMaxRuns() != 9 || got.Spread.AsDuration() != time.Minute {
		t.Errorf("as an interval, the schedule is %v", got)
	}
	s.change(`{"labels": {"c": "3"}}`, "labels", "retry")
	if j := s.job("j"); len(j.Labels) != 1 || proto.Size(j.OwnRetry) != 0 {
		t.Errorf("a mask with whole fields left %v", j)
	}
	wantViolation(t, s.tryChange(`{"retry": {}}`), "job")
}

func TestANestedEmptyValueInARESTPatchResetsOnlyItsField(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	a.json(a.do("POST", "/v1/jobs", `{"id": "j", "schedule": {"cron": {"lines": ["@daily"], "zone": "Asia/Tokyo", "end": "2099-01-01",
		"maxRuns": 9}}}`))
	job := a.json(a.do("PATCH", "/v1/jobs/j", `{"schedule": {"cron": {"end": null, "maxRuns": 0}}, "payloadText": "new"}`))
	if c := job["schedule"].(map[string]any)["cron"].(map[string]any); c["end"] != nil || c["maxRuns"] != nil || c["zone"] != "Asia/Tokyo" {
		t.Errorf("got %v", c)
	}
	a.want(a.do("GET", "/v1/jobs/j?payloadFormat=text", ""), http.StatusOK, `"payloadText":"new"`)
}

func TestAPatchOfAQueueOrTenantKeepsWhatItDoesNotName(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	for _, path := range []string{"/v1/queues", "/v1/tenants"} {
		a.json(a.do("POST", path, `{"name": "n", "labels": {"a": "1"}, "startRate": {"starts": 5, "per": "1m"}}`))
		a.want(a.do("PATCH", path+"/n", `{"labels": {"b": "2"}, "startRate": {"starts": 7}}`), http.StatusOK,
			`{"a":"1","b":"2"}`, `{"starts":7,"per":"60s"}`)
		a.want(a.do("PATCH", path+"/n?updateMask=labels.a", `{}`), http.StatusOK, `{"b":"2"}`)
		a.want(a.do("PATCH", path+"/n", `{"startRate": {"per": "2d"}}`), http.StatusBadRequest, "start_rate.per")
	}
	patch := func(body string, want ...string) { a.want(a.do("PATCH", "/v1/queues/n", body), http.StatusOK, want...) }
	patch(`{"retry": {"maxAttempts": 1}, "priorityShares": {"weights": [1, 1, 1, 1, 1, 1, 1, 1, 1, 1]}}`)
	patch(`{"retry": {"firstDelay": "2h"}, "priorityShares": {"strict": true}}`, `"maxAttempts":1,`, `"maxDelay":"7200s"`)
	patch(`{"priorityShares": {"floorPercent": 5}}`, `{"strict":true,"floorPercent":5}`)
}

// Versions up to 0.5.0 hashed a patch without a mask as one that replaces its whole fields.
func TestAPatchThatAnEarlierReleaseAppliedGetsItsResult(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(nightlyInBerlin)
	try := func(line string, mask ...string) (*carillonv1.UpdateJobResponse, error) {
		req := updateOfJ(`{"schedule": {"cron": {"lines": ["`+line+`"]}}}`, mask...)
		req.IdempotencyKey = "k"
		return s.UpdateJob(t.Context(), req)
	}
	if first, again := must(try("0 3 * * *", "schedule")), must(try("0 3 * * *")); !proto.Equal(first, again) {
		t.Errorf("got %v, then %v", first, again)
	}
	_, err := try("0 4 * * *")
	wantCode(t, err, connect.CodeAlreadyExists)
}
