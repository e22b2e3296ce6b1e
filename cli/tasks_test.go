package cli

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testrpc"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// wantLine runs a command line and checks its exit code, and its output and errors against a pattern.
func (s realServer) wantLine(line string, wantCode int, pattern string) {
	s.t.Helper()
	out, errs, code := s.run("", words(line)...)
	if code != wantCode || !regexp.MustCompile(pattern).MatchString(out+errs) {
		s.t.Errorf("%s: exit %d, want %d and %q:\n%s%s", line, code, wantCode, pattern, out, errs)
	}
}

func TestCancelAndDeleteByFilter(t *testing.T) {
	s := startReal(t)
	for _, id := range []string{"import-1", "import-2", "import-3", "keep"} {
		s.must("jobs", "create", "--id", id, "--in", "1h", "--queue", "mail", "--label", "campaign="+id)
	}
	s.wantLine("executions cancel --queue mail --dry-run", exit.OK, `would be cancelled +4\n`)
	s.wantLine("executions cancel --queue mail --label campaign=import-1 --reason withdrawn", exit.OK, `^cancelled +1\n`)
	s.wantLine("executions list --state cancelled", exit.OK, `^.*\n.*import-1.*\n$`)
	s.wantLine("jobs delete --prefix import- --dry-run -o json", exit.OK, `"doneCount": +"3"`)
	for range 2 {
		s.wantLine("jobs delete --prefix import- --request-id r", exit.OK, `(?s)^deleted +3\n.*finished +true\ntask +r\n`)
	}
	s.wantLine("jobs delete --all --request-id r", exit.Conflict, `id_prefix`)
	s.wantLine("jobs list", exit.OK, `^.*\nkeep .*\n$`)
	s.wantLine("jobs delete keep", exit.OK, `state +deleted`)
	s.wantLine("executions cancel --all", exit.OK, `^cancelled +0\n`)
}

func TestAnUnclearSelectionChangesNothing(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--id", "a", "--in", "1h")
	for _, command := range []string{"jobs delete", "executions cancel"} {
		for args, message := range map[string]string{
			"": "ID is missing", "--all=false": "ID is missing", "--dry-run": "ID is missing", "a b": "unexpected argument",
			"a --all": "cannot be used together", "a --dry-run": "instead of an ID", "a --request-id r": "instead of an ID",
			"--all --queue=": "--queue is empty", "--all --prefix=": "--prefix is empty", "--all --label=": "--label is empty",
			"--all --tenant=": "is empty", "--label =x": "--label has key", "a!": "ID ",
		} {
			s.wantLine(command+" "+args, exit.Usage, message)
		}
	}
	s.wantLine("jobs delete --all --expected-version 1", exit.Usage, "applies to one job")
	s.wantLine("executions list --state waiting", exit.OK, `default~a~`)
}

func TestExecutionsRetryEndsTheBackoffAndWarnsOfAPause(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--id", "a", "--in", "0s", "--retry-delay", "30m", "--max-attempts", "3")
	stop := s.Work(client.WorkerConfig{Queues: []string{"default"}}, func(context.Context, *client.Execution) ([]byte, error) {
		return nil, errors.New("down")
	})
	defer stop()
	s.Advance(time.Second)
	id := strings.Fields(strings.Split(s.must("executions", "list", "--state", "retrying"), "\n")[1])[0]
	s.wantLine("executions retry "+id, exit.OK, `state +ready`)
	s.Advance(time.Second)
	s.wantLine("executions get -o json "+id, exit.OK, `"attempt": +2`)

	s.must("queues", "pause", "default")
	s.wantLine("executions retry "+id, exit.OK, `Warning: the execution is ready, but will not start`)
	s.Advance(time.Second)
	s.wantLine("executions get -o json "+id, exit.OK, `"attempt": +2`)
	s.must("queues", "resume", "default")
	s.Advance(time.Second)
	s.wantLine("executions retry "+id, exit.Precondition, `dead-letters requeue`)
}

// stalledDelete reports progress once, and interrupts the command when it polls again. A real task ends too soon for that.
type stalledDelete struct {
	carillonv1connect.UnimplementedBacklogServiceHandler
	polls     chan string
	interrupt func()
}

func (s stalledDelete) DeleteJobs(ctx context.Context, req *carillonv1.DeleteJobsRequest) (*carillonv1.DeleteJobsResponse, error) {
	if s.polls <- req.RequestId; len(s.polls) > 1 {
		s.interrupt()
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return &carillonv1.DeleteJobsResponse{Task: &carillonv1.Task{Id: req.RequestId, DoneCount: 5, SeenCount: 7}}, nil
}

func TestAnInterruptedFilterTaskShowsProgressAndHowToResume(t *testing.T) {
	unsetenv(t, "CARILLON_TENANT")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	service := stalledDelete{polls: make(chan string, 2), interrupt: interrupt}
	_, handler := testrpc.Service(carillonv1connect.RegisterBacklogServiceHandler, service)
	server := httptest.NewUnstartedServer(handler)
	server.Config.Protocols = new(http.Protocols)
	server.Config.Protocols.SetUnencryptedHTTP2(true)
	server.Start()
	defer server.Close()

	var out, errs strings.Builder
	code := Run(ctx, slices.Concat([]string{"carillon", "--addr", server.URL}, words("jobs delete --all")), strings.NewReader(""), &out, &errs)
	if len(service.polls) != 2 {
		t.Fatalf("exit %d after %d calls:\n%s", code, len(service.polls), errs.String())
	}
	id := <-service.polls
	if code != exit.Interrupted || id != <-service.polls || !strings.Contains(errs.String(), "Task "+id+": 5 deleted so far, 7 looked at.") ||
		!strings.Contains(errs.String(), "--request-id "+id) {
		t.Errorf("exit %d:\n%s%s", code, out.String(), errs.String())
	}
}
