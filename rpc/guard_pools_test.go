package rpc

import (
	"context"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/timetable"
)

// staysOpen starts a call in a synctest bubble, and reports whether it is waiting. Otherwise it must have been refused as overloaded.
func (g *guardedScene) staysOpen(ctx context.Context, caller, call string) bool {
	g.t.Helper()
	verb, path, _ := strings.Cut(call, " ")
	r, w, done := httptest.NewRequestWithContext(ctx, verb, path, nil), httptest.NewRecorder(), make(chan struct{})
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Authorization", caller)
	go func() {
		defer close(done)
		g.handler.ServeHTTP(w, r)
	}()
	synctest.Wait()
	select {
	case <-done:
		if w.Code != 429 || w.Header().Get("Retry-After") == "" {
			g.t.Fatalf("%s as %s: %d %s", call, caller, w.Code, w.Body)
		}
		return false
	default:
		return true
	}
}

func TestOneIdentityCannotTakeEveryEventPoll(t *testing.T) {
	for mode, want := range map[access.Mode][]int{access.Enforce: {500, 250}, access.Off: {1000, 0}} {
		synctest.Test(t, func(t *testing.T) {
			g := newGuardedScene(t)
			g.mode = mode
			const poll = "GET /v1/events?wait=60s"
			ctx, cancel := context.WithCancel(t.Context())
			got := make([]int, 2)
			for i, caller := range []string{"viewer", "reader"} {
				for g.staysOpen(ctx, caller, poll) {
					got[i]++
				}
			}
			if !slices.Equal(got, want) {
				t.Errorf("%s: two identities got %v polls, want %v", mode, got, want)
			}
			g.as("viewer", "GET /v1/events", "", 200)
			cancel()
			synctest.Wait()
			g.as("viewer", poll, "", 200)
		})
	}
}

// contextOf returns the context of a call by an identity under enforce.
func (g *guardedScene) contextOf(name string) context.Context {
	r := httptest.NewRequestWithContext(g.t.Context(), "GET", "/", nil)
	r.Header.Set("Authorization", name)
	ctx, caller := g.handler.guard.Begin(r, &call.Call{})
	if err := g.handler.guard.Authenticate(caller); err != nil {
		g.t.Error(err)
	}
	return ctx
}

func TestIdentitiesTakeTurnsAtExpensiveWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, scans, slots := newGuardedScene(t), &guard.OneAtATime{}, make(chan struct{}, 1)
		for _, acquire := range []func(context.Context) (func(), error){
			func(ctx context.Context) (func(), error) { return scans.AcquireForScan(ctx, "busy") },
			func(ctx context.Context) (func(), error) {
				return timetable.EvalSlots(slots).Take(ctx, timetable.EvalSlotTimeout)
			},
		} {
			for range 50 {
				go func() {
					if release, err := acquire(g.contextOf("viewer")); err == nil {
						time.AfterFunc(700*time.Millisecond, release)
					}
				}()
			}
			synctest.Wait()
			if release, err := acquire(g.contextOf("reader")); err != nil {
				t.Errorf("behind the calls of another identity: %v", err)
			} else {
				release()
			}
			time.Sleep(time.Minute)
		}
	})
}

func TestOneTenantCannotTakeEveryPauseRule(t *testing.T) {
	g := newGuardedScene(t)
	create := func(tenant string, i, status int) {
		g.callers[tenant] = []access.Grant{grant(access.Operator, tenant, "*")}
		g.as(tenant, "POST /v1/pauses", fmt.Sprintf(`{"id":"r%d","tenant":%q,"label":["k"]}`, i, tenant), status)
	}
	for i := range 500 {
		create("acme", i, 200)
	}
	create("acme", 500, 412)
	create("acme", 499, 200) // a retry
	create("other", 501, 200)
	g.as("admin", "POST /v1/pauses", `{"tenant":"acme","label":["k"]}`, 200)
}

func TestOneIdentityGetsHalfOfTheOtherWaitingCalls(t *testing.T) {
	g := newGuardedScene(t)
	dead, pools := g.plantDead("acme", "mail", "a"), g.handler.guard.Pools
	held := map[*call.Pool]int{}
	g.callers["second"] = g.callers["admin"]
	for _, c := range []struct {
		pool       *call.Pool
		share      int
		call, body string
		refusal    int
	}{
		{&pools.Results, 5_000, "GET /v1/jobs/a/wait?tenant=acme", "", 429},
		{&pools.Results, 5_000, "GET /v1/executions/" + dead + "?wait=1s", "", 429},
		{&pools.Claims, 10_000, "POST /v1/workers/claim", `{"worker":"w","queues":["q"],"wait":"1s"}`, 429},
		{&pools.Audit, 2_048, "GET /v1/jobs/a?tenant=acme", "", 503},
		{&pools.Audit, 2_048, "PATCH /v1/queues/q", `{"paused":true}`, 503},
	} {
		for ; held[c.pool] < c.share-1; held[c.pool]++ {
			must(c.pool.Enter("admin"))
		}
		g.as("admin", c.call, c.body, 200)
		leave := must(c.pool.Enter("admin"))
		g.as("admin", c.call, c.body, c.refusal)
		g.as("second", c.call, c.body, 200)
		leave()
	}
}

func TestOneIdentityCannotTakeAllRequestMemory(t *testing.T) {
	g := newGuardedScene(t)
	g.plant("acme", "mail", "a")
	lease, memory := g.claimAs("admin", "mail", "")[0], g.handler.inflight
	const job = `{"tenant":"acme","queue":"mail"}`
	uploads := &call.Charge{Identity: "admin"}
	memory.Resize(uploads, 192<<20-int64(len(job)), call.TierOrdinary)
	g.as("admin", "POST /v1/jobs", job, 200)
	g.as("admin", "POST /v1/jobs", job+" ", 429)
	g.as("producer", "POST /v1/jobs", job+" ", 200)
	g.as("admin", "POST /v1/executions/"+lease.ExecutionID+"/heartbeat", fmt.Sprintf(`{"leaseToken":%q}`, lease.LeaseToken), 200)
	memory.Resize(uploads, 0, call.TierOrdinary)
	if _, _, identities := memory.Usage(); identities > 0 {
		t.Errorf("%d identities are still charged", identities)
	}
}
