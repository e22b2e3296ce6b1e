package cli

import (
	"encoding/pem"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
)

func TestBenchSendsTheCredentialFlagsToItsTarget(t *testing.T) {
	var authorization atomic.Value
	server := httptest.NewTLSServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		authorization.Store(r.Header.Get("Authorization"))
		w.WriteHeader(http.StatusForbidden)
	}))
	defer server.Close()
	write := func(content []byte) string {
		path := filepath.Join(t.TempDir(), "file")
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}
	ca := write(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}))
	for _, credentials := range [][]string{{"--token", "secret"}, {"--token-file", write([]byte("\ufeffsecret\r\n"))}} {
		authorization.Store("")
		args := append([]string{"bench", "accept", "--target", server.Listener.Addr().String(), "--tls-ca", ca}, credentials...)
		if out := session(t.Context(), nil, args, nil); authorization.Load() != "Bearer secret" {
			t.Errorf("%s: the server saw %q\n%s", credentials[0], authorization.Load(), out)
		}
	}
	if out := session(t.Context(), nil, []string{"bench", "accept", "--tls-ca", ca}, nil); !strings.Contains(out, "--tls-ca needs --target") {
		t.Errorf("credentials without a target: %s", out)
	}
}
