package cli

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// lines is a file of n jobs, every other one without id.
func lines(n int) string {
	var b strings.Builder
	for i := range n {
		id := ""
		if i%2 == 0 {
			id = fmt.Sprintf(`"id":"job-%d",`, i)
		}
		fmt.Fprintf(&b, "{%s\"schedule\":{\"delay\":\"3600s\"}}\n", id)
	}
	return b.String()
}

func jobsOf(t *testing.T, server *faulty.Server) int {
	t.Helper()
	c, err := client.New("", client.WithTransport(server))
	if err != nil {
		t.Fatal(err)
	}
	n := 0
	for _, err := range c.ListJobs(t.Context(), &carillonv1.ListJobsRequest{PageSize: 1000}) {
		if err != nil {
			t.Fatal(err)
		}
		n++
	}
	if err := c.Close(); err != nil {
		t.Fatal(err)
	}
	return n
}

func TestImportThatWasInterruptedGoesOnAndDuplicatesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		file := filepath.Join(t.TempDir(), "jobs.ndjson")
		if err := os.WriteFile(file, []byte(lines(3500)), 0o600); err != nil {
			t.Fatal(err)
		}
		server := faulty.Start(t)
		// The second batch is applied, but its answer and all later ones are lost.
		server.After(func(_ context.Context, call faulty.Call) error {
			if call.N >= 2 {
				return faulty.Fail(connect.CodeUnavailable, "gone")
			}
			return nil
		})
		got := session(t.Context(), server, []string{"jobs", "import", file, "--timeout", "2s"}, nil)
		if !strings.Contains(got, "exit 5") {
			t.Errorf("the first import says %s", got)
		}
		server.After(nil)
		for range 2 {
			got = session(t.Context(), server, []string{"jobs", "import", file}, nil)
			if !strings.HasPrefix(got, "accepted  3500\nbad       0\n") || strings.Contains(got, "exit") {
				t.Errorf("a later import says %s", got)
			}
		}
		if n := jobsOf(t, server); n != 3500 {
			t.Errorf("3,500 lines made %d jobs", n)
		}
	})
}

func TestImportSendsAgainWhatIsShedForAsLongAsThereIsProgress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := faulty.Start(t)
		var shed atomic.Int32
		server.Before(func(_ context.Context, call faulty.Call) error {
			if shed.Add(1) <= 5 {
				return faulty.Fail(connect.CodeResourceExhausted, "full", hint(time.Second))
			}
			return nil
		})
		got := session(t.Context(), server, []string{"jobs", "import", "-"}, strings.NewReader(lines(10)))
		if !strings.Contains(got, "accepted  10\n") || strings.Contains(got, "exit") {
			t.Errorf("the import says %s", got)
		}
	})
}

// slowIntake takes 6 s for a batch. It rejects all items of the first, and the second half of the second.
func slowIntake(_ context.Context, call faulty.Call) error {
	req, ok := call.Request.(*carillonv1.BatchCreateJobsRequest)
	if !ok {
		return nil
	}
	time.Sleep(6 * time.Second)
	if call.N > 2 {
		return nil
	}
	full := &carillonv1.ItemError{Code: "resource_exhausted", Message: "full", RetryAfter: durationpb.New(0)}
	res := new(carillonv1.BatchCreateJobsResponse)
	for i := range req.Items {
		result := &carillonv1.BatchCreateJobsResult{Result: &carillonv1.BatchCreateJobsResult_Error{Error: full}}
		if call.N == 2 && i < len(req.Items)/2 {
			result.Result = &carillonv1.BatchCreateJobsResult_Receipt{Receipt: &carillonv1.JobReceipt{Id: "a"}}
		}
		res.Results = append(res.Results, result)
	}
	return faulty.Reply(res)
}

// The timeout is for what makes no progress: a batch that got part through as it passed has made some.
func TestImportGoesOnAfterABatchThatGotPartThrough(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out, err bytes.Buffer
		server := faulty.Start(t)
		server.Before(slowIntake)
		p := &invocation{stdin: strings.NewReader(lines(10)), stdout: &out, stderr: &err, transport: server}
		code := p.run(t.Context(), []string{"carillon", "jobs", "import", "-", "--timeout", "10s"})
		if want := "accepted  10\nbad       0\ncreated   10\nexisting  0\n"; code != 0 || out.String() != want {
			t.Errorf("exit %d, the import says %s%s", code, out.String(), err.String())
		}
	})
}

// endless is a file that never ends. It counts what is read.
type endless struct{ read atomic.Int64 }

func (e *endless) Read(b []byte) (int, error) {
	const line = "{\"schedule\":{\"delay\":\"3600s\"}}\n"
	n := 0
	for n+len(line) <= len(b) {
		n += copy(b[n:], line)
	}
	e.read.Add(int64(n))
	return n, nil
}

func TestImportReadsNoFurtherThanTheServerTakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := faulty.Start(t)
		server.Before(func(ctx context.Context, _ faulty.Call) error {
			<-ctx.Done()
			return ctx.Err()
		})
		// A deadline would also reach the server, whose timeout could then come first.
		ctx, interrupt := context.WithCancel(t.Context())
		time.AfterFunc(time.Second, interrupt)
		in := new(endless)
		got := session(ctx, server, []string{"jobs", "import", "-", "--timeout", "1m"}, in)
		if !strings.HasSuffix(got, "exit 130\n") {
			t.Errorf("the import says %s", got)
		}
		if n := in.read.Load(); n > 1<<20 {
			t.Errorf("%d bytes were read while nothing was taken", n)
		}
	})
}

func TestImportRefusesLinesThatAreTooLong(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := faulty.Start(t)
		long := `{"id":"long","schedule":{"delay":"1s"},"payload":"` + strings.Repeat("A", jobfiles.ImportLineBytes) + "\"}\n"
		in := io.MultiReader(strings.NewReader(lines(1)), strings.NewReader(long), strings.NewReader(lines(2)))
		got := session(t.Context(), server, []string{"jobs", "import", "-"}, in)
		want := "accepted  3\nbad       1\ncreated   2\nexisting  1\n" +
			"! line 2: line is longer than 2097152 bytes\n! carillon: 1 bad lines\nexit 1\n"
		if got != want {
			t.Errorf("the import says %s", got)
		}
	})
}
