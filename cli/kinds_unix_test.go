//go:build unix

package cli

import (
	"os"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
)

// jobKinds has the flags that create each kind of job. Each is first due at $TIME, in the queue a, with the payload "old".
var jobKinds = []jobKind{
	{"one-shot", "--at $TIME"},
	{"recurring", "--every 10000h --anchor $TIME"},
	{"unique", "--at $TIME --unique-key k"},
	{"debounced", "--at $TIME --debounce-key k"},
	{"in a sequence", "--at $TIME --sequence-key k"},
	{"workflow", "--at $TIME --steps-file steps.yaml"},
	{"recurring workflow", "--every 10000h --anchor $TIME --steps-file steps.yaml"},
	{"debounced workflow", "--at $TIME --debounce-key k --steps-file steps.yaml"},
	{"workflow in a sequence", "--at $TIME --sequence-key k --steps-file steps.yaml"},
	// See durableKinds.
	{"suspended", "--at $TIME"},
	{"child", "--at $TIME"},
}

// jobOperations says what each operation does to a plain job at some stages: the runs that workers get afterwards, as queue:payload.
var jobOperations = []jobOperation{
	{"update payload", "waiting due", "a:new", runLine("jobs update $JOB --payload new")},
	{"update queue", "waiting due", "b:old", runLine("jobs update $JOB --queue $B")},
	{"create again", "waiting due", "a:new a:old", runLine("jobs create $FLAGS --queue $A --payload new")},
	{"pause", "waiting due", "a:old", holdsUntil("jobs pause $JOB", "jobs resume $JOB")},
	{"pause by label", "waiting due", "a:old", holdsUntil("pause create --id $A --label team=x", "pause delete $A")},
	{"pause queue", "due", "a:old", holdsUntil("queues pause $A", "queues resume $A")},
	{"cancel", "waiting due", "", runLine("executions cancel $EXECUTION")},
	{"cancel by filter", "waiting due", "", runLine("executions cancel --queue $A --label team=x")},
	{"delete", "waiting due", "", runLine("jobs delete $JOB")},
	{"delete by filter", "waiting due", "", runLine("jobs delete --queue $A --label team=x")},
	{"signal", "waiting due", "a:old", signals("jobs signal $JOB approved")},
	{"signal by id", "waiting due", "a:old", signals("executions signal $EXECUTION approved")},
	{"trigger", "succeeded dead", "a:old", runLine("jobs trigger $JOB")},
	{"requeue", "dead", "a:old", runLine("dead-letters requeue $EXECUTION")},
	{"requeue by filter", "dead", "a:old", runLine("dead-letters requeue --queue $A")},
	{"requeue elsewhere", "dead", "b:old", runLine("dead-letters requeue $EXECUTION --to-queue $B")},
	{"purge by filter", "dead", "", func(c *kindCell) {
		c.do("dead-letters purge --queue $A")
		c.do("dead-letters requeue --all")
	}},
	{"export and apply", "waiting due", "a:old", func(c *kindCell) {
		c.expectText(c.pipe(c.do("jobs export $JOB"), "apply -f -"), "1 unchanged")
	}},
	{"export, edit and apply", "waiting due", "b:old", func(c *kindCell) {
		c.pipe(strings.ReplaceAll(c.do("jobs export $JOB"), c.vars["A"], c.vars["B"]), "apply -f -")
	}},
	{"export, delete and apply", "waiting", "a:old", func(c *kindCell) {
		file := c.do("jobs export")
		c.do("jobs delete $JOB")
		c.pipe(file, "apply -f -")
	}},
	{"explain", "waiting", "a:old", func(c *kindCell) { c.expectText(c.do("jobs explain $JOB"), c.waitReason) }},
	{"explain", "due", "a:old", linePrints("jobs explain $JOB", "no-worker")},
	{"explain", "dead", "", func(c *kindCell) { c.expectText(c.do("jobs explain $JOB"), c.deadAdvice) }},
	{"count jobs", "waiting due", "a:old", linePrints("jobs delete --queue $A --dry-run -o json", `"doneCount": "1"`)},
	{"count backlog", "due", "a:old", linePrints("queues get $A -o json", `"ready": "1"`)},
	{"count dead letters", "dead", "", linePrints("dead-letters groups -o json", `"count": "1"`)},
	{"notify", "dead", "", func(c *kindCell) {
		c.follow(c.expand(`notify --tenant $TENANT --queue $A --consumer $A --since 1h --state-dir $A --notify-command 'cat >> $A.txt'`))
		awaitText(c.t, errOfKindCell.Error(), func() string {
			text, _ := os.ReadFile(c.expand("$A.txt")) // it may not exist yet
			return string(text)
		})
	}},
}

// kindExceptions lists where the jobs that have a flag differ from a plain job. The first match counts.
var kindExceptions = []kindException{
	{flag: "--sequence-key", in: "update queue|requeue elsewhere|trigger|edit and apply", refuses: "sequence"},
	{flag: "--steps-file", in: "requeue elsewhere", refuses: "workflow"},
	{flag: "--debounce-key", in: "requeue elsewhere", refuses: "its key would not apply"},
	{flag: "--(unique|debounce)-key", in: "update queue|trigger", refuses: "its key would not apply"},
	{flag: "--(unique|debounce)-key", in: "edit and apply", refuses: "its key would not apply", warns: "will have no key"},
	{flag: "--(unique|debounce)-key", in: "export", warns: "will have no key"},
	// This is what the keys are for.
	{flag: "--unique-key", in: "create again", runs: "a:old"},
	{flag: "--debounce-key", in: "create again", runs: "a:new"},
	// An occurrence has no execution until it is due, and then keeps its payload. A new recurring job has no past occurrences.
	{flag: "--every", in: "(cancel|signal by id) when waiting", refuses: "no execution"},
	{flag: "--every", in: "cancel by filter when waiting|(update payload|create again) when due", runs: "a:old"},
	// A signal is for one handler.
	{flag: "--every", in: "signal when", refuses: "recurring"},
	{flag: "--steps-file", in: "signal", refuses: "workflow run"},
	// A suspended job has started, so it keeps its definition, and an export of all jobs leaves it out.
	{flag: "suspended", in: "update|edit and apply", refuses: "has started"},
	{flag: "suspended", in: "delete and apply", refuses: "contain no jobs", runs: noRuns},
}

func TestEveryOperationWorksOnEveryKindOfJob(t *testing.T) {
	testtier.Slow(t)
	t.Chdir(t.TempDir())
	saveText(t, "steps.yaml", "[{name: first}, {name: last, after: [first]}]")
	for _, kind := range jobKinds {
		t.Run(kind.name, func(t *testing.T) {
			s := startReal(t)
			for _, op := range jobOperations {
				for stage := range strings.FieldsSeq(op.stages) {
					name := op.name + " when " + stage
					t.Run(name, func(t *testing.T) {
						c := newKindCell(realServer{s.Server, t}, kind, stage)
						op.do(c)
						c.expectOutcome(op.runs, exceptionFor(kind, name))
					})
				}
			}
		})
	}
}

func runLine(line string) func(*kindCell) { return func(c *kindCell) { c.do(line) } }

func linePrints(line, want string) func(*kindCell) {
	return func(c *kindCell) { c.expectText(c.do(line), want) }
}

func signals(line string) func(*kindCell) {
	return func(c *kindCell) {
		if c.do(line); c.refusals == "" {
			c.expectText(c.do("executions journal $EXECUTION"), "approved")
		}
	}
}

func holdsUntil(pause, resume string) func(*kindCell) {
	return func(c *kindCell) {
		c.do(pause)
		c.expectRuns("")
		c.do(resume)
	}
}
