package node

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	"github.com/carillon-scheduler/carillon/node/internal/identity"
)

const identityAdminToken = "the-admin-token-of-these-tests"

func writePrivateText(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "file")
	if err := os.WriteFile(path, []byte(text+"\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// callWithToken makes a REST call with a bearer token, unless that is empty. The status is 0 if there is no response.
func callWithToken(t *testing.T, addr, token, method, path, body string) (status int, response map[string]any) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), method, "http://"+addr+path, strings.NewReader(body))
	if err != nil {
		t.Fatal(err)
	}
	req.Close = true
	req.Header.Set("Content-Type", "application/json")
	if token != "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	res, err := http.DefaultClient.Do(req)
	if err != nil {
		return 0, nil
	}
	defer res.Body.Close()
	_ = json.NewDecoder(res.Body).Decode(&response) // the callers check what they need of it
	return res.StatusCode, response
}

func createAdminToken(t *testing.T, addr, name string) string {
	t.Helper()
	status, res := callWithToken(t, addr, identityAdminToken, "POST", "/v1/tokens", `{"name":"`+name+`","grants":[{"role":"ROLE_ADMIN"}]}`)
	secret, _ := res["secret"].(string)
	if !access.IsSecret(secret) {
		t.Fatalf("create token: %d %v", status, res)
	}
	return secret
}

func awaitWhoAmI(t *testing.T, addr, token string, want int, meanwhile ...int) {
	t.Helper()
	awaitHTTPStatus(t, addr, token, "/v1/auth/whoami", want, meanwhile...)
}

// awaitHTTPStatus waits until a GET has the wanted status. Any other than those in meanwhile fails the test.
func awaitHTTPStatus(t *testing.T, addr, token, path string, want int, meanwhile ...int) {
	t.Helper()
	testwait.Within(time.Minute).Every(10*time.Millisecond).NoError(t, func() error {
		status, res := callWithToken(t, addr, token, "GET", path, "")
		if status == want {
			return nil
		}
		err := fmt.Errorf("%s: got %d %v, want %d", addr, status, res, want)
		if !slices.Contains(meanwhile, status) {
			t.Fatal(err)
		}
		return err
	})
}

func TestAuthenticationSurvivesARestartWithoutTheFlagAndALostControlPlane(t *testing.T) {
	t.Parallel()
	dir, file := t.TempDir(), writePrivateText(t, identityAdminToken)
	withAdmin := func(c *Config) { c.Security.AdminTokenFile, c.Insecure = file, true }
	n := runNode(t, dir, withAdmin)
	awaitWhoAmI(t, n.addr, "", http.StatusUnauthorized)
	secret := createAdminToken(t, n.addr, "ci")
	n.stop()
	err := filepath.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		if content, _ := os.ReadFile(path); bytes.Contains(content, []byte(secret)) || bytes.Contains(content, []byte(identityAdminToken)) {
			t.Errorf("%s holds a secret", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}

	n = runNode(t, dir, nil)
	awaitWhoAmI(t, n.addr, "", http.StatusUnauthorized)
	awaitWhoAmI(t, n.addr, identityAdminToken, http.StatusUnauthorized)
	awaitWhoAmI(t, n.addr, secret, http.StatusOK)
	n.stop()

	if err := os.RemoveAll(filepath.Join(dir, "etcd")); err != nil {
		t.Fatal(err)
	}
	n = runNode(t, dir, withAdmin)
	awaitWhoAmI(t, n.addr, "", http.StatusUnauthorized)
	awaitWhoAmI(t, n.addr, identityAdminToken, http.StatusOK)
	if err := os.WriteFile(file, []byte("a-replacement-admin-token"), 0o600); err != nil {
		t.Fatal(err)
	}
	awaitWhoAmI(t, n.addr, "a-replacement-admin-token", http.StatusOK, http.StatusUnauthorized)
	awaitWhoAmI(t, n.addr, identityAdminToken, http.StatusUnauthorized)
}

func TestANewReachableNodeWithoutAnAdminTokenIsRefusedBeforeItIsFormed(t *testing.T) {
	n := &Node{cfg: DefaultConfig(), secrets: newSecretFiles(DefaultConfig())}
	n.cfg.Listen, n.cfg.DataDir = "0.0.0.0:7070", filepath.Join(t.TempDir(), "data")
	if err := n.loadIdentityFiles(); !errors.Is(err, identity.ErrNeedsAdminToken) {
		t.Fatal(err)
	}
}

func TestThreeNewNodesEnforceFromTheFirstRequestAndShareRevocations(t *testing.T) {
	testtier.Slow(t)
	var peers []Peer
	for i := range 3 {
		addr := testserver.Addr(t)
		peers = append(peers, Peer{Name: fmt.Sprint("n", i), Addr: addr})
	}
	clusterSecret := writePrivateText(t, "the-cluster-secret-of-this-test")
	for i, peer := range peers {
		cfg := DefaultConfig()
		cfg.Name, cfg.Listen, cfg.Peers, cfg.ClusterSecretFile, cfg.DataDir = peer.Name, peer.Addr, peers, clusterSecret, t.TempDir()
		cfg.Shards, cfg.CacheBytes, cfg.MemTableBytes, cfg.ShutdownTimeout = 2, 8<<20, 4<<20, 3*time.Second
		cfg.Logger = slog.New(slog.DiscardHandler)
		if i == 2 {
			cfg.Security.AdminTokenFile = writePrivateText(t, identityAdminToken)
		}
		launchNode(t, cfg).StopEarly()
	}
	for _, peer := range peers {
		awaitWhoAmI(t, peer.Addr, "", http.StatusUnauthorized, 0, http.StatusServiceUnavailable)
	}
	for _, peer := range peers {
		awaitHTTPStatus(t, peer.Addr, "", "/readyz", http.StatusOK, http.StatusServiceUnavailable)
	}
	secret := createAdminToken(t, peers[2].Addr, "ci")
	for _, peer := range peers {
		awaitWhoAmI(t, peer.Addr, secret, http.StatusOK, http.StatusUnauthorized, http.StatusTooManyRequests)
	}
	if status, res := callWithToken(t, peers[0].Addr, secret, "DELETE", "/v1/tokens/ci", ""); status != http.StatusOK {
		t.Fatalf("revoke: %d %v", status, res)
	}
	awaitWhoAmI(t, peers[0].Addr, secret, http.StatusUnauthorized)
	for _, peer := range peers {
		awaitWhoAmI(t, peer.Addr, secret, http.StatusUnauthorized, http.StatusOK)
	}
}

func TestAccessRequestsAreValidatedAtTheirLimits(t *testing.T) {
	n := runNode(t, t.TempDir(), nil)
	const admin = `{"role":"ROLE_ADMIN"}`
	repeated := func(item string, n int) string { return "[" + strings.Repeat(item+",", n-1) + item + "]" }
	token := func(name, rest string) string { return `{"name":"` + name + `","grants":[` + admin + `]` + rest + `}` }
	// A worker grant's implied tenant "*" counts as one byte.
	queues := func(last int) string {
		names := strings.TrimSuffix(repeated(`"`+strings.Repeat("q", 128)+`"`, 63), "]")
		return `[{"role":"ROLE_WORKER","queues":` + names + `,"` + strings.Repeat("q", last) + `"]}]`
	}
	binding := func(fields string) string { return `{` + fields + `,"grants":[` + admin + `]}` }
	secret, longest := access.FormatSecret([32]byte{7}), strings.Repeat("c", access.MaxSubjectBytes)
	for _, c := range []struct {
		route, body string
		want        int
	}{
		{"POST /v1/tokens", token("shortest", `,"ttl":"1s"`), 200},
		{"POST /v1/tokens", token("x", `,"ttl":"0.999s"`), 400},
		{"POST /v1/tokens", token("longest", `,"ttl":"315360000s"`), 200},
		{"POST /v1/tokens", token("x", `,"ttl":"315360001s"`), 400},
		{"POST /v1/tokens", token("x", `,"ttl":"1s","neverExpires":true`), 400},
		{"POST /v1/tokens", token("x", `,"secret":"`+secret+`!"`), 400},
		{"POST /v1/tokens", token("own", `,"secret":"`+secret+`"`), 200},
		{"POST /v1/tokens", token("own", `,"secret":"`+secret+`"`), 200},
		{"POST /v1/tokens", token("own", ""), 409},
		{"POST /v1/tokens", token("a/b", ""), 400},
		{"POST /v1/tokens", `{"name":"x"}`, 400},
		{"POST /v1/tokens", `{"name":"most","grants":` + repeated(admin, access.MaxGrants) + `}`, 200},
		{"POST /v1/tokens", `{"name":"x","grants":` + repeated(admin, access.MaxGrants+1) + `}`, 400},
		{"POST /v1/tokens", `{"name":"largest","grants":` + queues(127) + `}`, 200},
		{"POST /v1/tokens", `{"name":"x","grants":` + queues(128) + `}`, 400},
		{"POST /v1/tokens", `{"name":"x","grants":[{"role":"ROLE_VIEWER","queues":["*"]}]}`, 400},
		{"POST /v1/tokens", `{"name":"x","grants":[{"role":"ROLE_WORKER","tenants":["acme"],"queues":["*"]}]}`, 400},
		{"DELETE /v1/tokens/x", "", 404},
		{"DELETE /v1/tokens/" + secret, "", 400},
		{"PUT /v1/bindings/b", binding(`"certificate":"` + longest + `"`), 200},
		{"PUT /v1/bindings/b", binding(`"certificate":"c` + longest + `"`), 400},
		{"PUT /v1/bindings/b", binding(`"certificate":"c","claim":"sub","value":"v"`), 400},
		{"PUT /v1/bindings/b", binding(`"claim":"sub"`), 400},
		{"PUT /v1/bindings/b", binding(`"claim":"sub","value":"v\n"`), 400},
		{"PUT /v1/auth/mode", `{}`, 400},
		{"PUT /v1/auth/mode", `{"mode":"AUTH_MODE_ENFORCE"}`, 401},
	} {
		method, path, _ := strings.Cut(c.route, " ")
		status, res := callWithToken(t, n.addr, "", method, path, c.body)
		if status != c.want || status != http.StatusOK && strings.Contains(fmt.Sprint(res), secret) {
			t.Errorf("%s %.100s: got %d %.300v, want %d", c.route, c.body, status, res, c.want)
		}
	}
}
