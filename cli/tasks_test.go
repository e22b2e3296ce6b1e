package cli

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/faulty"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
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

// A real task ends too soon, so the first response is given. The command is interrupted when it polls again.
func TestAnInterruptedFilterTaskShowsProgressAndHowToResume(t *testing.T) {
	unsetenv(t, "CARILLON_TENANT")
	ctx, interrupt := context.WithCancel(t.Context())
	defer interrupt()
	server := faulty.Start(t)
	var ids []string
	server.Before(func(_ context.Context, call faulty.Call) error {
		req, ok := call.Request.(*carillonv1.DeleteJobsRequest)
		if !ok {
			return nil
		}
		ids = append(ids, req.RequestId)
		if call.N > 1 {
			interrupt()
		}
		return faulty.Reply(&carillonv1.DeleteJobsResponse{Task: &carillonv1.Task{Id: req.RequestId, DoneCount: 5, SeenCount: 7}})
	})
	out := session(ctx, server, words("jobs delete --all"), strings.NewReader(""))
	if len(ids) != 2 || ids[0] != ids[1] || !strings.Contains(out, "! Task "+ids[0]+": 5 deleted so far, 7 looked at.") ||
		!strings.Contains(out, "--request-id "+ids[0]) || !strings.HasSuffix(out, "exit 130\n") {
		t.Errorf("after the requests %q:\n%s", ids, out)
	}
}
