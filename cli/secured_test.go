package cli

import (
	"context"
	"fmt"
	"io"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/base/certs"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	"github.com/carillon-scheduler/carillon/node"
)

// tlsNode is a real node with TLS and enforced authentication. The current context is that of its admin.
type tlsNode struct {
	t         *testing.T
	address   string
	authority *certs.Authority
}

func startTLSNode(t *testing.T, security node.Security) tlsNode {
	emptyContexts(t)
	authority, err := certs.NewAuthority()
	if err != nil {
		t.Fatal(err)
	}
	pair, err := authority.Server(time.Hour, "127.0.0.1")
	if err != nil {
		t.Fatal(err)
	}
	saveText(t, "ca.pem", string(authority.Cert))
	saveText(t, "node.pem", string(pair.Cert))
	saveText(t, "node.key", string(pair.Key))
	saveText(t, "admin.token", "0123456789abcdefghijklmnopqrstuvwxyzABCDEFG\n")
	security.TLSCertFile, security.TLSKeyFile, security.TLSClientCAFile, security.AdminTokenFile = "node.pem", "node.key", "ca.pem", "admin.token"
	s := tlsNode{t: t, authority: authority, address: startSecuredNode(t, security)}
	s.expect(exit.OK, "contexts set admin --tls-ca ca.pem --token-file admin.token --tenant acme --addr "+s.address)
	s.expect(exit.OK, "contexts use admin")
	return s
}

// expect runs a command line, checks its exit code and that its output has the given parts, and returns its standard output.
func (s tlsNode) expect(code int, line string, parts ...string) string {
	s.t.Helper()
	var out, errs strings.Builder
	got := Run(s.t.Context(), words("carillon "+line), strings.NewReader(""), &out, &errs)
	if got != code {
		s.t.Fatalf("%s: exit %d, want %d\n%s%s", line, got, code, &out, &errs)
	}
	for _, part := range parts {
		if !strings.Contains(out.String()+errs.String(), part) {
			s.t.Errorf("%s: want %q in\n%s%s", line, part, &out, &errs)
		}
	}
	return out.String()
}

func awaitText(t *testing.T, want string, read func() string) {
	t.Helper()
	awaitMatch(t, time.Minute, regexp.QuoteMeta(want), read)
}

// awaitMatch waits until read returns a text that matches, and returns the submatches.
func awaitMatch(t *testing.T, timeout time.Duration, pattern string, read func() string) (match []string) {
	t.Helper()
	var text string
	want := regexp.MustCompile(pattern)
	if !testwait.Within(timeout).Poll(func() bool {
		text = read()
		match = want.FindStringSubmatch(text)
		return match != nil
	}) {
		t.Fatalf("want a match of %q in\n%s", pattern, text)
	}
	return match
}

func TestCommandsExplainWhyASecuredNodeRefusesThem(t *testing.T) {
	s := startTLSNode(t, node.Security{})
	s.expect(exit.Denied, "jobs list --token wrong", "unauthenticated", "--token-file")
	s.expect(exit.Unavailable, "jobs list --addr http://"+s.address, "the server uses TLS")
	s.expect(exit.OK, "contexts set admin --addr https://"+s.address+" --clear tls-ca --clear token-file")
	s.expect(exit.Unavailable, "jobs list", "cannot verify", "--tls-ca")

	pair, err := s.authority.Client(time.Hour, "ci.test")
	if err != nil {
		t.Fatal(err)
	}
	saveText(t, "ci.pem", "\uFEFF"+strings.ReplaceAll(string(pair.Cert), "\n", "\r\n"))
	saveText(t, "ci.key", string(pair.Key))
	s.expect(exit.OK, "--tls-ca ca.pem --token-file admin.token bindings put ci --certificate ci.test --role viewer --tenant acme --queue *")
	const asViewer = "--tls-ca ca.pem --tls-client-cert ci.pem --tls-client-key ci.key "
	s.expect(exit.OK, asViewer+"jobs list")
	s.expect(exit.Denied, asViewer+"jobs create --in 1h", "permission_denied", "auth whoami")
}

func TestOnlyWhatIsWithheldIsMarkedAsHidden(t *testing.T) {
	s := startTLSNode(t, node.Security{})
	saveText(t, "viewer.token", s.expect(exit.OK, "tokens create viewer --role viewer --tenant * --queue *"))
	for id, c := range map[string]struct {
		program           string
		isRedacted, fails bool
	}{"silent": {"true", false, false}, "talks": {"echo hi", true, false}, "fails": {"false", true, true}} {
		s.expect(exit.OK, "jobs create --max-attempts 1 --id "+id+" --queue "+id)
		ctx, stop := context.WithCancel(t.Context())
		var worker sync.WaitGroup
		worker.Go(func() {
			Run(ctx, words("carillon work --queue "+id+" -- "+c.program), strings.NewReader(""), io.Discard, io.Discard)
		})
		Run(ctx, words("carillon jobs wait "+id), strings.NewReader(""), io.Discard, io.Discard)
		stop()
		worker.Wait()
		const viewer = "--token-file viewer.token "
		if out := s.expect(exit.OK, viewer+"jobs history "+id); strings.Contains(out, cell.Hidden) != c.fails {
			t.Errorf("the history of %s is wrong about its error:\n%s", id, out)
		}
		execution := regexp.MustCompile(`acme~[^"]+`).FindString(s.expect(exit.OK, "jobs history -o json "+id))
		if out := s.expect(exit.OK, viewer+"executions get -o json "+execution); strings.Contains(out, `"redacted": true`) != c.isRedacted {
			t.Errorf("the execution of %s is wrong about what it omits:\n%s", id, out)
		}
	}
}

func TestAProducerThatMayNotReadPayloadsNeitherLosesNorMisreportsThem(t *testing.T) {
	s := startTLSNode(t, node.Security{})
	saveText(t, "ci.token", s.expect(exit.OK, "tokens create ci --role producer --tenant acme --queue acme.*"))
	const ci = "--token-file ci.token "
	apply := func(priority int, payload string, want ...string) string {
		t.Helper()
		saveText(t, "job.yaml", fmt.Sprintf("id: a\nqueue: acme.mail\nschedule: {every: {interval: 1h}}\npriority: %d\npayload: %s\nheaders: {k: v}\n",
			priority, payload))
		return s.expect(exit.OK, ci+"apply -f job.yaml", want...)
	}
	apply(1, "b25l", "1 created")
	apply(1, "b25l", "1 unchanged")
	apply(1, "dHdv", "updated a: payload, payloadRef or headers\n")
	apply(2, "dHdv", "updated a: priority\n")
	apply(3, "/w==", "updated a: priority, payload, payloadRef or headers\n")
	s.expect(exit.OK, ci+"jobs update a --every 2h --start +1h")
	s.expect(exit.OK, "jobs export", "/w==", "k: v")

	s.expect(exit.OK, ci+"jobs trigger a")
	for line, want := range map[string]string{
		"jobs get a": "needs permission to read payloads", "jobs get a -o json": `"redacted": true`,
		"queues list": cell.Hidden, "jobs list": "acme.mail", "jobs occurrences a": "VERDICT",
	} {
		s.expect(exit.OK, ci+line, want)
	}
	for _, line := range []string{"jobs export", "jobs export a", "dead-letters export"} {
		if out := s.expect(exit.Denied, ci+line, "payloads"); strings.Contains(out, "acme.mail") {
			t.Errorf("%s wrote a redacted job:\n%s", line, out)
		}
	}
	const line = `{"queue": %q, "schedule": {"every": {"interval": "60s"}}}` + "\n"
	saveText(t, "jobs.jsonl", fmt.Sprintf(line+line, "acme.mail", "other"))
	s.expect(exit.Failed, ci+"jobs import jobs.jsonl", "accepted  1", "line 2: permission_denied")
}

func TestACreateWhoseResultMayNotBeReadShowsItsIDWithoutAdviceToWait(t *testing.T) {
	s := startTLSNode(t, node.Security{})
	saveText(t, "ci.token", s.expect(exit.OK, "tokens create ci --role producer --tenant acme --queue mail"))
	ctx, stop := context.WithCancel(t.Context())
	var worker sync.WaitGroup
	defer worker.Wait()
	defer stop()
	worker.Go(func() {
		Run(ctx, words("carillon work --queue mail -- echo hello"), strings.NewReader(""), io.Discard, io.Discard)
	})
	const create = "--token-file ci.token jobs create --id a --queue mail --in 0s --wait --raw"
	out := s.expect(exit.Denied, create, "created with the id a.", "read payloads")
	if strings.Contains(out, "jobs wait") {
		t.Errorf("waiting again would fail in the same way:\n%s", out)
	}
}

func TestWorkRecoversWhenItsTokenIsReplacedAndNeverPassesItOn(t *testing.T) {
	s := startTLSNode(t, node.Security{})
	secret := strings.TrimSpace(s.expect(exit.OK, "tokens create w --role worker --queue mail"))
	s.expect(exit.OK, "jobs create --id a --queue mail --in 0s")
	saveText(t, "w.token", "stale-MARKER")
	t.Setenv("CARILLON_TOKEN", "inherited-MARKER")
	ctx, stop := context.WithCancel(t.Context())
	var logged launch.Log
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	working.Go(func() {
		Run(ctx, words("carillon work --queue mail --log-level debug --token-file w.token -- sh -c 'env > seen'"), nil, &logged, &logged)
	})
	awaitText(t, "claim denied", logged.String)
	saveText(t, "w.token", secret)
	awaitText(t, "succeeded", func() string { return s.expect(exit.OK, "executions list --token-file admin.token") })
	seen, err := os.ReadFile("seen")
	if text := string(seen) + logged.String(); err != nil || strings.Contains(text, "MARKER") || strings.Contains(text, secret) {
		t.Errorf("a token is in the log or the program's environment, or %v", err)
	}
	if !strings.Contains(string(seen), "CARILLON_ADDR=https://"+s.address) {
		t.Error("the program was not given the context's address")
	}
}

func TestRateLimitedCallsAreRetried(t *testing.T) {
	testtier.Slow(t)
	s := startTLSNode(t, node.Security{TenantRate: 2})
	var jobs strings.Builder
	for i := range 4 {
		fmt.Fprintf(&jobs, "---\nid: j%d\nschedule: {every: {interval: 1h}}\n", i)
	}
	saveText(t, "jobs.yaml", jobs.String())
	s.expect(exit.OK, "apply -f jobs.yaml --timeout 1m", "4 created", "rate limited")
}
