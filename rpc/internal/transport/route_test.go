package transport

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
)

// apiRoutes returns the REST route of every call.
func apiRoutes(t *testing.T) (routes []*route) {
	for _, schema := range callspec.Methods() {
		rt, err := newRoute(&Method{schema: schema, procedure: "/" + string(schema.Name())})
		if err != nil {
			t.Fatal(err)
		}
		routes = append(routes, rt)
	}
	sortRoutes(routes)
	return routes
}

func TestEveryCallIsDocumentedWithItsRoute(t *testing.T) {
	docs, err := os.ReadFile("../../../docs/reference/api.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, rt := range apiRoutes(t) {
		if line := fmt.Sprintf("| %s | `%s %s` |", rt.method.schema.Name(), rt.verb, rt.pattern); !strings.Contains(string(docs), line) {
			t.Errorf("docs/reference/api.md has no line %q", line)
		}
	}
}

func TestAServerNeedsAHandlerForEveryCall(t *testing.T) {
	if _, err := NewServer(Config{}, nil); err == nil || !strings.Contains(err.Error(), "it has no handler") {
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
		rt, _, _ := matchRoute(apiRoutes(t), verb, strings.ReplaceAll(path, "{id}", "x"))
		if rt == nil || rt.pattern != path || !strings.HasSuffix(rt.method.procedure, "/"+procedure) {
			t.Errorf("%s is %v", want, rt)
		}
	}
}
