package cli

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode"
	"unicode/utf8"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/internal/testutil/testwait"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// unruly has an escape sequence, a bidirectional override, C1 and C0 controls, and a second line.
	unruly = "A\x1b[31m\u202e\u009b\x7f\r\tB\nFORGED"
	// unrulyShown is how its first line must appear.
	unrulyShown = `A\x1b[31m\u202e\u009b\x7f\r\tB`
)

// checkEscaped fails the test if output has a character that a terminal acts on, or a line that user text has started.
func checkEscaped(t *testing.T, args []string, output string) {
	t.Helper()
	for line := range strings.Lines(output) {
		text := strings.TrimSuffix(line, "\n")
		if strings.HasPrefix(text, "  ") { // a stack trace keeps its tabs
			text = strings.ReplaceAll(text, "\t", "")
		}
		raw := strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsGraphic(r) })
		if raw || !utf8.ValidString(text) || strings.HasPrefix(strings.TrimPrefix(text, "! "), "FORGED") {
			t.Errorf("%q prints %q", args, line)
			return
		}
	}
}

// realServer runs command lines against the real handlers.
type realServer struct {
	*clienttest.Server
	t *testing.T
}

func startReal(t *testing.T) realServer {
	unsetenv(t, "CARILLON_TENANT")
	return realServer{clienttest.Start(t), t}
}

func (s realServer) run(stdin string, args ...string) (stdout, stderr string, code int) {
	var out, errs strings.Builder
	code = Run(s.t.Context(), slices.Concat([]string{"carillon", "--addr", s.Addr}, args), strings.NewReader(stdin), &out, &errs)
	return out.String(), errs.String(), code
}

func (s realServer) must(args ...string) string {
	s.t.Helper()
	out, errs, code := s.run("", args...)
	if code != exit.OK {
		s.t.Fatalf("%q: exit %d\n%s%s", args, code, out, errs)
	}
	return out
}

// Work is clienttest's Work with a stop that also waits until the server has dropped the worker's cancelled claim. Until then that
// claim can still get a lease, which nobody would complete. Call stop only while no other worker runs.
func (s realServer) Work(config client.WorkerConfig, handler client.Handler) (stop func()) {
	s.t.Helper()
	stopWorker := s.Server.Work(config, handler)
	return sync.OnceFunc(func() {
		s.awaitWaitingClaim(true) // A claim that is still on its way would escape the second check.
		stopWorker()
		s.awaitWaitingClaim(false)
	})
}

// awaitWaitingClaim polls until some worker has a waiting claim, or until none has.
func (s realServer) awaitWaitingClaim(want bool) {
	s.t.Helper()
	isWaiting := func(w *carillonv1.ConnectedWorker) bool { return w.WaitingClaims > 0 }
	testwait.Within(time.Minute).Every(time.Millisecond).NoError(s.t, func() error {
		res, err := s.Client().ListWorkers(s.t.Context(), &carillonv1.ListWorkersRequest{})
		if err == nil && slices.ContainsFunc(res.Workers, isWaiting) != want {
			err = fmt.Errorf("want a waiting claim: %t; the workers are %v", want, res)
		}
		return err
	})
}

// storeUnruly puts unruly text in every field that accepts it, and returns the id of a dead letter.
func storeUnruly(s realServer) string {
	pair, pause := unruly+"="+unruly, []string{"--reason", unruly, "--by", unruly}
	for id, schedule := range map[string]string{"x": "--every=1000h", "fails": "--in=0s", "succeeds": "--in=0s"} {
		s.must("jobs", "create", "--id", id, schedule, "--max-attempts", "1",
			"--fairness-key", unruly, "--label", pair, "--header", pair, "--payload-ref", unruly)
	}
	stop := s.Work(client.WorkerConfig{Queues: []string{"default"}}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		if e.JobID == "fails" {
			return nil, errors.New(unruly)
		}
		return []byte("text\r\tB\nFORGED"), nil
	})
	s.Advance(time.Second)
	s.must("dead-letters", "requeue", "--all", "--by", unruly)
	s.Advance(time.Second)
	stop()
	s.must(append([]string{"jobs", "pause", "x"}, pause...)...)
	s.must(append([]string{"queues", "create", "x", "--paused", "--label", pair}, pause...)...)
	s.must(append([]string{"tenants", "create", "x", "--paused", "--label", pair}, pause...)...)
	s.must(append([]string{"pause", "create", "--id", "x", "--label", pair}, pause...)...)
	return strings.Fields(strings.Split(s.must("dead-letters", "list"), "\n")[1])[0]
}

// apiCommands returns the commands that call a server and print its response: those that only read come first, those that remove last.
func apiCommands() (names []string) {
	leaves := leafCommands()
	rank := func(name string) int {
		switch leaves[name].Name {
		case "get", "list", "history", "occurrences", "export", "status":
			return 0
		case "delete", "purge", "requeue":
			return 2
		}
		return 1
	}
	names = slices.DeleteFunc(slices.Sorted(maps.Keys(leaves)), func(name string) bool {
		return !hasFlag(leaves[name], "tenant") || !hasFlag(leaves[name], "context")
	})
	slices.SortStableFunc(names, func(a, b string) int { return rank(a) - rank(b) })
	return names
}

// minimalArgs returns a command line for a command, with argument for each positional argument that it needs.
func minimalArgs(name, argument string) []string {
	c := leafCommands()[name]
	args := words(name + requiredFlags(c) + " --timeout 2s")
	for usage := range strings.FieldsSeq(c.ArgsUsage) {
		if !strings.HasPrefix(usage, "[") {
			args = append(args, argument)
		}
	}
	return args
}

func TestEveryViewEscapesStoredText(t *testing.T) {
	testtier.Slow(t)
	s := startReal(t)
	t.Chdir(t.TempDir())
	deadLetter := storeUnruly(s)
	succeeded := strings.Fields(strings.Split(s.must("executions", "list", "--job", "succeeds"), "\n")[1])[0]
	checkEscaped(t, nil, s.must("executions", "get", succeeded))

	var job struct{ FairnessKey string }
	if err := json.Unmarshal([]byte(s.must("jobs", "get", "x", "-o", "json")), &job); err != nil || job.FairnessKey != unruly {
		t.Errorf("JSON has the fairness key %q, %v", job.FairnessKey, err)
	}
	mustShow := []string{
		"jobs get", "jobs history", "executions get", "executions list", "dead-letters list", "queues get", "queues list",
		"tenants get", "tenants list", "pause get", "pause list", "cluster status",
	}
	for _, name := range apiCommands() {
		args := minimalArgs(name, "x")
		switch name {
		case "executions get", "executions cancel":
			args = minimalArgs(name, deadLetter)
		case "jobs history", "jobs occurrences":
			args = minimalArgs(name, "fails")
		case "cluster status":
			args = append(args, "--hot", "--tenants", "--shards")
		case "jobs update", "queues update", "tenants update":
			args = append(args, "--retention", "5h")
		}
		for _, format := range []string{"table", "json"} {
			out, errs, _ := s.run("", slices.Concat(args, []string{"-o", format})...)
			checkEscaped(t, args, out+errs)
			if format == "table" && slices.Contains(mustShow, name) && !strings.Contains(out, unrulyShown) {
				t.Errorf("%q does not show the text:\n%s%s", args, out, errs)
			}
		}
	}
}

func TestEveryCommandEscapesWhatItWasGiven(t *testing.T) {
	testtier.Slow(t)
	s := startReal(t)
	t.Chdir(t.TempDir())
	for _, name := range apiCommands() {
		lines := [][]string{minimalArgs(name, unruly+"\xff")}
		for _, f := range leafCommands()[name].Flags {
			if flag := f.Names()[0]; flag != "addr" {
				lines = append(lines, append(minimalArgs(name, "x"), flags.Dashed(flag)+"="+unruly))
			}
		}
		for _, args := range lines {
			out, errs, _ := s.run("", args...)
			checkEscaped(t, args, out+errs)
		}
	}
}

func TestApplyAndImportEscapeFilesAndTheirNames(t *testing.T) {
	s := startReal(t)
	quoted, err := json.Marshal(unruly)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), unruly+".json")
	const every = `"schedule": {"every": {"interval": "3600s"}}`
	for _, body := range []string{
		`{"id": "a", ` + every + `}`,
		`{"id": "a", "fairnessKey": $, "labels": {$: $}, "payloadRef": $, ` + every + `}`,
		`{"id": $, ` + every + `}`,
		`{"id": "a", "payloadFile": $, $: 1, ` + every + `}`,
		`{"id": "a", "schedule": {"cron": {"lines": [$], "zone": $}}}`,
	} {
		if err := os.WriteFile(file, []byte(strings.ReplaceAll(body, "$", string(quoted))), 0o600); err != nil {
			t.Fatal(err)
		}
		for _, args := range [][]string{
			{"apply", "-f", file, "--dry-run"}, {"apply", "-f", file, "--dry-run", "-o", "json"}, {"apply", "-f", file}, {"jobs", "import", file},
		} {
			out, errs, _ := s.run("", args...)
			checkEscaped(t, args, out+errs)
			if len(args) == 4 && !strings.Contains(out+errs, unrulyShown+`\nFORGED.json:1`) {
				t.Errorf("%q does not name the file:\n%s%s", args, out, errs)
			}
		}
	}
}

// The real handlers quote what they repeat. A proxy or another version of the server may not.
func TestEveryCommandEscapesTheErrorsOfTheServer(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		for _, code := range []connect.Code{connect.CodeInvalidArgument, connect.CodeUnavailable} {
			server := faulty.Start(t)
			server.Before(func(context.Context, faulty.Call) error { return faulty.Fail(code, unruly) })
			for _, name := range apiCommands() {
				args := minimalArgs(name, "x")
				checkEscaped(t, args, session(t.Context(), server, args, nil))
			}
		}
	})
}

func TestSuggestedCommandsAreQuoted(t *testing.T) {
	s := startReal(t)
	for name, want := range map[string]string{"mail": "create mail\n", "{a}b": "create '{a}b'\n", "-a": "create -- -a\n"} {
		if _, errs, _ := s.run("", "queues", "get", "--", name); !strings.HasSuffix(errs, "carillon queues "+want) {
			t.Errorf("%s: %s", name, errs)
		}
	}
	synctest.Test(t, func(t *testing.T) {
		server := faulty.Start(t)
		server.Before(func(context.Context, faulty.Call) error { return faulty.Fail(connect.CodeUnavailable, "down") })
		out := session(t.Context(), server, []string{"dead-letters", "purge", "--all", "--request-id", "it's $HOME"}, nil)
		if !strings.Contains(out, `--request-id 'it'\''s $HOME' to see its progress`) {
			t.Error(out)
		}
	})
}
