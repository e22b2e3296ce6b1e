package cli

import (
	"bytes"
	"context"
	"log/slog"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/node"
	"github.com/carillon-scheduler/carillon/node/testnode"
)

// accessSession runs commands against a new node that has an admin token.
type accessSession struct {
	t *testing.T
	// admin is the flag that selects the admin token.
	addr, admin string
}

func newAccessSession(t *testing.T) *accessSession {
	file := filepath.Join(t.TempDir(), "admin.token")
	if err := os.WriteFile(file, []byte("the-admin-token-of-this-test\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return &accessSession{t: t, addr: startSecuredNode(t, node.Security{AdminTokenFile: file}), admin: " --token-file " + file}
}

// startSecuredNode starts a node in memory, and returns its address.
func startSecuredNode(t *testing.T, security node.Security) string {
	cfg := node.DefaultConfig()
	cfg.InMemory, cfg.Listen, cfg.Shards, cfg.Security, cfg.Logger = true, "127.0.0.1:0", 1, security, slog.New(slog.DiscardHandler)
	return testnode.Start(t, func(ctx context.Context, ready func(*node.Running)) error {
		cfg.Ready = ready
		return node.Run(ctx, cfg)
	}).AwaitReady().Address
}

// run runs a command line and returns its standard output. That, or the standard error of a failure, must match pattern.
func (s *accessSession) run(line string, succeeds bool, pattern string) string {
	s.t.Helper()
	var stdout, stderr bytes.Buffer
	code := Run(s.t.Context(), strings.Fields("carillon "+line+" --addr "+s.addr), nil, &stdout, &stderr)
	output := stdout.String()
	if !succeeds {
		output = stderr.String()
	}
	if (code == exit.OK) != succeeds || !regexp.MustCompile(pattern).MatchString(output) {
		s.t.Fatalf("%s: exit code %d, want output that matches %s\n%s%s", line, code, pattern, &stdout, &stderr)
	}
	return stdout.String()
}

func TestTokensAreCreatedListedAndRevoked(t *testing.T) {
	s := newAccessSession(t)
	t.Setenv("CARILLON_TENANT", "from-the-environment")
	s.run("tokens list", false, "bearer token")
	s.run("tokens create api --role producer --queue mail"+s.admin, false, "--tenant is required")
	s.run("tokens create api --role worker"+s.admin, false, "--queue is required")
	s.run("tokens create api --role boss"+s.admin, false, "--role must be viewer")
	s.run("tokens create api --grant role=viewer,tennant=a"+s.admin, false, `"tennant=a" is not`)
	s.run("tokens create api --role admin --ttl 1d --never-expires"+s.admin, false, "cannot be combined")
	secret := s.run("tokens create api --role producer --tenant a --tenant b --queue acme.* --ttl 30d --grant role=worker,queue=mail"+s.admin,
		true, `^crl_[\w-]{43}\n$`)
	s.run("auth whoami --token "+secret, true,
		`^identity +token:api\nmode +enforce\ngrant +role=producer,tenant=a,tenant=b,queue=acme\.\*\ngrant +role=worker,tenant=\*,queue=mail\n$`)
	s.run("tokens create more --role admin --token "+secret, false, "admin role")
	s.run("tokens create root --role admin --never-expires -o json"+s.admin, true, `"secret": "crl_`)
	s.run("tokens list"+s.admin, true, `\napi +20\S+ +20\S+ +admin-token +role=producer.*\nroot +never `)
	if listed := s.run("tokens list -o json --limit 1"+s.admin, true, `"name": "api"`); strings.Contains(listed, "crl_") || strings.Contains(listed, "root") {
		t.Errorf("the list has a secret or ignores its limit: %s", listed)
	}
	s.run("tokens revoke api"+s.admin, true, "^revoked token api\n$")
	s.run("auth whoami --token "+secret, false, "not valid")
	s.run("tokens revoke api"+s.admin, false, "does not exist")
}

func TestBindingsSelectAnIssuerAndAComparison(t *testing.T) {
	s := newAccessSession(t)
	put := func(flags string, succeeds bool, want string) {
		t.Helper()
		s.run("bindings put b --role admin "+flags+s.admin, succeeds, want)
	}
	put("--claim scope --value jobs.read --match word", true, "claim scope has the word jobs.read")
	put("--claim sub --value repo:acme/ --match prefix --issuer ci -o json", true, `"match": "CLAIM_MATCH_PREFIX"`)
	s.run("bindings list"+s.admin, true, "claim sub starts with repo:acme/ from issuer ci")
	put("--claim sub --value repo:acme/* --match prefix", false, "not a wildcard")
	put("--claim sub --value a --match glob", false, "exact, word or prefix")
	put("--claim sub --value a --issuer https://ci.example.com", false, "must be the name")
	put("--claim sub --value a --issuer=", false, "is empty")
	put("--certificate a --match prefix", false, "only to --claim")
}

func TestBindingsArePutListedAndDeleted(t *testing.T) {
	s := newAccessSession(t)
	s.run("bindings put sre --claim groups --role admin"+s.admin, false, "both --claim and --value")
	s.run("bindings put sre --claim groups --value sre --role operator --tenant * --queue *"+s.admin, true, "matches +claim groups=sre")
	s.run("bindings put mailer --certificate spiffe://example.com/mailer --role worker --queue mail -o json"+s.admin, true, `"updatedBy": "admin-token"`)
	s.run("bindings list"+s.admin, true, `\nmailer +certificate spiffe://example.com/mailer .*\nsre +claim groups=sre `)
	s.run("bindings delete sre -o json"+s.admin, true, `^\{\}\n$`)
	s.run("bindings delete sre"+s.admin, false, "does not exist")
}

func TestOnlyAnAdminCanEnforceAuthentication(t *testing.T) {
	s := newAccessSession(t)
	s.run("auth mode"+s.admin, true, "^enforce\n$")
	s.run("auth mode strict"+s.admin, false, "must be off, report or enforce")
	s.run("auth mode off"+s.admin, true, "^off\n$")
	s.run("auth whoami -o json", true, `"identity": "anonymous"`)
	s.run("auth mode report -o json", true, `"mode": "AUTH_MODE_REPORT"`)
	viewer := s.run("tokens create viewer --role viewer --tenant * --queue *", true, "crl_")
	s.run("auth mode enforce", false, "only an admin")
	s.run("auth mode enforce --token "+viewer, false, "only an admin")
	s.run("auth mode enforce"+s.admin, true, "^enforce\n$")
	s.run("auth mode", false, "bearer token")
}
