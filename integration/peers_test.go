package integration

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
)

// setFlag replaces the value of a flag for the next start.
func (s *server) setFlag(name, value string) { s.args[slices.Index(s.args, name)+1] = value }

// The fourth node has no member of the control plane, and uses etcd's gRPC client.
func TestPeerTrafficIgnoresProxyVariables(t *testing.T) {
	parallel(t)
	var proxied atomic.Int64
	proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		proxied.Add(1)
		http.Error(w, "refused", http.StatusForbidden)
	}))
	defer proxy.Close()
	f := newFleet(t, 4, "--shards", "1")
	for _, s := range f.nodes {
		// Go never proxies 127.0.0.1 or "localhost", but it compares that name case-sensitively.
		s.setFlag("--peers", strings.ReplaceAll(f.peers, "127.0.0.1", "LocalHost"))
		s.args = append(s.args, "--listen", strings.ReplaceAll(s.addr, "127.0.0.1", "LocalHost"), "--insecure")
		s.env = []string{"NO_PROXY=", "no_proxy=", "HTTPS_PROXY=" + proxy.URL, "https_proxy=" + proxy.URL, "HTTP_PROXY=" + proxy.URL}
		s.launch()
	}
	await(t, "all nodes are ready", func() bool {
		if n := proxied.Load(); n > 0 {
			t.Fatalf("%d requests went to the proxy", n)
		}
		return !slices.ContainsFunc(f.nodes, func(s *server) bool {
			code, _ := s.get("/readyz")
			return code != http.StatusOK
		})
	})
}

func TestNodesFormAClusterFromDifferentlyEncodedSecretFiles(t *testing.T) {
	parallel(t)
	const secret = "a secret saved by three editors\r\n"
	utf16 := "\xff\xfe" + strings.Join(strings.Split(secret, ""), "\x00") + "\x00"
	f := newFleet(t, 3, "--shards", "1")
	for i, content := range []string{utf16, secret, "\ufeff" + secret} {
		path := filepath.Join(t.TempDir(), "secret")
		if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
		f.nodes[i].setFlag("--cluster-secret-file", path)
		f.nodes[i].launch()
	}
	f.awaitReady()
	f.nodes[0].awaitStatus("three voters everywhere", whole)
}
