package integration

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	jose "github.com/go-jose/go-jose/v4"
	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
)

// await repeats a request until its status and body are as wanted.
func (f *securedFleet) await(s *server, caller, request string, status int, text string) {
	f.t.Helper()
	testwait.NoError(f.t, func() error {
		if got, body := f.send(s, caller, request, ""); got != status || !strings.Contains(body, text) {
			return fmt.Errorf("%s as %s at %s: want %d with %q, got %d %s", request, caller, s.addr, status, text, got, body)
		}
		return nil
	})
}

func TestTheModeChangesWithoutFailingACallOrALease(t *testing.T) {
	parallel(t)
	f := startSecuredFleet(t, "--shards", "2")
	f.addCaller("app", callerGrants["producer"]+","+callerGrants["worker"])
	setMode := func(mode string) {
		f.must("root", "PUT /v1/auth/mode", fmt.Sprintf(`{"mode":%q}`, mode), nil)
		for _, s := range f.nodes {
			f.await(s, "app", "GET /v1/auth/whoami", http.StatusOK, mode)
		}
	}
	setMode("AUTH_MODE_OFF")
	const job = `{"tenant":"acme","queue":"acme.mail","schedule":{"delay":"0s"},"lease":"300s"}`
	f.must("anonymous", "POST /v1/jobs", job, nil)
	var claim struct {
		Leases []struct{ ExecutionID, LeaseToken string }
	}
	f.must("anonymous", "POST /v1/workers/claim", `{"worker":"w","queues":["acme.mail"],"wait":"30s"}`, &claim)

	ctx, stop := context.WithCancel(t.Context())
	var load errgroup.Group
	var calls atomic.Int64
	load.Go(func() error {
		for i := 0; ctx.Err() == nil; i++ {
			if status, body := f.send(f.nodes[i%3], "app", "POST /v1/jobs", job); status != http.StatusOK {
				return fmt.Errorf("a create failed: %s", body)
			}
			calls.Add(1)
			pauseCtx(ctx, 20*time.Millisecond)
		}
		return nil
	})
	setMode("AUTH_MODE_REPORT")
	f.must("anonymous", "GET /v1/jobs", "", nil)
	f.await(f.nodes[0], "root", "GET /v1/audit?actor=anonymous", http.StatusOK, "would_deny")
	setMode("AUTH_MODE_ENFORCE")
	if stop(); load.Wait() != nil || calls.Load() == 0 {
		t.Errorf("after %d calls: %v", calls.Load(), load.Wait())
	}
	for _, s := range f.nodes {
		f.await(s, "anonymous", "GET /v1/jobs", http.StatusUnauthorized, "")
	}
	lease := claim.Leases[0]
	f.must("app", "POST /v1/executions/"+lease.ExecutionID+"/complete", fmt.Sprintf(`{"leaseToken":%q,"succeeded":{}}`, lease.LeaseToken), nil)

	f.must("root", "DELETE /v1/tokens/app", "", nil)
	for _, s := range f.nodes {
		f.await(s, "app", "GET /v1/auth/whoami", http.StatusUnauthorized, "")
	}
}

func TestRateLimitsAndAlarmsOnARunningCluster(t *testing.T) {
	parallel(t)
	f := startSecuredFleet(t, "--shards", "1", "--rate-limit-tenant", "1")
	f.addCaller("app", callerGrants["producer"])
	item := `{"job":{"tenant":"acme","queue":"acme.mail","schedule":{"delay":"60s"}}}`
	body := f.must("app", "POST /v1/jobs:batchCreate", `{"items":[`+strings.Repeat(item+",", 99)+item+`]}`, nil)
	if !strings.Contains(body, `"receipt"`) || !strings.Contains(body, `"resource_exhausted"`) || !strings.Contains(body, `"retryAfter"`) {
		t.Errorf("the batch was not limited: %s", body)
	}
	for range 250 {
		f.send(f.nodes[0], "app", "GET /v1/jobs?tenant=other", "")
	}
	f.await(f.nodes[0], "root", "GET /v1/cluster", http.StatusOK, `"denials"`)
	f.await(f.nodes[0], "root", "GET /metrics", http.StatusOK, `carillon_access_incidents_total{kind="denied"} 250`)
}

func TestJWTsAreVerifiedOnTheNodesPort(t *testing.T) {
	parallel(t)
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		t.Fatal(err)
	}
	key := jose.JSONWebKey{Key: private, KeyID: "k", Algorithm: string(jose.ES256)}
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// One document serves as both the discovery document and the key set.
		_ = json.NewEncoder(w).Encode(map[string]any{"issuer": "http://" + r.Host, "jwks_uri": "http://" + r.Host, "keys": []any{key.Public()}})
	}))
	t.Cleanup(issuer.Close)
	f := startSecuredFleet(t, "--shards", "1", "--oidc-issuer", issuer.URL, "--oidc-audience", "carillon")
	f.must("root", "PUT /v1/bindings/sre", `{"claim":"groups","value":"sre","grants":[`+callerGrants["viewer"]+`]}`, nil)
	sign := func(iss, aud string, validFor time.Duration) string {
		signer, err := jose.NewSigner(jose.SigningKey{Algorithm: jose.ES256, Key: key}, nil)
		if err != nil {
			t.Fatal(err)
		}
		signed, err := signer.Sign(fmt.Appendf(nil, `{"iss":%q,"aud":%q,"exp":%d,"sub":"ann","groups":["sre"]}`,
			iss, aud, time.Now().Add(validFor).Unix()))
		if err != nil {
			t.Fatal(err)
		}
		token, _ := signed.CompactSerialize() // it fails only with several signatures
		return token
	}
	f.tokens["ann"] = sign(issuer.URL, "carillon", time.Hour)
	f.await(f.nodes[1], "ann", "GET /v1/jobs?tenant=acme", http.StatusOK, "")
	f.await(f.nodes[1], "ann", "GET /v1/jobs?tenant=other", http.StatusForbidden, "oidc:ann")
	const algorithmNone = "eyJhbGciOiJub25lIn0"
	for name, token := range map[string]string{
		"expired": sign(issuer.URL, "carillon", -time.Hour), "wrong audience": sign(issuer.URL, "other", time.Hour),
		"wrong issuer": sign(issuer.URL+"/other", "carillon", time.Hour), "unsigned": algorithmNone + "." + strings.Split(f.tokens["ann"], ".")[1] + ".",
	} {
		f.tokens[name] = token
		if status, body := f.send(f.nodes[1], name, "GET /v1/jobs?tenant=acme", ""); status != http.StatusUnauthorized {
			t.Errorf("%s: %d %s", name, status, body)
		}
	}
}
