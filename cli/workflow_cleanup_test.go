//go:build unix

package cli

import (
	"context"
	"io"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAProgramReadsItemsAndErrorsAndCleansUpAfterATimeout(t *testing.T) {
	const steps = `steps:
  - {name: list}
  - {name: charge, after: [list], forEach: list}
  - {name: stuck, queue: unserved}
  - {name: tidy, after: [charge, stuck], when: cleanup}
  - {name: unlock, after: [tidy], when: cleanup, queue: unserved}
`
	const script = `case $CARILLON_STEP$CARILLON_ITEM in
		list) echo '[17, {"id":
42}, 3]';;
		charge0) echo paid;;
		charge1) printf 'no\ncard' >&2; exit 1;;
		charge2) printf '\377';;
		tidy) echo "$CARILLON_ITEMS_FILE"; echo "$CARILLON_RUN_STOPPED $CARILLON_FAILED_STEP $CARILLON_STEP_ERROR"; cat "$CARILLON_ITEMS_FILE";;
	esac`
	s := startReal(t)
	s.prints("", "work --queue default --items charge -- true", exit.Usage, "want STEP=ANCESTOR")
	s.prints("", "executions cancel --all --skip-cleanup", exit.Usage, "needs the ID")
	s.prints(steps, "jobs create --id billing --run-timeout 10m --max-attempts 1 --steps-file -", exit.OK)
	s.prints("", "jobs get billing", exit.OK, `run timeout +10m`, "cleanup")
	ctx, stop := context.WithCancel(t.Context())
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	working.Go(func() {
		args := []string{"carillon", "work", "--addr", s.Addr, "--queue", "default", "--items", "tidy=charge", "--", "sh", "-c", script}
		Run(ctx, args, strings.NewReader(""), io.Discard, t.Output())
	})
	s.AwaitWorker("default")
	s.Advance(11 * time.Minute)

	run := strings.Fields(strings.Split(s.must("executions", "list", "--state", "running"), "\n")[1])[0]
	s.prints("", "executions get "+run, exit.OK, "run timed out after 10m; unfinished: stuck; step charge failed")
	page, err := s.Client().ListStepsPage(ctx, &carillonv1.ListStepsRequest{Id: run, Step: "tidy"})
	if len(page.GetExecutions()) != 1 {
		t.Fatalf("%v: %v", page, err)
	}
	const want = `^timed-out charge item 1: .*no card
{"step":"charge","index":0,"value":17,"succeeded":true,"result":"paid\\n","error":""}
{"step":"charge","index":1,"value":{"id":42},"succeeded":false,"result":"","error":".*no\\ncard"}
.*"resultBase64":"/w==".*
$`
	file, got, _ := strings.Cut(string(page.Executions[0].Result), "\n")
	if _, err := os.Stat(file); !regexp.MustCompile(want).MatchString(got) || !os.IsNotExist(err) {
		t.Errorf("the cleanup printed:\n%s\nits file: %v", got, err)
	}
	s.prints("", "executions cancel --skip-cleanup "+run, exit.OK, "cancelled", "cleanup step unlock did not finish")
}

func TestAProgramGetsNoPartOfATruncatedItem(t *testing.T) {
	const steps = "steps: [{name: large}, {name: read, after: [large]}]"
	const script = `if [ $CARILLON_STEP = large ]; then yes | head -c 300000; else cat "$CARILLON_ITEMS_FILE"; fi`
	s := startReal(t)
	s.prints(steps, "jobs create --id report --steps-file -", exit.OK)
	ctx, stop := context.WithCancel(t.Context())
	var working sync.WaitGroup
	defer working.Wait()
	defer stop()
	working.Go(func() {
		args := []string{"carillon", "work", "--addr", s.Addr, "--queue", "default", "--items", "read=large", "--", "sh", "-c", script}
		Run(ctx, args, strings.NewReader(""), io.Discard, t.Output())
	})
	s.AwaitWorker("default")
	s.Advance(time.Second)
	s.expect("", "jobs wait report --raw", exit.OK, `"succeeded":true,"result":null,"resultError":"`, "the result was truncated")
}
