package rpc

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const hourlyInMail = `"tenant":"acme","queue":"mail","schedule":{"every":{"interval":"3600s"}}`

// moveWhileRunning moves the job "a" to the queue mail while it runs in billing. It returns a function that reports an outcome.
func (g *guardedScene) moveWhileRunning() (complete func(outcome string)) {
	g.as("admin", "PUT /v1/jobs/a", `{"tenant":"acme","queue":"billing","labels":{"k":"v"},"schedule":{"every":{"interval":"3600s"}}}`, 200)
	g.as("admin", "POST /v1/jobs/a/trigger", `{"tenant":"acme"}`, 200)
	lease := g.claimAs("admin", "billing", "")[0]
	g.as("admin", "PATCH /v1/jobs/a?tenant=acme", `{"queue":"mail"}`, 200)
	return func(outcome string) {
		g.as("admin", "POST /v1/executions/"+lease.ExecutionID+"/complete", fmt.Sprintf(`{"leaseToken":%q,%s}`, lease.LeaseToken, outcome), 200)
	}
}

func TestAChangeToAJobNeedsTheQueuesOfTheExecutionsThatItAffects(t *testing.T) {
	for call, body := range map[string]string{
		"DELETE /v1/jobs/a?tenant=acme":                  "",
		"POST /v1/jobs/a/pause":                          `{"tenant":"acme"}`,
		"POST /v1/jobs/a/resume":                         `{"tenant":"acme"}`,
		"PATCH /v1/jobs/a?tenant=acme&update_mask=state": `{"state":"JOB_STATE_PAUSED"}`,
		"PATCH /v1/jobs/a?tenant=acme":                   `{"overlap":"OVERLAP_CANCEL_RUNNING"}`,
		"PUT /v1/jobs/a":                                 `{"overlap":"OVERLAP_CANCEL_RUNNING",` + hourlyInMail + `}`,
		"POST /carillon.v1.BacklogService/DeleteJobs":    `{"filter":{"tenant":"acme","queue":"mail","label":["k=v"]}}`,
	} {
		for _, state := range []string{"running", "retrying", "ready", "held", "succeeded"} {
			t.Run(state, func(t *testing.T) {
				g, status := newGuardedScene(t), 403
				switch complete := g.moveWhileRunning(); state {
				case "retrying":
					complete(`"failed":{}`)
				case "held":
					g.as("admin", "POST /v1/jobs/a/pause", `{"tenant":"acme"}`, 200)
					fallthrough
				case "ready":
					complete(`"failed":{}`)
					g.b.pass(5_000)
				case "succeeded":
					complete(`"succeeded":{}`)
					status = 200
				}
				if got := g.as("operator", call, body, status); strings.Contains(got, "billing") {
					t.Errorf("%s reveals the execution's queue: %s", call, got)
				}
			})
		}
	}
}

func TestAnExecutionInAnotherQueueDoesNotPreventUnrelatedChanges(t *testing.T) {
	g := newGuardedScene(t)
	g.moveWhileRunning()
	g.as("producer", "PATCH /v1/jobs/a?tenant=acme", `{"priority":1}`, 200)
	g.as("producer", "POST /v1/jobs/a/trigger", `{"tenant":"acme"}`, 200)
	g.as("producer", "PUT /v1/jobs/b", `{`+hourlyInMail+`}`, 200)
	g.as("producer", "DELETE /v1/jobs/b?tenant=acme", "", 200)
	for _, filter := range []string{`"queue":"mail2"`, `"queue":"mail","idPrefix":"b"`, `"queue":"mail","label":["k=other"]`} {
		g.as("operator", "POST /carillon.v1.BacklogService/DeleteJobs", `{"filter":{"tenant":"acme",`+filter+`}}`, 200)
	}
	g.callers["both"] = []access.Grant{grant(access.Producer, "acme", "mail"), grant(access.Producer, "acme", "billing")}
	g.as("both", "DELETE /v1/jobs/a?tenant=acme", "", 200)
}

func TestAReusedTokenNameDoesNotInheritLeases(t *testing.T) {
	g := newGuardedScene(t)
	g.plant("acme", "mail", "a")
	g.claimAs("worker", "mail", "c1")
	g.callers["worker"] = g.callers["worker2"]
	if leases := g.claimAs("worker", "billing", "c1"); len(leases)+len(g.b.released) > 0 {
		t.Errorf("received %v and released %v", leases, g.b.released)
	}
}

// crowdedBackend shows readers more leases of another tenant than one page of a search has, and counts the scans of them.
type crowdedBackend struct {
	*fakeBackend
	scans int
}

func (b *crowdedBackend) View(ctx context.Context, shard uint32, stale bool, fn func(rows.Reader) error) error {
	return b.fakeBackend.View(ctx, shard, stale, func(r rows.Reader) error { return fn(crowdedReader{r, &b.scans}) })
}

type crowdedReader struct {
	rows.Reader
	scans *int
}

func (r crowdedReader) Scan(start, end []byte, fn func(key, value []byte) bool) {
	if start[0] != keys.KindLeased {
		r.Reader.Scan(start, end, fn)
		return
	}
	*r.scans++
	value := must((&storagev1.Execution{Tenant: "other", Template: &storagev1.Template{Queue: "q"}}).MarshalVT())
	for i := range uint32(100_001) {
		key := binary.BigEndian.AppendUint32(keys.Leased(0), i) // before the real leases
		if bytes.Compare(key, start) >= 0 && !fn(key, value) {
			return
		}
	}
	r.Reader.Scan(start, end, fn)
}

func TestALargeBacklogDoesNotHideAnExecutionInAnotherQueue(t *testing.T) {
	for _, state := range []string{"running", "retrying", "ready"} {
		g := newGuardedScene(t)
		if complete := g.moveWhileRunning(); state != "running" {
			complete(`"failed":{}`)
		}
		if state == "ready" {
			g.b.pass(5_000)
		}
		g.handler = withHandlers(must(assembleOn(&crowdedBackend{fakeBackend: g.b}, Options{Logger: testLogger(t), Authenticator: g})))
		g.as("operator", "DELETE /v1/jobs/a?tenant=acme", "", 403)
	}
}

func TestALargeBacklogDoesNotPreventChangesToJobs(t *testing.T) {
	for call, body := range map[string]string{
		"POST /v1/jobs/a/pause":                       `{"tenant":"acme"}`,
		"POST /carillon.v1.BacklogService/DeleteJobs": `{"filter":{"tenant":"acme","queue":"mail"}}`,
	} {
		for change, maySearch := range map[string]bool{`{"priority":1}`: false, `{"schedule":{"every":{"interval":"60s"}}}`: true} {
			t.Run(call+change, func(t *testing.T) {
				scans := map[string]int{}
				for _, caller := range []string{"admin", "operator"} {
					g := newGuardedScene(t)
					g.b = newJobScene(t, bound.MaxLevel).b
					b := &crowdedBackend{fakeBackend: g.b}
					g.handler = withHandlers(must(assembleOn(b, Options{Logger: testLogger(t), Authenticator: g})))
					g.b.pass(1000)
					g.as("admin", "PUT /v1/jobs/a", `{`+hourlyInMail+`}`, 200)
					g.b.pass(1000)
					g.as("admin", "PATCH /v1/jobs/a?tenant=acme", change, 200)
					g.as(caller, call, body, 200)
					scans[caller] = b.scans
				}
				if !maySearch && scans["operator"] != scans["admin"] {
					t.Errorf("scans of the leases for a job that never moved: %v", scans)
				}
			})
		}
	}
}
