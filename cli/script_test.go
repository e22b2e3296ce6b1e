package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"github.com/cockroachdb/datadriven"
	"github.com/urfave/cli/v2"
	"go.uber.org/goleak"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/reflect/protoregistry"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// TestMain lets the test binary be the server that the demo starts of its own binary.
func TestMain(m *testing.M) {
	if len(os.Args) > 1 && os.Args[1] == "serve" {
		ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
		code := Run(ctx, os.Args, os.Stdin, os.Stdout, os.Stderr)
		stop()
		os.Exit(code)
	}
	// The tests must not use the contexts or the credentials of whoever runs them.
	for _, f := range connection.Flags("") {
		os.Unsetenv(flags.Variable(f.Name))
	}
	os.Setenv(connection.ConfigVariable, os.DevNull)
	os.Unsetenv("COLUMNS")
	debug.SetGCPercent(400) // Thousands of command lines allocate much and keep little.
	goleak.VerifyTestMain(m)
}

// TestScripts runs each session in testdata against a node of its own, whose virtual clock begins at 2000-01-01.
//
//	run           the first line of the input is the command line, the others are its standard input
//	wait D        advances the node's clock
//	work fail     a worker takes what is ready and fails it, or with "work" completes it
//	start         replaces the node by an empty one; it takes clock=INSTANT or clock=system, and shards=N
//	down CODE     every call fails with CODE; with "but=N" N calls are served first, not counting GetClock
//	reply METHOD  the next calls of METHOD get the responses in the input, one JSON object on each line; the last one is repeated,
//	              and the output of run then ends with each different request
//	up            ends down and reply
//	damage        verifications report a second replica that differs in shard 3, and one that is unreachable in shard 4
//
// Run "go test ./cli -rewrite" to write the answers anew, and read the difference.
func TestScripts(t *testing.T) {
	unsetenv(t, "CARILLON_ADDR")
	t.Setenv("CARILLON_TENANT", connection.DefaultTenant)
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) < 5 {
		t.Fatal(files, err)
	}
	for _, file := range files {
		t.Run(filepath.Base(file), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &script{t: t, server: startAt(t, scriptEpoch)}
				datadriven.RunTest(t, file, s.direct)
			})
		})
	}
}

var scriptEpoch = time.Date(2000, time.January, 1, 0, 0, 0, 0, time.UTC)

// startAt starts a node with a virtual clock, so that the times in a command's output are exact.
func startAt(t *testing.T, at time.Time) *faulty.Server {
	return faulty.Start(t, func(cfg *node.Config) { cfg.VirtualClock = at })
}

type script struct {
	t      *testing.T
	server *faulty.Server
	// down and reply are the hooks of those directives, or nil.
	down, reply faulty.Hook
	isDamaged   bool
	// requests are those of the current command that have had a given reply.
	requests []string
}

func (s *script) direct(t *testing.T, d *datadriven.TestData) string {
	switch d.Cmd {
	case "run":
		line, stdin, _ := strings.Cut(d.Input, "\n")
		s.requests = nil
		s.server.Before(s.intercept)
		s.server.After(s.edit)
		synctest.Wait()
		out := session(t.Context(), s.server, words(line), strings.NewReader(stdin))
		return out + strings.Join(slices.Compact(s.requests), "")
	case "wait":
		advance(t, s.server, d.CmdArgs[0].Key)
	case "work":
		return runWorker(t, s.server, len(d.CmdArgs) > 0)
	case "start":
		clock, shards := scriptEpoch.Format(time.RFC3339), 1
		d.MaybeScanArgs(t, "clock", &clock)
		d.MaybeScanArgs(t, "shards", &shards)
		at, _ := time.Parse(time.RFC3339, clock) // "system" gives the zero time
		s.server = faulty.Start(s.t, func(cfg *node.Config) { cfg.VirtualClock, cfg.Shards = at, shards })
		time.Sleep(time.Until(time.Now().Truncate(time.Second).Add(time.Second))) // however long the node took to start
	case "down":
		s.down = down(t, d)
	case "up":
		s.down, s.reply = nil, nil
	case "reply":
		s.reply = replies(t, d.CmdArgs[0].Key, strings.Split(d.Input, "\n")...)
	case "damage":
		s.isDamaged = true
	default:
		t.Fatalf("%s: unknown directive %q", d.Pos, d.Cmd)
	}
	return ""
}

func (s *script) intercept(ctx context.Context, call faulty.Call) (err error) {
	if s.down != nil {
		err = s.down(ctx, call)
	}
	if err != nil || s.reply == nil {
		return err
	}
	if err = s.reply(ctx, call); err != nil {
		s.requests = append(s.requests, "> "+strings.Join(strings.Fields(fmt.Sprint(call.Request)), " ")+"\n")
	}
	return err
}

func down(t *testing.T, d *datadriven.TestData) faulty.Hook {
	var code connect.Code
	if err := code.UnmarshalText([]byte(d.CmdArgs[0].Key)); err != nil {
		t.Fatal(err)
	}
	var served atomic.Int64
	limit := 0
	d.MaybeScanArgs(t, "but", &limit)
	return func(_ context.Context, call faulty.Call) error {
		if call.Method != "GetClock" {
			served.Add(1)
		}
		if limit > 0 && served.Load() <= int64(limit) {
			return nil
		}
		return faulty.Fail(code, "the server is down", hint(time.Second))
	}
}

// replies responds to the calls of a method with the given JSON messages, and repeats the last one.
func replies(t *testing.T, method string, responses ...string) faulty.Hook {
	kind, err := protoregistry.GlobalTypes.FindMessageByURL("carillon.v1." + method + "Response")
	if err != nil {
		t.Fatal(err)
	}
	return func(_ context.Context, call faulty.Call) error {
		if call.Method != method {
			return nil
		}
		res := kind.New().Interface()
		if err := protojson.Unmarshal([]byte(responses[0]), res); err != nil {
			t.Error(err)
		}
		if len(responses) > 1 {
			responses = responses[1:]
		}
		return faulty.Reply(res)
	}
}

// edit fixes the values in a response that are random, or depend on the build or on the node's background work.
func (s *script) edit(_ context.Context, call faulty.Call) error {
	switch res := call.Response.(type) {
	case *carillonv1.GetClusterResponse:
		res.ClusterId, res.Survival = "c1", nil // survival_test.go covers that table
		res.Nodes[0].StoreId, res.Nodes[0].Version = "s1", "dev"
		res.Shards[0].Epoch, res.Shards[0].AppliedIndex = 1, 7
	case *carillonv1.VerifyClusterResponse:
		for _, shard := range res.Shards {
			replica := shard.Replicas[0]
			shard.Index, replica.Rows, replica.Digest, replica.Chain = 17, 5, "00000000000000aa", "00000000000000bb"
		}
		if s.isDamaged {
			damage(res)
		}
	case interface{ GetTenant() *carillonv1.Tenant }:
		if usage := res.GetTenant().GetUsage(); usage != nil {
			usage.Counting = false
		}
	}
	return nil
}

func damage(res *carillonv1.VerifyClusterResponse) {
	for _, shard := range res.Shards {
		second := &carillonv1.ReplicaVerification{Node: "n2"}
		switch shard.Shard {
		case 3:
			second.Done, second.ViolationCount = true, 1
			second.Violations = []*carillonv1.Violation{{Rule: "counter", Row: "m", Detail: "jobs is 2, a recount finds 1"}}
			shard.Result = carillonv1.VerifyResult_VERIFY_RESULT_WRONG
			shard.Problems = []string{"replicas have different rows", "1 invariant violations on n2"}
		case 4:
			shard.Result = carillonv1.VerifyResult_VERIFY_RESULT_INCOMPLETE
			shard.Problems = []string{"the replica on n2 was not verified: it is away"}
		default:
			continue
		}
		shard.Replicas, res.Result = append(shard.Replicas, second), max(res.Result, shard.Result)
	}
}

func hint(d time.Duration) *carillonv1.RetryHint {
	return &carillonv1.RetryHint{RetryAfter: durationpb.New(d)}
}

// invocation is like Run, but with transport in place of the network.
type invocation struct {
	stdin          io.Reader
	stdout, stderr io.Writer
	transport      connecthttp.HTTPClient
}

func (i *invocation) run(ctx context.Context, args []string) int {
	app := newApp(args[0], func(address string, opts ...client.Option) (*client.Client, error) {
		return client.New(address, append(opts, client.WithTransport(i.transport))...)
	}, args...)
	return cmd.Run(ctx, app, args, i.stdin, i.stdout, i.stderr)
}

// session is what a command prints, and its exit code if that is not 0. Standard error is marked.
func session(ctx context.Context, server *faulty.Server, args []string, stdin io.Reader) string {
	var out, err bytes.Buffer
	p := &invocation{stdin: stdin, stdout: &out, stderr: &err, transport: server}
	code := p.run(ctx, append([]string{"carillon"}, args...))
	text := out.String()
	for line := range strings.Lines(err.String()) {
		text += "! " + line
	}
	if code != 0 {
		text += fmt.Sprintf("exit %d\n", code)
	}
	return text
}

// words splits a command line at spaces, but not inside single quotes.
func words(line string) (args []string) {
	var word strings.Builder
	quoted, any := false, false
	for _, r := range line {
		switch {
		case r == '\'':
			quoted, any = !quoted, true
		case r == ' ' && !quoted:
			if any {
				args = append(args, word.String())
			}
			word.Reset()
			any = false
		default:
			word.WriteRune(r)
			any = true
		}
	}
	if any {
		args = append(args, word.String())
	}
	return args
}

func advance(t *testing.T, server *faulty.Server, duration string) {
	t.Helper()
	if out := session(t.Context(), server, []string{"clock", "advance", duration}, nil); strings.Contains(out, "exit") {
		t.Fatal(out)
	}
}

// runWorker takes what is ready, and returns what it was.
func runWorker(t *testing.T, server *faulty.Server, fail bool) string {
	c, err := client.New("", client.WithTransport(server))
	if err != nil {
		t.Fatal(err)
	}
	var taken strings.Builder
	ctx, cancel := context.WithTimeout(t.Context(), time.Second)
	defer cancel()
	w := client.NewWorker(c, client.WorkerConfig{Queues: []string{"default", "mail"}, Name: "w1", Concurrency: 1},
		func(_ context.Context, e *client.Execution) ([]byte, error) {
			fmt.Fprintf(&taken, "%s attempt %d\n", e.JobID, e.Attempt)
			if fail {
				return nil, fmt.Errorf("no luck\nat line 2")
			}
			return []byte("done\nin two lines\n"), nil
		})
	if err := w.Run(ctx); err != nil {
		t.Fatal(err)
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	return taken.String()
}

// TestHelp keeps the help of every command.
func TestHelp(t *testing.T) {
	unsetenv(t, "CARILLON_ADDR")
	t.Setenv("CARILLON_TENANT", connection.DefaultTenant)
	datadriven.RunTest(t, "testdata/help", func(t *testing.T, _ *datadriven.TestData) string {
		var all strings.Builder
		var walk func(path []string, commands []*cli.Command)
		walk = func(path []string, commands []*cli.Command) {
			help := session(t.Context(), nil, append(path[:len(path):len(path)], "--help"), nil)
			fmt.Fprintf(&all, "%s\n", strings.Replace(strings.TrimSpace(help), "("+node.Version+")", "(VERSION)", 1)+"\n")
			for _, c := range commands {
				// The bench's is the bench's own.
				if c.Name != "bench" {
					walk(append(path[:len(path):len(path)], c.Name), c.Subcommands)
				}
			}
		}
		walk(nil, newApp("carillon", client.New).Commands)
		// Lines that say nothing would end the expected text.
		lines := strings.Split(strings.ReplaceAll(all.String(), "\n\n\n", "\n\n"), "\n")
		kept := lines[:0]
		for _, line := range lines {
			if strings.TrimSpace(line) != "" {
				kept = append(kept, strings.TrimRight(line, " "))
			}
		}
		return strings.Join(kept, "\n") + "\n"
	})
}

func TestHelpIgnoresTheArgumentsOfACommand(t *testing.T) {
	for line, same := range map[string]string{
		"bench due --help": "bench --help", "bench -h all": "bench --help", "help bench peak": "bench --help", "jobs get a -h": "jobs get --help",
	} {
		if got := session(t.Context(), nil, strings.Fields(line), nil); got != session(t.Context(), nil, strings.Fields(same), nil) {
			t.Errorf("%s: %s", line, got)
		}
	}
}
