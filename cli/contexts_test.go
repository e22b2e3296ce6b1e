package cli

import (
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
)

// lastRequest is a transport that notes where a request would go, and responds with an empty message.
type lastRequest struct{ server, authorization, body string }

func (l *lastRequest) Do(req *http.Request) (*http.Response, error) {
	body, err := io.ReadAll(req.Body)
	*l = lastRequest{req.URL.Scheme + "://" + req.URL.Host, req.Header.Get("Authorization"), string(body)}
	return &http.Response{StatusCode: http.StatusOK, Header: http.Header{"Content-Type": {"application/proto"}}, Body: http.NoBody}, err
}

// runOffline runs a command line without a network, and checks its exit code.
func runOffline(t *testing.T, want int, line string) (output string, sent lastRequest) {
	t.Helper()
	var out strings.Builder
	p := &invocation{stdout: &out, stderr: &out, transport: testnet.SkipVersionCheck(&sent)}
	if code := p.run(t.Context(), words("carillon "+line)); code != want {
		t.Errorf("%s: exit %d, want %d\n%s", line, code, want, &out)
	}
	return out.String(), sent
}

// emptyContexts gives the test its own contexts file and working directory, and returns the file's path.
func emptyContexts(t *testing.T) string {
	path := filepath.Join(t.TempDir(), "carillon", "contexts.json")
	t.Setenv(connection.ConfigVariable, path)
	unsetenv(t, "CARILLON_TENANT")
	t.Chdir(t.TempDir())
	return path
}

func saveText(t *testing.T, name, text string) {
	t.Helper()
	if err := os.WriteFile(name, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}

func TestFlagsOverrideTheEnvironmentAndContextsKeepTheirCredentials(t *testing.T) {
	emptyContexts(t)
	saveText(t, "prod.token", "prod-secret\n")
	const other = "other.token"
	runOffline(t, exit.OK, "contexts set prod --addr https://a.test:1,https://b.test:1 --tenant acme --token-file prod.token")
	runOffline(t, exit.OK, "contexts set dev --addr localhost:2 --token dev-secret")
	runOffline(t, exit.OK, "contexts use prod")
	t.Chdir(t.TempDir())
	saveText(t, other, "file-secret")
	for _, c := range []struct{ variable, flags, server, token, tenant string }{
		{"", "", "https://a.test:1", "prod-secret", "acme"},
		{"", "--addr b.test:1", "https://b.test:1", "prod-secret", "acme"},
		{"", "--addr http://b.test:1", "http://b.test:1", "", "default"},
		{"", "--addr https://a.test:1,https://c.test:1", "https://a.test:1", "", "default"},
		{"", "--context prod --addr https://c.test:1", "https://c.test:1", "", "acme"},
		{"CARILLON_ADDR=https://a.test:2", "", "https://a.test:2", "", "default"},
		{"CARILLON_CONTEXT=dev", "", "http://localhost:2", "dev-secret", "default"},
		{"CARILLON_CONTEXT=dev", "--context prod", "https://a.test:1", "prod-secret", "acme"},
		{"CARILLON_TENANT=beta", "", "https://a.test:1", "prod-secret", "beta"},
		{"CARILLON_TOKEN=env-secret", "--tenant beta", "https://a.test:1", "env-secret", "beta"},
		{"CARILLON_TOKEN=env-secret", "--token-file " + other, "https://a.test:1", "file-secret", "acme"},
		{"CARILLON_TOKEN_FILE=" + other, "--token flag-secret", "https://a.test:1", "flag-secret", "acme"},
		{"", "--addr c.test:1 --token t --allow-plaintext-token", "http://c.test:1", "t", "default"},
	} {
		t.Run("", func(t *testing.T) {
			if name, value, ok := strings.Cut(c.variable, "="); ok {
				t.Setenv(name, value)
			}
			_, sent := runOffline(t, exit.OK, c.flags+" jobs list")
			if sent.server != c.server || strings.TrimPrefix(sent.authorization, "Bearer ") != c.token || !strings.Contains(sent.body, c.tenant) {
				t.Errorf("%+v: sent %q", c, sent)
			}
		})
	}
}

func TestContextsAreStoredPrivatelyAndListedWithoutTokens(t *testing.T) {
	path := emptyContexts(t)
	t.Setenv("CARILLON_TOKEN", "env-MARKER")
	for _, line := range []string{
		"contexts set a --addr localhost:1 --token MARKER", "contexts use a", "contexts list", "contexts list -o json", "jobs list --help", "work --help",
	} {
		if out, _ := runOffline(t, exit.OK, line); strings.Contains(out, "MARKER") || out == "" {
			t.Errorf("%s:\n%s", line, out)
		}
	}
	if info, err := os.Stat(path); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the file is %v, %v", info, err)
	}
	runOffline(t, exit.OK, "contexts set a --clear token")
	if text, err := os.ReadFile(path); err != nil || strings.Contains(string(text), "MARKER") {
		t.Errorf("the file has %s, %v", text, err)
	}
	runOffline(t, exit.OK, "contexts delete a")
	if _, sent := runOffline(t, exit.OK, "jobs list"); sent.server != "http://127.0.0.1:7070" {
		t.Errorf("after the deletion, the call went to %s", sent.server)
	}
}

func TestConnectionMistakesNameTheirCause(t *testing.T) {
	emptyContexts(t)
	saveText(t, "text", "not PEM")
	saveText(t, "full", strings.Repeat(" ", connection.MaxPEMFileBytes))
	saveText(t, "over", strings.Repeat(" ", connection.MaxPEMFileBytes+1))
	runOffline(t, exit.OK, "contexts set --addr localhost:1 "+strings.Repeat("n", 128))
	runOffline(t, exit.NotFound, "contexts use missing")
	runOffline(t, exit.NotFound, "contexts delete missing")
	for line, want := range map[string]string{
		"contexts set a": "--addr is missing",
		"contexts set --addr localhost:1 " + strings.Repeat("n", 129): "1 to 128 characters",
		"contexts set a --addr localhost:1 --token-file missing":      "no such file",
		"contexts set a --addr localhost:1 --clear tokn":              "unknown setting",
		"jobs list --context missing":                                 `context "missing" not found`,
		"jobs list --token a --token-file text":                       "not both",
		"work --queue q --addr n1.test:1 --token a -- true":           "--allow-plaintext-token",
		"jobs list --tls-client-cert text":                            "must be given together",
		"jobs list --tls-client-cert text --tls-client-key text":      "must be a PEM certificate",
		"jobs list --tls-ca full":                                     "has no certificate",
		"jobs list --tls-ca over":                                     "larger than 1024 KiB",
	} {
		wantRefused(t, line, want)
	}
}

func TestAnEditedContextsFileIsReadOrExplained(t *testing.T) {
	path := filepath.Join(t.TempDir(), "contexts.json")
	t.Setenv(connection.ConfigVariable, path)
	const valid = "\uFEFF{\r\n\"contexts\": {\"a\": {\"addr\": \"localhost:1\"}}}\r\n"
	full := valid + strings.Repeat(" ", connection.MaxContextsBytes-len(valid))
	saveText(t, path, full)
	runOffline(t, exit.OK, "jobs list --context a")
	for text, want := range map[string]string{full + " ": "larger than", "{\n,": "line 2", `{"contexts": {"a": {"adr": ""}}}`: `"adr"`} {
		saveText(t, path, text)
		if out, _ := runOffline(t, exit.Failed, "contexts set b --addr localhost:1"); !strings.Contains(out, want) {
			t.Errorf("want %s in %s", want, out)
		}
	}
}

func TestConcurrentChangesToContextsAreAllKept(t *testing.T) {
	path := emptyContexts(t)
	synctest.Test(t, func(t *testing.T) {
		var commands sync.WaitGroup
		for i := range 8 {
			commands.Go(func() { runOffline(t, exit.OK, fmt.Sprint("contexts set --addr localhost:1 c", i)) })
		}
		commands.Wait()
		if saved, err := connection.LoadContexts(); err != nil || len(saved.Contexts) != 8 {
			t.Errorf("saved %v, %v", saved, err)
		}
		saveText(t, path+".lock", "")
		if out, _ := runOffline(t, exit.Failed, "contexts use c0"); !strings.Contains(out, ".lock exists") {
			t.Errorf("with a leftover lock: %s", out)
		}
	})
}
