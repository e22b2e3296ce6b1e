package rpc

import (
	"fmt"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// shows fails the test unless body contains every part.
func shows(t *testing.T, body string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(body, part) {
			t.Errorf("%s is missing from %s", part, body)
		}
	}
}

func TestPayloadsAreReturnedInTheRequestedFormOrTheNextThatFits(t *testing.T) {
	g := newGuardedScene(t)
	nested := func(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }
	for i, c := range []struct{ given, asBytes, asText, asJSON string }{
		{
			`"payloadJson": {"z": 9007199254740993, "a": null}`, `"payload":"eyJ6Ijo5MDA3MTk5MjU0NzQwOTkzLCJhIjpudWxsfQ=="`,
			`"payloadText":"{\"z\":9007199254740993,\"a\":null}"`, `"payloadJson":{"z":9007199254740993,"a":null}`,
		},
		{`"payloadJson": "hi"`, `"payload":"ImhpIg=="`, `"payloadText":"\"hi\""`, `"payloadJson":"hi"`},
		{`"payloadText": "héllo"`, `"payload":"aMOpbGxv"`, `"payloadText":"héllo"`, `"payloadText":"héllo"`},
		{`"payload": "/w=="`, `"payload":"/w=="`, `"payload":"/w=="`, `"payload":"/w=="`},
		{`"payloadText": "\"\\ud800\""`, `"payload":`, `"payloadText":`, `"payloadText":`},
		{`"payloadText": "` + nested(limits.MaxInlineDepth) + `"`, `"payload":`, `"payloadText":`, `"payloadJson":[[`},
		{`"payloadText": "` + nested(limits.MaxInlineDepth+1) + `"`, `"payload":`, `"payloadText":`, `"payloadText":`},
	} {
		g.as("admin", "POST /v1/jobs", fmt.Sprintf(`{"id":"j%d",%s}`, i, c.given), 200)
		for query, want := range map[string]string{"": c.asBytes, "?payloadFormat=text": c.asText, "?payloadFormat=json": c.asJSON} {
			body := g.as("admin", fmt.Sprintf("GET /v1/jobs/j%d%s", i, query), "", 200)
			if shows(t, body, want); strings.Count(body, `"payload`) != 1 {
				t.Errorf("%s%s has several forms: %s", c.given, query, body)
			}
		}
	}
}

func TestAWorkerClaimsAndCompletesInJSON(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"id":"a","tenant":"acme","queue":"mail","payloadJson":{"to":"ada"}}`, 200)
	g.b.pass(1)
	claim := `{"worker":"w","queues":["mail"],"claimId":"c","payloadFormat":"json"}`
	shows(t, g.as("worker", "POST /v1/workers/claim", claim, 200), `"payloadJson":{"to":"ada"}`)
	g.as("admin", "POST /v1/jobs", `{"id":"b","tenant":"acme","queue":"mail"}`, 200)
	g.b.pass(1)
	lease := g.claimAs("worker", "mail", "")[0]
	g.as("worker", "POST /v1/executions/"+lease.ExecutionID+"/complete",
		fmt.Sprintf(`{"leaseToken":%q,"succeeded":{"resultJson":[%q]}}`, lease.LeaseToken, marker), 200)
	for _, path := range []string{"GET /v1/executions/" + lease.ExecutionID + "?", "GET /v1/jobs/b/wait?tenant=acme&"} {
		shows(t, g.as("reader", path+"payloadFormat=json", "", 200), `"resultJson":["`+marker+`"]`)
		if body := g.as("viewer", path+"payloadFormat=json", "", 200); strings.Contains(body, marker) {
			t.Errorf("%s shows a viewer the result: %s", path, body)
		}
	}
}

func TestAPayloadIsReplacedInAnyForm(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"id":"a","schedule":{"delay":"1h"},"payloadText":"old"}`, 200)
	for _, c := range [][3]string{
		{"", `{"payloadJson":{"n":1}}`, `"payloadJson":{"n":1}`},
		{"?updateMask=payloadText", `{"payloadText":"new"}`, `"payloadText":"new"`},
	} {
		g.as("admin", "PATCH /v1/jobs/a"+c[0], c[1], 200)
		shows(t, g.as("admin", "GET /v1/jobs/a?payloadFormat=json", "", 200), c[2])
	}
	g.as("admin", "PATCH /v1/jobs/a", `{"payloadText":""}`, 200)
	if body := g.as("admin", "GET /v1/jobs/a", "", 200); strings.Contains(body, `"payload`) {
		t.Errorf("an empty text did not clear the payload: %s", body)
	}

	dead := g.plantDead("acme", "mail", "d")
	g.as("admin", "POST /v1/dead-letters/requeue", fmt.Sprintf(`{"executionIds":[%q],"payloadJson":[1]}`, dead), 200)
	shows(t, g.as("admin", "GET /v1/executions?tenant=acme&payloads=true&payloadFormat=json", "", 200), `"payloadJson":[1]`)
}

func TestABadPayloadFormFailsOnlyItsItem(t *testing.T) {
	g := newGuardedScene(t)
	body := g.as("admin", "POST /carillon.v1.JobService/BatchCreateJobs",
		`{"items":[{"job":{"payloadJson":"{"}},{"job":{"payloadText":"a","payload":"YQ=="}},{"job":{"id":"good","payloadJson":"1"}}]}`, 200)
	shows(t, body, "job.payload_json is not valid JSON", "more than one form", `"good"`)
}
