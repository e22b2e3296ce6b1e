package rpc

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/callspec"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// apiRoutes returns the REST route of every call.
func apiRoutes() (routes []*route) {
	for _, schema := range callspec.Methods() {
		routes = append(routes, must(newRoute(&method{schema: schema, procedure: "/" + string(schema.Name())})))
	}
	sortRoutes(routes)
	return routes
}

func TestEveryCallIsDocumentedWithItsRoute(t *testing.T) {
	docs := string(must(os.ReadFile("../docs/reference/api.md")))
	for _, rt := range apiRoutes() {
		if line := fmt.Sprintf("| %s | `%s %s` |", rt.method.schema.Name(), rt.verb, rt.pattern); !strings.Contains(docs, line) {
			t.Errorf("docs/reference/api.md has no line %q", line)
		}
	}
}

func TestAServerNeedsAHandlerForEveryCall(t *testing.T) {
	if _, err := newServer(serverConfig{}, nil); err == nil || !strings.Contains(err.Error(), "it has no handler") {
		t.Errorf("got %v", err)
	}
}

// The routes that the product promises, word for word.
func TestPromisedRoutes(t *testing.T) {
	for want, procedure := range map[string]string{
		"POST /v1/jobs":                      "CreateJob",
		"GET /v1/jobs/{id}":                  "GetJob",
		"PATCH /v1/jobs/{id}":                "UpdateJob",
		"DELETE /v1/jobs/{id}":               "DeleteJob",
		"POST /v1/jobs/{id}/backfill":        "BackfillJob",
		"POST /v1/jobs/{id}/backfill/cancel": "CancelBackfill",
		"PUT /v1/jobs/{id}":                  "PutJob",
		"GET /v1/jobs/{id}/history":          "GetJobHistory",
		"GET /v1/jobs/{id}/occurrences":      "ListOccurrences",
		"POST /v1/workers/claim":             "Claim",
		"POST /v1/executions/{id}/heartbeat": "HeartbeatExecution",
		"POST /v1/executions/{id}/complete":  "CompleteExecution",
	} {
		verb, path, _ := strings.Cut(want, " ")
		rt, _, _ := matchRoute(apiRoutes(), verb, strings.ReplaceAll(path, "{id}", "x"))
		if rt == nil || rt.pattern != path || !strings.HasSuffix(rt.method.procedure, "/"+procedure) {
			t.Errorf("%s is %v", want, rt)
		}
	}
}

// Records and API number their states, kinds, outcomes and rules alike, as the translation takes for granted.
func TestEnumsAgree(t *testing.T) {
	for name, pair := range map[string][2]map[int32]string{
		"state":    {storagev1.ExecutionState_name, carillonv1.ExecutionState_name},
		"kind":     {storagev1.ExecutionKind_name, carillonv1.ExecutionKind_name},
		"outcome":  {storagev1.Outcome_name, carillonv1.Outcome_name},
		"catch-up": {storagev1.CatchUp_name, carillonv1.CatchUp_name},
		"overlap":  {storagev1.Overlap_name, carillonv1.Overlap_name},
	} {
		if fmt.Sprint(pair[0]) != fmt.Sprint(pair[1]) {
			t.Errorf("%s: records have %v, the API has %v", name, pair[0], pair[1])
		}
	}
	for number := range storagev1.JobState_name {
		if _, ok := jobStates[storagev1.JobState(number)]; !ok && number != 0 {
			t.Errorf("job state %d is not translated", number)
		}
	}
}
