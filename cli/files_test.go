package cli

import (
	"context"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func writeFile(t *testing.T, name, body string) string {
	t.Helper()
	if err := os.MkdirAll(filepath.Dir(name), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(name, []byte(body), 0o600); err != nil {
		t.Fatal(err)
	}
	return name
}

const otherJob = "id: other\nlabels: {team: data}\nschedule: {every: {interval: 1h}}\n"

func TestPruneKeepsTheJobsOfALinkedDirectory(t *testing.T) {
	s := startReal(t)
	t.Chdir(t.TempDir())
	writeFile(t, "jobs/other.yaml", otherJob)
	writeFile(t, "shared/jobs.yaml", manyJobs(2, "a"))
	s.must("apply", "-f", "jobs", "-f", "shared")
	if err := os.Symlink("../shared", "jobs/linked"); err != nil {
		t.Fatal(err)
	}
	if out := s.must("apply", "-f", "jobs", "--prune", "-l", "team=data"); out != "0 created, 0 updated, 3 unchanged, 0 deleted\n" {
		t.Error(out)
	}
}

func TestPruneRefusesWhatAFailedExportLeaves(t *testing.T) {
	dir := t.TempDir()
	writeFile(t, filepath.Join(dir, "other.yaml"), otherJob)
	const n = 128
	server := faulty.Start(t)
	applied(t, server, manyJobs(n, "a"))
	for _, format := range []string{"table", "json"} {
		for name, fails := range map[string]func(call faulty.Call) bool{
			"at once":      func(faulty.Call) bool { return true },
			"near the end": func(call faulty.Call) bool { return len(batched(call)) > 0 && len(batched(call)) < n },
		} {
			server.After(func(_ context.Context, call faulty.Call) error {
				if res, ok := call.Response.(*carillonv1.BatchCallsResponse); ok {
					res.Results = res.Results[:min(len(res.Results), 100)]
				}
				return nil
			})
			server.Before(func(_ context.Context, call faulty.Call) error {
				if fails(call) {
					return faulty.Fail(connect.CodePermissionDenied, "no")
				}
				return nil
			})
			var out strings.Builder
			p := &invocation{stdout: &out, stderr: io.Discard, transport: server}
			if code := p.run(t.Context(), words("carillon jobs export -o "+format)); code != exit.Denied {
				t.Fatalf("%s, %s: the export exits with %d", format, name, code)
			}
			server.Before(nil)
			for _, left := range []string{out.String(), ""} {
				writeFile(t, filepath.Join(dir, "export.yaml"), left)
				got := session(t.Context(), server, []string{"apply", "-f", dir, "--prune", "-l", "team=data"}, nil)
				if !strings.HasSuffix(got, "exit 2\n") || jobsOf(t, server) != n {
					t.Fatalf("%s, %s, %d bytes: %s", format, name, len(left), got[max(0, len(got)-200):])
				}
			}
		}
	}
}

func TestCommandsStopWaitingForSilentInput(t *testing.T) {
	for line, c := range map[string]struct {
		after time.Duration
		flag  string
	}{
		"apply -f -":                                  {10 * time.Minute, "--input-timeout"},
		"apply -f - --input-timeout 1h":               {time.Hour, "--input-timeout"},
		"jobs import -":                               {10 * time.Minute, "--input-timeout"},
		"jobs create --in 1h --payload-file -":        {10 * time.Second, "--timeout"},
		"dead-letters requeue --all --payload-file -": {10 * time.Second, "--timeout"},
	} {
		synctest.Test(t, func(t *testing.T) {
			stdin, writer := io.Pipe()
			defer writer.Close()
			server := faulty.Start(t)
			began := time.Now()
			out := session(t.Context(), server, words(line), stdin)
			if time.Since(began) != c.after || !strings.HasSuffix(out, "raise "+c.flag+"\nexit 1\n") {
				t.Errorf("%s after %s:\n%s", line, time.Since(began), out)
			}
			ctx, interrupt := context.WithCancel(t.Context())
			time.AfterFunc(time.Second, interrupt)
			if out := session(ctx, server, words(line), stdin); !strings.HasSuffix(out, "exit 130\n") {
				t.Errorf("%s, interrupted:\n%s", line, out)
			}
		})
	}
}

func TestSlowInputIsReadForAsLongAsItArrives(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stdin, writer := io.Pipe()
		go func() {
			defer writer.Close()
			for line := range strings.Lines(otherJob) {
				time.Sleep(10*time.Minute - time.Second)
				_, _ = io.WriteString(writer, line) // the output shows whether it arrived
			}
		}()
		if out := session(t.Context(), faulty.Start(t), words("apply -f -"), stdin); !strings.HasPrefix(out, "created other\n") {
			t.Error(out)
		}
	})
}

// letters is an endless line.
type letters struct{}

func (letters) Read(p []byte) (int, error) {
	for i := range p {
		p[i] = 'a'
	}
	return len(p), nil
}

func TestImportGivesUpOnALineWithoutEnd(t *testing.T) {
	const job = "\n" + `{"id": "a", "schedule": {"delay": "5s"}}`
	for size, want := range map[int64]string{64<<20 - 1: "accepted  1", 64 << 20: "no line end within 67108864 bytes"} {
		stdin := io.MultiReader(io.LimitReader(letters{}, size), strings.NewReader(job))
		if out := session(t.Context(), faulty.Start(t), words("jobs import -"), stdin); !strings.Contains(out, want) {
			t.Errorf("a line of %d bytes:\n%s", size, out)
		}
	}
}

func TestAnEndlessAnswerConfirmsNothing(t *testing.T) {
	if err := flags.Confirm(t.Context(), letters{}, io.Discard, "type yes: ", "yes"); err == nil {
		t.Error("it is confirmed")
	}
}
