package cli

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/jobfiles"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

// interruptingLog interrupts a command when it first writes, which is between two of its requests.
type interruptingLog struct {
	launch.Log
	interrupt func()
}

func (l *interruptingLog) Write(p []byte) (int, error) {
	l.interrupt()
	return l.Log.Write(p)
}

func TestAnInterruptedCommandFailsAndSaysHowFarItGot(t *testing.T) {
	s := startForBackup(t)
	saveText(t, "jobs.yaml", manyJobs(jobfiles.BlockSize+1, "a"))
	saveText(t, "crontab", "CRON_TZ=UTC\n@daily /bin/a\n@daily /bin/b\n")
	for _, c := range []struct{ line, want string }{
		{"apply -f jobs.yaml --addr " + s.Addr, fmt.Sprintf(": %d of %d changes are confirmed; run apply again to continue", jobfiles.BlockSize, jobfiles.BlockSize+1)},
		{"jobs export --addr " + s.Addr, ": the export is incomplete after 0 jobs"},
		{"convert crontab", ": the output is incomplete after 1 of 2 jobs"},
		{"version", ""}, // it never checks its context
	} {
		ctx, interrupt := context.WithCancel(t.Context())
		errs := &launch.Log{}
		code := Run(ctx, words("carillon "+c.line), nil, &interruptingLog{interrupt: interrupt}, errs)
		if code != exit.Interrupted || !strings.HasSuffix(errs.String(), "carillon: interrupted"+c.want+"\n") {
			t.Errorf("%s: exit %d:\n%s", c.line, code, errs)
		}
	}
}

func TestACommandThatIsInterruptedDuringARequestSaysHowFarItGot(t *testing.T) {
	s := startForBackup(t)
	saveText(t, "jobs.yaml", manyJobs(2, "a"))
	for _, c := range []struct{ line, call, want string }{
		{"apply -f jobs.yaml", "BatchCalls", "nothing was changed"},
		{"backup create --to b", "ExportShard", "no backup was made; 0 of 4 shards had been read"},
		{"cluster verify", "VerifyCluster", "0 of 4 shards were checked"},
		{"jobs list", "ListJobs", "the list is incomplete after 0 results"},
		{"queues drain mail --wait", "GetQueue", "the drain continues on the server"},
	} {
		ctx, interrupt := context.WithCancel(t.Context())
		out := &launch.Log{}
		p := &invocation{stdout: out, stderr: out, transport: backupHook(func(call string) *http.Response {
			if call == c.call {
				interrupt()
			}
			return nil
		})}
		code := p.run(ctx, words("carillon --addr "+s.Addr+" "+c.line))
		if code != exit.Interrupted || !strings.HasSuffix(out.String(), "carillon: interrupted: "+c.want+"\n") {
			t.Errorf("%s: exit %d:\n%s", c.line, code, out)
		}
		interrupt()
	}
}
