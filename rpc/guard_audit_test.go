package rpc

import (
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/access"
)

// wantRecords checks the audit records since the last check, and that their details contain a text but no protected field.
func (g *guardedScene) wantRecords(detail string, want ...string) {
	g.t.Helper()
	if details := strings.Join(g.details, "\n"); !slices.Equal(g.records, want) || !strings.Contains(details, detail) || strings.Contains(details, marker) {
		g.t.Errorf("got the records %q with %q, want %q with %q", g.records, details, want, detail)
	}
	g.records, g.details = nil, nil
}

func TestReplacingAJobByItsDebounceKeyIsAudited(t *testing.T) {
	g := newGuardedScene(t)
	const job = `{"tenant":"acme","queue":"mail","debounceKey":"k","schedule":{"delay":"60s"}}`
	const batch = `{"items":[{"job":{"tenant":"other","debounceKey":"k"}},{"job":` + job + `}]}`
	var created struct{ ID string }
	if err := json.Unmarshal([]byte(g.as("producer", "POST /v1/jobs", job, 200)), &created); err != nil {
		t.Fatal(err)
	}
	g.as("producer", "POST /v1/jobs:batchCreate", `{"items":[{"job":`+job+`}]}`, 200)
	g.as("operator", "POST /v1/jobs", `{"tenant":"acme","queue":"mail","uniqueKey":"k"}`, 200)
	g.as("operator", "POST /v1/jobs:batchCreate", `{"items":[{"job":{"tenant":"acme","queue":"mail"}}]}`, 200)
	g.wantRecords("")

	g.as("operator", "POST /v1/jobs", job, 200)
	g.wantRecords("replaced=1", "operator 1 CreateJob job/acme/"+created.ID+" ok", "operator 1 CreateJob job/acme ok")
	g.as("operator", "POST /v1/jobs:batchCreate", batch, 200)
	g.wantRecords("debounced=1 keys=acme/mail/{k}", "operator 7 BatchCreateJobs job/other permission_denied",
		"operator 1 BatchCreateJobs job/acme/"+created.ID+" ok", "operator 1 BatchCreateJobs jobs ok")

	g.auditErr = errors.New("no quorum")
	g.as("operator", "POST /v1/jobs", job, 503)
	g.as("operator", "POST /v1/jobs:batchCreate", batch, 503)
}

func TestProtectedFieldsInTheResponseToAChangeAreAudited(t *testing.T) {
	g := newGuardedScene(t)
	g.as("producer", "PUT /v1/jobs/a", fmt.Sprintf(`{%s,"headers":{"h":%q}}`, hourlyInMail, marker), 200)
	g.as("admin", "POST /v1/jobs/a/pause", `{"tenant":"acme"}`, 200)
	g.wantRecords("items=1", "admin 5 PauseJob job/acme/a ok", "admin 1 PauseJob job/acme/a ok")

	g.recordErr = errors.New("no quorum")
	if body := g.as("admin", "POST /v1/jobs/a/resume", `{"tenant":"acme"}`, 200); strings.Contains(body, marker) {
		t.Errorf("a read that could not be recorded was not redacted: %s", body)
	}
}

func TestTheRecordOfARequeueNamesWhatItChanges(t *testing.T) {
	for _, form := range []string{`"payload":"` + marker + `"`, `"payloadText":""`, `"payloadJson":{}`} {
		g := newGuardedScene(t)
		dead := g.plantDead("acme", "mail", "a")
		g.as("operator", "POST /v1/dead-letters/requeue", fmt.Sprintf(`{"executionIds":[%q],%s,"contentType":"a/b"}`, dead, form), 200)
		g.wantRecords("fields=payload,content_type", "operator 1 RequeueDeadLetters dead-letters/acme ok")
	}
}

func TestMovingAJobBeyondAProducerGrantIsAudited(t *testing.T) {
	g := newGuardedScene(t)
	g.callers["both"] = []access.Grant{grant(access.Producer, "acme", "mail"), grant(access.Operator, "acme", "billing")}
	for name, verb := range map[string]string{"UpdateJob": "PATCH", "PutJob": "PUT"} {
		g.as("both", "PUT /v1/jobs/"+name, `{`+hourlyInMail+`}`, 200)
		g.as("both", verb+" /v1/jobs/"+name+"?tenant=acme", `{"queue":"billing","schedule":{"every":{"interval":"60s"}}}`, 200)
		g.wantRecords("", "both 1 "+name+" job/acme/"+name+" ok")
	}
}
