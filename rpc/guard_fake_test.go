package rpc

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
)

// guardedScene is a handler whose authenticator, limiter and audit log the test controls. A caller's token is its name.
type guardedScene struct {
	*scene
	handler *testServer
	guard.Unguarded

	mode    access.Mode
	callers map[string][]access.Grant
	// mu guards what the limiter and the audit log record, because nested calls run concurrently.
	mu sync.Mutex
	// records has one line for each call of the audit log. auditErr makes it fail.
	records  []string
	auditErr error
	// details has the detail of each record. recordErr makes only the records after an action fail.
	details   []string
	recordErr error
	// limited makes the limiter refuse callers. charged counts the calls of each tenant, up to tenantLimit if that is set.
	limited     bool
	charged     map[string]int
	tenantLimit int
	incidents   []access.Incident
	// authenticated is called after each authentication.
	authenticated func()
}

func grant(role access.Role, tenant, queue string) access.Grant {
	return access.Grant{Role: role, Tenants: []string{tenant}, Queues: []string{queue}}
}

func withPayloads(g access.Grant) access.Grant {
	g.ReadPayloads = true
	return g
}

func newGuardedScene(t *testing.T) *guardedScene {
	g := &guardedScene{scene: newScene(t, 1), mode: access.Enforce, charged: map[string]int{}, authenticated: func() {}}
	g.callers = map[string][]access.Grant{
		"admin":    {access.Unrestricted()},
		"viewer":   {grant(access.Viewer, "acme", "*")},
		"reader":   {withPayloads(grant(access.Viewer, "acme", "*"))},
		"producer": {withPayloads(grant(access.Producer, "acme", "mail*"))},
		"operator": {grant(access.Operator, "acme", "mail*")},
		"worker":   {grant(access.Worker, "*", "mail")},
		"worker2":  {grant(access.Worker, "*", "billing")},
	}
	opts := Options{Logger: testLogger(t), Authenticator: g, Limiter: g, Audit: g, MetricsPage: http.NotFoundHandler()}
	g.handler = withHandlers(must(assembleOn(g.b, opts)))
	return g
}

// as makes a REST call such as "GET /v1/jobs", checks its status and returns its body.
func (g *guardedScene) as(caller, call, body string, status int) string {
	g.t.Helper()
	verb, path, _ := strings.Cut(call, " ")
	r, w := httptest.NewRequest(verb, path, strings.NewReader(body)), httptest.NewRecorder()
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Authorization", caller)
	if g.handler.ServeHTTP(w, r); w.Code != status {
		g.t.Errorf("%s as %q: status %d, want %d: %s", call, caller, w.Code, status, w.Body)
	}
	return w.Body.String()
}

func (g *guardedScene) Mode() access.Mode  { return g.mode }
func (g *guardedScene) SigningKey() []byte { return bytes.Repeat([]byte{7}, 32) }

func (g *guardedScene) Authenticate(r *http.Request) (*access.Principal, error) {
	defer g.authenticated()
	name := r.Header.Get("Authorization")
	if g.callers[name] == nil {
		return nil, errors.New("unknown token")
	}
	return &access.Principal{Name: name, Grants: g.callers[name]}, nil
}

func (g *guardedScene) TakeCaller(access.Caller, int) error {
	if g.limited {
		return &access.Limited{Reason: "caller", RetryAfter: 2 * time.Second}
	}
	return nil
}

func (g *guardedScene) TakeTenant(tenant string, n int) error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.tenantLimit > 0 && g.charged[tenant] >= g.tenantLimit {
		return &access.Limited{Reason: "tenant", RetryAfter: 2 * time.Second}
	}
	g.charged[tenant] += n
	return nil
}

func (g *guardedScene) Observe(_ access.Caller, i access.Incident) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.incidents = append(g.incidents, i)
}

func (g *guardedScene) Count(a access.Action, outcome string) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.records = append(g.records, fmt.Sprintf("%s %d %s %s %s", a.Caller.Identity, a.Category, a.Name, a.Target, outcome))
	g.details = append(g.details, a.Detail)
}

func (g *guardedScene) Record(_ context.Context, a access.Action, outcome string) error {
	err := cmp.Or(g.auditErr, g.recordErr)
	if err == nil {
		g.Count(a, outcome)
	}
	return err
}

func (g *guardedScene) Begin(_ context.Context, a access.Action) (func(string), error) {
	return func(outcome string) { g.Count(a, outcome) }, g.auditErr
}
