package cli

import (
	"context"
	"database/sql"
	"encoding/json"
	"io"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/internal/base/dburl"
	"github.com/carillon-scheduler/carillon/internal/launch"
	"github.com/carillon-scheduler/carillon/internal/testutil/testdb"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	"github.com/carillon-scheduler/carillon/node"
)

func mustExec(t *testing.T, db *sql.DB, statement string) {
	t.Helper()
	if _, err := db.Exec(statement); err != nil {
		t.Fatal(err)
	}
}

func TestTheOutboxCommandsRelayListRetryAndDiscardRows(t *testing.T) {
	s := startTLSNode(t, node.Security{})
	db, url := testdb.New(t, dburl.SQLite)
	saveText(t, "db.url", url+"\n")
	s.expect(exit.Failed, "outbox run --database-url-file db.url", "carillon_outbox", "carillon outbox schema")
	s.expect(exit.OK, "outbox schema --database postgres", "BYTEA")
	s.expect(exit.OK, "outbox schema --database sqlite -o json", `"statements"`)
	for range 2 {
		mustExec(t, db, s.expect(exit.OK, "outbox schema --database sqlite"))
	}
	saveText(t, "wrong.token", strings.Repeat("x", 43))
	s.expect(exit.Denied, "outbox run --database-url-file db.url --token-file wrong.token")
	t.Setenv("CARILLON_DATABASE_URL", url)
	s.expect(exit.OK, "outbox list -o json", `"rows": []`)

	mustExec(t, db, `INSERT INTO carillon_outbox (job) VALUES ('{"tenant":"acme","id":"allowed","queue":"mail","payloadJson":{"order":42}}'),
		('{"tenant":"acme","id":"forbidden","queue":"billing"}'), (char(27) || '[2J')`)
	saveText(t, "relay.token", s.expect(exit.OK, "tokens create relay --role producer --tenant acme --queue mail"))
	stop := startOutboxRelay(t, "--token-file relay.token")
	awaitText(t, "permission_denied", func() string { return s.expect(exit.OK, "outbox list --state parked") })
	stop()
	s.expect(exit.OK, "jobs get allowed", `{"order":42}`)
	if table := s.expect(exit.OK, "outbox list", "job is not valid JSON"); strings.Contains(table, "\x1b") {
		t.Errorf("the table has a control character: %q", table)
	}
	var listed struct{ Rows []struct{ ID, State string } }
	err := json.Unmarshal([]byte(s.expect(exit.OK, "outbox list --limit 1 -o json", "more than 1")), &listed)
	if err != nil || len(listed.Rows) != 1 || listed.Rows[0].ID != "2" || listed.Rows[0].State != "parked" {
		t.Errorf("listed %+v: %v", listed, err)
	}

	s.expect(exit.NotFound, "outbox discard 3 99", "row 99", "nothing was changed")
	s.expect(exit.OK, "outbox discard 3 -o json", `"discarded": 1`)
	s.expect(exit.OK, "outbox retry --all ambiguous", "retried  0")
	s.expect(exit.OK, "outbox retry --all parked", "retried  1")
	s.expect(exit.Precondition, "outbox retry 2", "row 2 is pending")
	startOutboxRelay(t, "")
	awaitText(t, `"rows": []`, func() string { return s.expect(exit.OK, "outbox list -o json") })
	s.expect(exit.OK, "jobs get forbidden")

	for _, line := range []string{
		"schema --database oracle", "retry", "retry 1 --all parked", "discard --all pending", "discard one", "list --state done",
		"run --claim-timeout 999ms", "run --poll-interval 0s", "list --database-url-file missing",
	} {
		s.expect(exit.Usage, "outbox "+line)
	}
}

// startOutboxRelay runs outbox run until stop is called or the test ends.
func startOutboxRelay(t *testing.T, options string) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		var log launch.Log
		if code := Run(ctx, words("carillon outbox run "+options), strings.NewReader(""), io.Discard, &log); code != exit.OK {
			t.Errorf("outbox run: exit %d\n%s", code, &log)
		}
	}()
	stop = func() {
		cancel()
		<-ended
	}
	t.Cleanup(stop)
	return stop
}

func TestOutboxErrorsNeverShowThePassword(t *testing.T) {
	emptyContexts(t)
	closed := testserver.Addr(t)
	urls := map[string]string{"host=localhost password=s3cret": "must begin with", "sqlite:missing.db": "missing.db"}
	for _, scheme := range []string{"postgres://", "mysql://"} {
		urls[scheme+"app:s3cret@"+closed+"/shop"] = "connect to the database"
		urls[scheme+"app:s3cret@"+closed+"/shop?sslmode=wrong&tls=wrong"] = "is invalid"
		urls[scheme+"app@"+closed+"/shop?password=s3cret&sslmode=wrong"] = "the database URL"
		for _, password := range []string{"1/s3cret", "1?s3cret", "1#s3cret", "%s3cret", "s3cret s3cret"} {
			urls[scheme+"app:"+password+"@"+closed+"/shop"] = "percent-encode"
		}
	}
	check := func(want string, args ...string) {
		var out strings.Builder
		code := Run(t.Context(), append([]string{"carillon", "outbox"}, args...), strings.NewReader(""), &out, &out)
		if text := out.String(); code == exit.OK || !strings.Contains(text, want) || strings.Contains(text, "s3cret") || strings.Contains(text, "carillon serve") {
			t.Errorf("%s: exit %d, want %q in: %s", args, code, want, text)
		}
	}
	for url, want := range urls {
		t.Setenv("CARILLON_DATABASE_URL", url)
		check(want, "list")
		check(want, "run", "--addr", closed)
	}
	check("name of a file", "list", "--database-url-file", "postgres://app:s3cret@"+closed+"/shop")
}
