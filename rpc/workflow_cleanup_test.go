package rpc

import (
	"fmt"
	"strings"
	"testing"
)

const stepsWithCleanup = `"steps":[{"name":"a"},{"name":"b","after":["a"]},{"name":"c","after":["b"],"when":"cleanup"}]`

func TestARunTimeoutNeedsStepsAndCleanupNeedsAncestors(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"id":"plain","schedule":{"every":"1h"}}`, 200)
	g.as("admin", "POST /v1/jobs", `{"id":"flow","schedule":{"every":"1h"},"runTimeout":"1m",`+stepsWithCleanup+`}`, 200)
	for _, call := range []string{"POST /v1/jobs", "PATCH /v1/jobs/plain"} {
		shows(t, g.as("admin", call, `{"runTimeout":"1m"}`, 400), "only for a job with steps")
	}
	shows(t, g.as("admin", "PATCH /v1/jobs/flow?updateMask=steps", `{}`, 400), "only for a job with steps")
	g.as("admin", "PATCH /v1/jobs/missing", `{"runTimeout":"1m"}`, 404)
	shows(t, g.as("admin", "PATCH /v1/jobs/flow", `{"runTimeout":"2m"}`, 200), "120s")
	g.as("admin", "PATCH /v1/jobs/flow?updateMask=steps,runTimeout", `{}`, 200)
	shows(t, g.as("admin", "POST /v1/jobs", `{"steps":[{"name":"a","when":"cleanup"}]}`, 400), "as soon as the run begins")
}

func TestEachStageOfARunTimeoutIsExplained(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"id":"flow","runTimeout":"10m",`+stepsWithCleanup+`}`, 200)
	step := g.runNext("default", `"succeeded":{}`)
	shows(t, g.as("admin", "POST /v1/executions/"+step+"/cancel", `{"skipCleanup":true}`, 400), "only for a workflow run")
	for _, want := range []string{"It times out at", "--skip-cleanup", "it exceeded its run timeout"} {
		shows(t, g.explained("flow", ""), want)
		g.b.pass(600_000)
	}
}

func TestALeaseGivesAWorkerTheItemsOfItsAncestorsOnly(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"queue":"billing","payloadText":"private","steps":[{"name":"list"},{"name":"other","queue":"other"},
		{"name":"each","after":["list"],"forEach":"list","parallelism":1},{"name":"sum","after":["each"],"when":"always","queue":"mail"}]}`, 200)
	list := g.runNext("billing", `"succeeded":{"resultJson":["ada","grace"]}`)
	g.runNext("billing", `"succeeded":{"resultText":"paid"}`)
	g.runNext("billing", `"failed":{"error":"no card","nonRetryable":true}`)
	lease := g.claimAs("admin", "mail", "")[0]
	items := func(id, fields string, status int) string {
		t.Helper()
		return g.as("worker", "POST /v1/executions/"+id+"/items", fmt.Sprintf(`{"leaseToken":%q,"payloadFormat":"json",%s}`, lease.LeaseToken, fields), status)
	}
	first := items(lease.ExecutionID, `"step":"each","pageSize":1`, 200)
	shows(t, first, "ada", "paid", "nextPageToken")
	_, token, _ := strings.Cut(first, `"nextPageToken":`)
	shows(t, items(lease.ExecutionID, `"step":"each","pageToken":`+strings.TrimRight(token, "}\n"), 200), "grace", "no card")
	if body := items(lease.ExecutionID, `"step":"list"`, 200); strings.Contains(body, "private") {
		t.Errorf("the job's payload is shown: %s", body)
	}
	for _, step := range []string{"other", "sum", "missing"} {
		shows(t, items(lease.ExecutionID, `"step":"`+step+`"`, 412), "does not come after")
	}
	shows(t, items(list, `"step":"each"`, 400), "lease_token")
	g.limited = true
	items(lease.ExecutionID, `"step":"each"`, 429)
	g.limited = false
	g.as("admin", "POST /v1/executions/"+lease.ExecutionID+"/complete", fmt.Sprintf(`{"leaseToken":%q,"released":{}}`, lease.LeaseToken), 200)
	shows(t, items(lease.ExecutionID, `"step":"each"`, 412), "the lease has ended")
}

func TestSkippingTheCleanupIsAudited(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/executions/"+g.createRun(fanOuts(0, 0))+"/cancel", `{"skipCleanup":true}`, 200)
	shows(t, fmt.Sprint(g.details), "skip_cleanup=true")
}
