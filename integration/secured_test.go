package integration

import (
	"bytes"
	"crypto/rand"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/certs"
)

// plantedMarker is valid base64, so it looks the same in a JSON bytes field and in text. plantedBytes is its decoded form.
const plantedMarker, plantedBytes = "cGxhbnRlZC1tYXJrZXIh", "planted-marker!"

// securedFleet is a three-node cluster with TLS, enforced authentication and encryption at rest.
type securedFleet struct {
	*fleet
	https *http.Client
	// tokens holds the secret of each caller. "anonymous" has none.
	tokens map[string]string
}

func startSecuredFleet(t *testing.T, args ...string) *securedFleet {
	t.Helper()
	authority, err := certs.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	pair, err := authority.Server(time.Hour, "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	dir, admin := t.TempDir(), rand.Text()
	for flag, content := range map[string][]byte{
		"tls-cert": pair.Cert, "tls-key": pair.Key, "admin-token-file": []byte(admin + "\n"),
		"encryption-key-file": bytes.Repeat([]byte("5a0f"), 16),
	} {
		if err := os.WriteFile(filepath.Join(dir, flag), content, 0o600); err != nil {
			t.Fatal(err)
		}
		args = append(args, "--"+flag, filepath.Join(dir, flag))
	}
	transport := &http.Transport{TLSClientConfig: &tls.Config{RootCAs: authority.Pool()}, ForceAttemptHTTP2: true}
	t.Cleanup(transport.CloseIdleConnections)
	f := newFleet(t, 3, args...)
	f.start()
	return &securedFleet{
		fleet: f, https: &http.Client{Transport: transport, Timeout: time.Minute},
		tokens: map[string]string{"root": admin},
	}
}

// send makes a request such as "GET /v1/jobs" as a caller, and retries it while the response has a retry hint.
func (f *securedFleet) send(s *server, caller, request, body string) (status int, response string) {
	f.t.Helper()
	verb, path, _ := strings.Cut(request, " ")
	poll(func() bool {
		req, err := http.NewRequestWithContext(f.t.Context(), verb, "https://"+s.addr+path, strings.NewReader(body))
		if err != nil {
			f.t.Fatal(err)
		}
		req.Header.Set("Content-Type", "application/json")
		if token := f.tokens[caller]; token != "" {
			req.Header.Set("Authorization", "Bearer "+token)
		}
		res, err := f.https.Do(req)
		if err != nil {
			f.t.Fatalf("%s: %v\n%s", request, err, s.log)
		}
		text, err := io.ReadAll(res.Body)
		if _ = res.Body.Close(); err != nil {
			f.t.Fatal(err)
		}
		status, response = res.StatusCode, string(text)
		return res.Header.Get("Retry-After") == ""
	})
	return status, response
}

// must makes a request that has to succeed, and decodes the response into out unless that is nil.
func (f *securedFleet) must(caller, request, body string, out any) string {
	f.t.Helper()
	status, text := f.send(f.nodes[0], caller, request, body)
	if status != http.StatusOK || out != nil && json.Unmarshal([]byte(text), out) != nil {
		f.t.Fatalf("%s as %s: %d %s", request, caller, status, text)
	}
	return text
}

// addCaller creates a token with the given grants, and waits until every node knows it.
func (f *securedFleet) addCaller(name, grants string) {
	f.t.Helper()
	var created struct{ Secret string }
	f.must("root", "POST /v1/tokens", fmt.Sprintf(`{"name":%q,"grants":[%s]}`, name, grants), &created)
	f.tokens[name] = created.Secret
	for _, s := range f.nodes {
		f.await(s, name, "GET /v1/auth/whoami", http.StatusOK, "")
	}
}

// runPlanted runs a job of tenant acme that has the marker in its payload, headers, progress and outcome. It returns the
// execution's id and its lease token. The calls go to different nodes.
func (f *securedFleet) runPlanted(id, outcome string) (execution, leaseToken string) {
	f.t.Helper()
	f.must("root", "POST /v1/jobs", fmt.Sprintf(`{"tenant":"acme","queue":"acme.mail","id":%q,"schedule":{"delay":"0s"},"payload":%[2]q,
		"headers":{"h":%[2]q},"retry":{"maxAttempts":1}}`, id, plantedMarker), nil)
	var claim struct {
		Leases []struct{ ExecutionID, LeaseToken string }
	}
	if f.must("root", "POST /v1/workers/claim", `{"worker":"w","queues":["acme.mail"],"wait":"30s"}`, &claim); len(claim.Leases) != 1 {
		f.t.Fatalf("claimed %v", claim.Leases)
	}
	execution, leaseToken = claim.Leases[0].ExecutionID, claim.Leases[0].LeaseToken
	for i, step := range [][2]string{{"heartbeat", `"progress":%q`}, {"complete", outcome}} {
		body := fmt.Sprintf(`{"leaseToken":%q,`+step[1]+`}`, leaseToken, plantedMarker)
		if status, text := f.send(f.nodes[i+1], "root", "POST /v1/executions/"+execution+"/"+step[0], body); status != http.StatusOK {
			f.t.Fatalf("%s: %s", step[0], text)
		}
	}
	return execution, leaseToken
}
