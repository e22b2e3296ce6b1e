package rpc

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/api/staleness"
)

func TestAStaleReadWithholdsWhatItCannotAudit(t *testing.T) {
	g := newGuardedScene(t)
	run := g.startWorkflowInTwoQueues(`,{"name":"alert","after":["charge"],"when":"failed"}`)
	g.runNext("mail", `"succeeded":{}`)
	g.runNext("billing", failsPermanently)
	g.as("admin", "PUT /v1/jobs/b", `{"tenant":"acme","queue":"billing","schedule":{"every":{"interval":"3600s"}}}`, 200)
	g.b.pass(3_600_000)
	failed := g.runNext("billing", failsPermanently)
	cutOff := &agedBackend{fakeBackend: g.b, ages: []staleness.Age{{}}}
	g.handler = withHandlers(must(assembleOn(cutOff, Options{Logger: testLogger(t), Authenticator: g, Audit: g})))
	for _, path := range []string{
		"jobs/a?tenant=acme&", "jobs/b?tenant=acme&", "jobs?tenant=acme&withLastRun=true&", "jobs/b/history?tenant=acme&",
		"jobs/b/occurrences?tenant=acme&", "executions?tenant=acme&", "executions/" + failed + "?", "executions/" + run + "/steps?pageSize=1&",
	} {
		g.auditErr = nil
		cutOff.isCutOff.Store(false)
		shows(t, g.as("admin", "GET /v1/"+path+"stale=true", "", 200), "secret")
		g.auditErr = errors.New("no shard accepts writes")
		g.as("admin", "GET /v1/"+path+"stale=false", "", 503)
		cutOff.isCutOff.Store(true)
		for caller, option := range map[string]string{"admin": "stale=true", "both": "maxStaleness=5s"} {
			if got := g.as(caller, "GET /v1/"+path+option, "", 200); strings.Contains(got, "secret") || !strings.Contains(got, `"redacted":true`) {
				t.Errorf("%s as %s: %s", path, caller, got)
			}
		}
	}
	shows(t, g.as("admin", "GET /v1/jobs/a?tenant=acme&stale=true", "", 200), "payload_withheld", "audit log")
	for _, path := range []string{"jobs?tenant=acme&forExport=true", "executions?tenant=acme&payloads=true", "executions/" + failed + "?wait=0s"} {
		shows(t, g.as("admin", "GET /v1/"+path+"&stale=true", "", 503), "audit log")
	}
}

// stalledAudit is the audit log of a node that has not yet noticed that it is cut off.
type stalledAudit struct{ access.AuditLog }

func (stalledAudit) Record(ctx context.Context, _ access.Action, _ string) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestAStaleReadWaitsOneSecondForItsAuditRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGuardedScene(t)
		g.as("admin", "PUT /v1/jobs/a", `{"payloadText":"secret",`+hourlyInMail+`}`, 200)
		g.handler = withHandlers(must(assembleOn(g.b, Options{Logger: testLogger(t), Authenticator: g, Audit: stalledAudit{g}})))
		began := time.Now()
		if shows(t, g.as("admin", "GET /v1/jobs/a?tenant=acme&stale=true", "", 200), "payload_withheld"); time.Since(began) != time.Second {
			t.Errorf("the read took %v", time.Since(began))
		}
	})
}
