package cli

import (
	"context"
	"errors"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const billingSteps = `steps:
  - {name: list}
  - {name: charge, after: [list], forEach: list, parallelism: 200}
  - {name: report, after: [charge], payloadFrom: [charge], queue: mail}
  - {name: alert, after: [report], when: failed}
`

const billingFile = `id: billing
queue: billing
schedule: {cron: "0 2 * * *", zone: Europe/Berlin}
overlap: skip
` + billingSteps

// prints runs a command line, checks its exit code and that its output matches each pattern, and returns its standard output.
func (s realServer) prints(stdin, line string, code int, patterns ...string) string {
	s.t.Helper()
	out, errs, got := s.run(stdin, strings.Fields(line)...)
	s.t.Logf("%s\n%s%s", line, out, errs)
	if got != code {
		s.t.Errorf("%s: exit %d, want %d", line, got, code)
	}
	for _, pattern := range patterns {
		if !regexp.MustCompile(pattern).MatchString(out + errs) {
			s.t.Errorf("%s: the output does not match %s", line, pattern)
		}
	}
	return out
}

func TestAWorkflowFileIsAppliedComparedAndExported(t *testing.T) {
	s := startReal(t)
	s.prints(billingFile, "apply -f -", exit.OK, "1 created")
	s.prints(billingFile, "apply -f -", exit.OK, "1 unchanged")
	s.prints("", "jobs get billing", exit.OK, `step charge +after list; for each of list; parallelism 200\n`)

	edited := strings.Replace(billingFile, "200", "50", 1) + `  - {name: tidy, payloadText: "", retry: {firstDelay: 5s}}`
	s.prints(edited, "apply -f - --dry-run", exit.OK, `steps +\(none\) → tidy`, `steps.charge.parallelism +200 → 50`, `steps.tidy.payload +\(none\) → ""`)
	s.prints(edited, "apply -f -", exit.OK, "1 updated")
	s.prints("", "jobs get billing", exit.OK, `retry first after 5s\n`)
	for _, format := range []string{"table", "json"} {
		s.prints(s.must("jobs", "export", "-o", format), "apply -f -", exit.OK, "1 unchanged")
	}
	s.prints(strings.Replace(billingFile, "200", "2000", 1), "apply -f -", exit.Usage, `step "charge"`)

	s.prints(`[{"name": "a"}, {"name": "b"}]`, "jobs update billing --steps-file -", exit.OK, `step a .*\nstep b `)
	for file, want := range map[string]string{
		"": "has no steps", billingFile: "carillon apply", "- {name: a}\n- {name: b, after: [b]}": "-:2: steps.b.after forms a cycle",
		strings.Repeat("- {name: a}\n", 200): "-:101: steps.a exceeds the limit",
	} {
		s.prints(file, "jobs update billing --steps-file -", exit.Usage, want)
	}
	if out := s.must("jobs", "update", "billing", "--clear", "steps"); strings.Contains(out, "step ") {
		t.Errorf("the steps remain:\n%s", out)
	}
}

func TestAFailedWorkflowRunIsInspectedAndRequeued(t *testing.T) {
	s := startReal(t)
	s.prints(billingSteps, "jobs create --id billing --steps-file -", exit.OK)
	s.Advance(time.Second)
	s.prints("", "jobs wait billing --wait-timeout 0s", exit.NotFinished, "it is running", `steps +carillon executions steps `)
	s.prints("", "executions list --kind step", exit.OK, `list.* ready`)
	s.prints("", "executions list --state running", exit.OK, `billing.* running`)
	var isRepaired atomic.Bool
	s.Work(client.WorkerConfig{Queues: []string{"default", "mail"}, QuietFailures: true}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		switch {
		case e.Step == "list":
			return []byte("3"), nil
		case string(e.Payload) == "1" && !isRepaired.Load():
			return nil, client.NonRetryable(errors.New("declined"))
		}
		return e.Payload, nil
	})
	s.prints("", "jobs wait billing", exit.Unsuccessful, "declined")
	run := strings.Fields(strings.Split(s.prints("", "dead-letters list", exit.OK, "charge"), "\n")[1])[0]
	s.prints("", "executions steps "+run, exit.OK, `error +step charge failed`, `charge +failed +list +default +2/3 +0 +1 `,
		`report +skipped`, `charge +1 +dead .*declined`)
	s.prints("", "executions steps -o json --limit 1 "+run, exit.OK, "more than 1 results")
	s.prints("", "executions logs "+run, exit.Precondition, "carillon executions steps ")

	var res carillonv1.ListStepsResponse
	out := s.must("executions", "steps", run, "--step", "charge", "--failed", "-o", "json")
	if err := protojson.Unmarshal([]byte(out), &res); err != nil || len(res.Executions) != 1 || len(res.Steps) != 4 || res.Run.GetId() != run {
		t.Fatalf("%v\n%s", err, out)
	}
	s.prints("", "executions get "+res.Executions[0].Id, exit.OK, `kind +step\n`, `run +`+run+`\nstep +charge\nitem +1\n`)
	s.prints("", "dead-letters requeue "+res.Executions[0].Id, exit.Precondition, "its run")

	isRepaired.Store(true)
	s.prints("", "dead-letters requeue --repeat-step nope "+run, exit.Precondition, `no step "nope"`)
	for _, selection := range []string{run, "--job billing"} {
		s.prints("", "dead-letters requeue "+selection, exit.Precondition, `step "alert" has already run`)
	}
	s.must("dead-letters", "requeue", run, "--use-current-definition", "--keep-step", "charge")
	s.prints("", "jobs wait billing --raw", exit.OK, `^\{"count":3\}$`)
	s.prints("", "jobs history billing", exit.OK, `succeeded .*\n +- .*requeued.*adopted job version.*kept charge`)
}
