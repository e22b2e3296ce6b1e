//go:build unix

package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/launch"
)

type jobKind struct{ name, flags string }

type jobOperation struct {
	name, stages, runs string
	do                 func(*kindCell)
}

type kindException struct {
	// flag and in are regular expressions for the name and flags of a kind and for "OPERATION when STAGE".
	flag, in string
	// refuses and warns are parts of a message. runs replaces those of the operation.
	refuses, warns, runs string
}

// noRuns is an empty list of runs for an exception, in which "" keeps those of the operation.
const noRuns = " "

func exceptionFor(kind jobKind, operation string) kindException {
	for _, e := range kindExceptions {
		if regexp.MustCompile(e.flag).MatchString(kind.name+" "+kind.flags) && regexp.MustCompile(e.in).MatchString(operation) {
			return e
		}
	}
	return kindException{}
}

var errOfKindCell = errors.New("out of paper")

// kindCell is one job of TestEveryOperationWorksOnEveryKindOfJob. It has its own tenant and its own two queues.
type kindCell struct {
	realServer
	vars map[string]string
	// pendingRuns is what workers get if no operation changes the job.
	pendingRuns string
	// waitReason is how the job is explained before it is due, and deadAdvice the command suggested for its dead letter.
	waitReason, deadAdvice string
	// The standard error of the commands that have succeeded, and of those that have failed.
	warnings, refusals string
}

// newKindCell creates a job and takes it to a stage.
func newKindCell(s realServer, kind jobKind, stage string) *kindCell {
	tenant, due := idhash.Derive("tenant", s.t.Name()), s.Now().Add(time.Second)
	if durableKinds[kind.name] != nil {
		due = due.Add(time.Second) // its handler runs first
	}
	c := &kindCell{realServer: s, vars: map[string]string{"TENANT": tenant, "A": "a-" + tenant, "B": "b-" + tenant, "TIME": due.Format(time.RFC3339)}}
	c.vars["FLAGS"] = c.expand(kind.flags)
	c.waitReason, c.deadAdvice = "not-due", "dead-letters requeue"
	c.create(kind, due)
	switch stage {
	case "waiting":
		c.pendingRuns = "a:old"
	case "due":
		c.pendingRuns = "a:old"
		c.Advance(2 * time.Second)
	case "succeeded":
		c.expectRuns("a:old")
	case "dead":
		c.work(errOfKindCell)
	}
	return c
}

func (c *kindCell) create(kind jobKind, due time.Time) {
	if create := durableKinds[kind.name]; create != nil {
		e := create(c, due)
		c.vars["JOB"], c.vars["EXECUTION"] = e.JobId, e.Id
		return
	}
	var job struct{ ID, Incarnation string }
	if err := json.Unmarshal([]byte(c.do("jobs create $FLAGS --queue $A --payload old --label team=x --max-attempts 1 -o json")), &job); err != nil {
		c.t.Fatal(err, c.refusals)
	}
	c.vars["JOB"], c.vars["EXECUTION"] = job.ID, fmt.Sprintf("%s~%s~%s~s~%d", c.vars["TENANT"], job.ID, job.Incarnation, due.UnixMilli())
}

func (c *kindCell) expand(line string) string {
	return os.Expand(line, func(name string) string { return c.vars[name] })
}

func (c *kindCell) do(line string) string { return c.pipe("", line) }

func (c *kindCell) pipe(stdin, line string) string {
	stdout, stderr, code := c.run(stdin, words(c.expand("--tenant $TENANT "+line))...)
	if code != exit.OK {
		c.refusals += fmt.Sprintf("exit %d: %s", code, stderr)
	} else if strings.Contains(stderr, "Warning") {
		c.warnings += stderr
	}
	return stdout
}

// work serves both queues until after the job's time, and returns what the worker got, sorted.
func (c *kindCell) work(outcome error) []string {
	var got launch.Log
	config := client.WorkerConfig{Queues: []string{c.vars["A"], c.vars["B"]}, Logger: slog.New(slog.DiscardHandler)}
	defer c.Work(config, func(_ context.Context, e *client.Execution) ([]byte, error) {
		fmt.Fprintf(&got, "%.1s:%s\n", e.Queue, e.Payload)
		return nil, outcome
	})()
	c.Advance(2 * time.Second)
	return slices.Sorted(strings.FieldsSeq(got.String()))
}

func (c *kindCell) expectRuns(runs string) {
	c.t.Helper()
	if strings.Contains(c.vars["FLAGS"], "--steps-file") {
		runs += " " + runs // once for each step
	}
	if got, want := c.work(nil), slices.Sorted(strings.FieldsSeq(runs)); !slices.Equal(got, want) {
		c.t.Errorf("workers got %q, want %q", got, want)
	}
}

// expectText checks that got contains want, or is empty if want is. It ignores spaces, which vary in JSON.
func (c *kindCell) expectText(got, want string) {
	c.t.Helper()
	if want == "" && got != "" || !strings.Contains(strings.ReplaceAll(got, " ", ""), strings.ReplaceAll(want, " ", "")) {
		c.t.Errorf("want %q, got:\n%s", want, got)
	}
}

// expectOutcome checks the messages and the effect of an operation. One that is refused must have none.
func (c *kindCell) expectOutcome(runs string, e kindException) {
	c.t.Helper()
	c.expectText(c.refusals, e.refuses)
	c.expectText(c.warnings, e.warns)
	if e.refuses != "" {
		runs = c.pendingRuns
	}
	c.expectRuns(cmp.Or(e.runs, runs))
}
