package rpc

import (
	"fmt"
	"net/url"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestTheErrorForARescheduledExecutionNamesTheNewOne(t *testing.T) {
	g := newGuardedScene(t)
	g.callers["outsider"] = []access.Grant{grant(access.Viewer, "acme", "billing")}
	debounce := func(seconds int64) (executionID string) {
		job := fmt.Sprintf(`{"tenant":"acme","queue":"mail","debounceKey":"k","schedule":{"delay":"%ds"}}`, seconds)
		receipt := messageOf(&carillonv1.CreateJobResponse{}, g.as("producer", "POST /v1/jobs", job, 200))
		return fmt.Sprintf("acme~%s~%d~s~%d", receipt.Id, receipt.Incarnation, g.b.now+1000*seconds)
	}
	old, current := "/v1/executions/"+url.PathEscape(debounce(60)), debounce(120)
	shows(t, g.as("producer", "GET "+old+"?wait=0s", "", 404), current)
	shows(t, g.as("producer", "GET "+old, "", 404), current)
	shows(t, g.as("producer", "POST "+old+"/cancel", "{}", 404), current)
	if body := g.as("outsider", "GET "+old, "", 404); strings.Contains(body, current) {
		t.Errorf("a caller without the job's queue got %s", body)
	}
	g.as("producer", "POST /v1/jobs/"+url.PathEscape(strings.Split(current, "~")[1])+"/pause", `{"tenant":"acme"}`, 200)
	shows(t, g.as("producer", "GET /v1/executions/"+url.PathEscape(current), "", 404), "paused")
}
