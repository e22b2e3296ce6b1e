package rpc

import (
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const recordJournal = "POST /v1/workers/journal"

// leaseInMail creates the job "a" of acme, and returns its signed lease.
func (g *guardedScene) leaseInMail() *carillonv1.Lease {
	g.as("producer", "POST /v1/jobs", `{"id":"a","tenant":"acme","queue":"mail"}`, 200)
	g.b.pass(1)
	lease := g.claimAs("worker", "mail", "")[0]
	return &carillonv1.Lease{ExecutionId: lease.ExecutionID, LeaseToken: lease.LeaseToken}
}

func TestOnlyASignedLeaseOpensAJournalAndExemptsItFromRateLimits(t *testing.T) {
	const run = `"name":"x","run":{}`
	g := newGuardedScene(t)
	signed, unsigned := g.leaseInMail(), g.claimOne(&carillonv1.JobSpec{})
	shows(t, g.as("worker", recordJournal, journalItems(unsigned, run), 200), "was not issued")
	g.as("worker", "POST /v1/executions/"+unsigned.ExecutionId+"/load-journal", `{"leaseToken":"`+unsigned.LeaseToken+`"}`, 400)
	g.as("producer", recordJournal, journalItems(signed, run), 403)
	g.limited = true
	shows(t, g.as("worker", recordJournal, journalItems(signed, run), 200), "JOURNAL_STATE_DONE")
	g.as("worker", "POST /v1/executions/"+signed.ExecutionId+"/load-journal", `{"leaseToken":"`+signed.LeaseToken+`"}`, 200)
	g.as("worker", recordJournal, journalItems(unsigned, run), 429)
}

func TestAChildNeedsAProducersGrantForAllOfItsQueues(t *testing.T) {
	g := newGuardedScene(t)
	lease := g.leaseInMail()
	g.tenantLimit = 1 // which the parent has used up
	g.callers["both"] = slices.Concat(g.callers["worker"], g.callers["producer"])
	g.callers["stranger"] = []access.Grant{grant(access.Worker, "*", "mail"), grant(access.Producer, "other", "*")}
	for _, c := range [][3]string{
		{"worker", `{"queue":"mail"}`, "permission_denied"},
		{"stranger", `{"queue":"mail","tenant":"other"}`, "permission_denied"},
		{"both", `{}`, "permission_denied"},
		{"both", `{"queue":"mail","steps":[{"name":"a","queue":"billing"}]}`, "permission_denied"},
		{"both", `{"queue":"mail","steps":[{"name":"a","queue":"mail2"}]}`, `"childJobId":"{a}`},
	} {
		shows(t, g.as(c[0], recordJournal, journalItems(lease, `"name":"x","child":`+c[1]), 200), c[2])
	}
}

func TestASignalNeedsTheQueueOfItsExecution(t *testing.T) {
	g := newGuardedScene(t)
	g.as("admin", "POST /v1/jobs", `{"id":"a","tenant":"acme","queue":"billing","schedule":{"delay":"1h"}}`, 200)
	id := must(g.SignalJob(t.Context(), &carillonv1.SignalJobRequest{Tenant: "acme", Id: "a", Name: "x"})).ExecutionId
	for _, change := range [][2]string{{"GET /v1/jobs/a?tenant=acme"}, {"POST /v1/jobs/a/pause", `{"tenant":"acme"}`}, {"DELETE /v1/jobs/a?tenant=acme"}} {
		g.as("admin", change[0], change[1], 200)
		g.as("producer", "POST /v1/jobs/a/signal", `{"tenant":"acme","name":"x"}`, 403)
		g.as("producer", "POST /v1/executions/"+id+"/signal", `{"name":"x"}`, 403)
		g.as("producer", "GET /v1/executions/"+id+"/journal", "", 403)
	}
}

func TestJournalValuesAreRedactedAndStayOutOfTheAuditLog(t *testing.T) {
	g := newGuardedScene(t)
	path := "/v1/executions/" + g.leaseInMail().ExecutionId
	g.as("producer", "POST "+path+"/signal", `{"name":"routine"}`, 200)
	g.as("operator", "POST "+path+"/signal", `{"name":"approved","payloadText":"secret"}`, 200)
	for caller, maySee := range map[string]bool{"viewer": false, "operator": false, "producer": true, "reader": true} {
		got := g.as(caller, "GET "+path+"/journal?payloadFormat=text", "", 200)
		if shows(t, got, `"sentBy":"operator"`); strings.Contains(got, "secret") != maySee || strings.Contains(got, `"redacted":true`) == maySee {
			t.Errorf("%s gets %s", caller, got)
		}
	}
	if want := []string{`signal="approved"`, "items=1"}; !slices.Equal(g.details, want) {
		t.Errorf("the records %q have the details %q, want %q", g.records, g.details, want)
	}
}
