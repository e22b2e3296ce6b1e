package cli

import (
	"bufio"
	"bytes"
	"context"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

func runWords(ctx context.Context, args ...string) (code int, output string) {
	var out bytes.Buffer
	code = Run(ctx, append([]string{"carillon"}, args...), strings.NewReader(""), &out, &out)
	return code, out.String()
}

// issueAndVerify runs a certs command and returns its certificate, which the authority in ca must have issued for usage.
func issueAndVerify(t *testing.T, ca func() []byte, usage x509.ExtKeyUsage, args ...string) *x509.Certificate {
	t.Helper()
	code, out := runWords(t.Context(), append(args, "-o", "json")...)
	var issued certs.Issued
	if err := json.Unmarshal([]byte(out), &issued); code != 0 || err != nil {
		t.Fatalf("%v: exit code %d: %s", args, code, out)
	}
	pair, readErr := certs.ReadPair(issued.CertFile, issued.KeyFile)
	parsed, parseErr := pair.TLS()
	roots, poolErr := certs.ParsePool(ca())
	if err := errors.Join(readErr, parseErr, poolErr); err != nil {
		t.Fatal(err)
	}
	if _, err := parsed.Leaf.Verify(x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{usage}}); err != nil {
		t.Error(err)
	}
	return parsed.Leaf
}

func TestCertsIssuesAndRenewsUnderOneAuthority(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "new")
	firstCA := sync.OnceValue(func() []byte {
		text, _ := os.ReadFile(filepath.Join(dir, "ca.pem"))
		return text
	})
	issueAndVerify(t, firstCA, x509.ExtKeyUsageServerAuth, "certs", "create", "--dir", dir, "--host", "localhost")
	server := issueAndVerify(t, firstCA, x509.ExtKeyUsageServerAuth,
		"certs", "create", "--dir", dir, "--host", "*.example.com, 10.0.0.1", "--host", "[::1]", "--valid-for", "9000d")
	if err := errors.Join(server.VerifyHostname("a.example.com"), server.VerifyHostname("10.0.0.1"), server.VerifyHostname("::1")); err != nil {
		t.Error(err)
	}
	if server.NotAfter.After(time.Now().AddDate(10, 0, 1)) {
		t.Errorf("it outlives its authority, until %s", server.NotAfter)
	}
	for _, name := range []string{"ca", "ca", "spiffe://example.com/../billing", strings.Repeat("a", 200)} {
		client := issueAndVerify(t, firstCA, x509.ExtKeyUsageClientAuth, "certs", "client", "--dir", dir, "--valid-for", "1m", name)
		if got := fmt.Sprint(client.DNSNames, client.URIs); !strings.Contains(got, "["+name+"]") {
			t.Errorf("%s is named %s", name, got)
		}
	}
	keys, _ := filepath.Glob(filepath.Join(dir, "*-key.pem"))
	for _, key := range keys {
		if info, err := os.Stat(key); err != nil || info.Mode().Perm() != 0o600 || len(keys) != 5 {
			t.Errorf("%s, one of %d keys: %v, %v", key, len(keys), info, err)
		}
	}
}

func TestCertsExplainsBadInput(t *testing.T) {
	dir := t.TempDir()
	for _, test := range []struct{ line, want string }{
		{"client worker", "has no authority"},
		{"create", "--host is required"},
		{"create --host localhost:7070", "without scheme or port"},
		{"create --host 0.0.0.0", "an address to listen on"},
		{"create --host carillon-node", "reserved"},
		{"create --host " + strings.Repeat("a", 201), "the limit is 200"},
		{"create --host localhost --valid-for 59s", "at least 1m"},
		{"create --host localhost", "server-key.pem"},
		{"client ../worker", "must be a DNS name"},
		{"client " + strings.Repeat("a", 201), "the limit is 200"},
		{"client worker", "client-worker-key.pem"},
		{"client worker-key", "belongs to another name"},
	} {
		args := append(strings.Fields("certs "+test.line), "--dir", dir)
		if _, out := runWords(t.Context(), args...); !strings.Contains(out, test.want) {
			t.Errorf("%s: got %q, want %q", test.line, out, test.want)
		}
	}
	if err := os.Remove(filepath.Join(dir, "ca-key.pem")); err != nil {
		t.Fatal(err)
	}
	if code, out := runWords(t.Context(), "certs", "create", "--dir", dir, "--host", "a"); code == 0 || !strings.Contains(out, "restore ca.pem") {
		t.Errorf("an authority without its key was replaced: %s", out)
	}
}

func TestSecureLocalClusterPrintsTheEnvironmentOfItsClients(t *testing.T) {
	testtier.Slow(t)
	dir := t.TempDir()
	port, err := launch.FreePorts(3)
	if err != nil {
		t.Fatal(err)
	}
	args := []string{"carillon", "cluster", "local", "--secure", "--data", dir, "--port", fmt.Sprint(port)}
	ctx, stop := context.WithCancel(t.Context())
	printed, stdout := io.Pipe()
	var log bytes.Buffer
	var cluster sync.WaitGroup
	cluster.Go(func() {
		defer stdout.Close()
		Run(ctx, args, strings.NewReader(""), stdout, &log)
	})
	defer func() {
		stop()
		if cluster.Wait(); t.Failed() {
			t.Log(&log)
		}
	}()
	for lines, set := bufio.NewScanner(printed), 0; set < 3 && lines.Scan(); {
		if name, value, ok := strings.Cut(strings.TrimPrefix(lines.Text(), "export "), "="); ok {
			t.Setenv(name, strings.Trim(value, "'"))
			set++
		}
	}
	if code, out := runWords(ctx, "jobs", "create", "--in", "1h", "--timeout", "2m"); code != 0 {
		t.Fatalf("exit code %d: %s", code, out)
	}
	unsetenv(t, "CARILLON_TOKEN_FILE")
	if code, out := runWords(ctx, "jobs", "list"); code == 0 || !strings.Contains(out, "token") {
		t.Errorf("without the token: %s", out)
	}
	if code, out := runWords(ctx, "cluster", "local", "--data", dir); code == 0 || !strings.Contains(out, "was created with --secure") {
		t.Errorf("a restart without --secure: %s", out)
	}
}
