//go:build sdks

package sdk

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// nightlyFile has no handler headers, so the workers route its steps by name. The lease outlasts an election on a loaded machine.
const nightlyFile = `id: nightly
queue: go
schedule: {cron: "0 %d * * *", zone: UTC}
overlap: skip
lease: 60s
payloadJson: {gate: %q, card: %q}
steps:
  - {name: list}
  - {name: charge, after: [list], forEach: list, parallelism: %d, queue: python}
  - {name: report, after: [charge], payloadFrom: [charge], queue: shell}
`

// When the leader dies, the first four items have succeeded, the next four are running, and the rest have not started.
const (
	accounts        = 20
	parallelism     = 4
	firstGated      = 4
	cardlessAccount = 13
)

// account is an item of the step "charge", which is in program.py.
type account struct {
	Name string `json:"name"`
	// Gate, if set, is a file that the step waits for.
	Gate string `json:"gate"`
	// Card, if set, is a file without which the step fails permanently.
	Card string `json:"card"`
}

func accountName(i int) string { return fmt.Sprint("account-", i) }

// listAccounts is the step "list", which runs in the Go SDK's program. The job's payload names the files.
func listAccounts(_ context.Context, e *client.Execution, files account) ([]account, error) {
	report(event{Type: "started", Name: "list", Attempt: e.Attempt})
	list := make([]account, accounts)
	for i := range list {
		if list[i].Name = accountName(i); i >= firstGated {
			list[i].Gate = files.Gate
		}
	}
	list[cardlessAccount].Card = files.Card
	return list, nil
}

func TestANightlyWorkflowSurvivesALeadersDeathAndResumesAfterARequeue(t *testing.T) {
	// Not parallel: two nodes that compete with all the scenarios' processes could lose their quorum.
	nodes, servers := startCluster(t)
	o, address := observe(t, nodes...), strings.Join(nodes, ",")
	proceed, card := newGate(t), newGate(t)
	jobFile, reports := filepath.Join(t.TempDir(), "nightly.yaml"), filepath.Join(t.TempDir(), "reports")
	hour := time.Now().UTC().Add(12 * time.Hour).Hour() // so that only the trigger starts a run
	check(t, os.WriteFile(jobFile, fmt.Appendf(nil, nightlyFile, hour, proceed, card, parallelism), 0o600))
	runCLI(t, address, "apply", "-f", jobFile)

	lister := languageNamed("go").work(t, address, "go", 1, time.Hour)
	charger := languageNamed("python").work(t, address, "python", accounts, time.Hour)
	startCommand(t, exec.Command(testserver.Binary(t), "work", "--addr", address, "--queue", "shell", "--",
		"sh", "-c", `echo "charged $(cat)" | tee -a "$0"`, reports))
	run, err := o.client.TriggerJob(t.Context(), &carillonv1.TriggerJobRequest{Id: "nightly"})
	check(t, err)

	for i := range firstGated + parallelism {
		charger.awaitEvent(accountName(i), "started")
	}
	o.expectSteps(run, "RUNNING: list SUCCEEDED 1/1, charge RUNNING 4/20, report PENDING 0/0")
	check(t, servers[o.leaderOf("nightly")].Kill())
	proceed.open(t)

	for i := range accounts {
		charger.awaitEvent(accountName(i), "started")
	}
	if e := o.awaitRun(run); !strings.Contains(e.GetError(), fmt.Sprintf("item %d has no card", cardlessAccount)) {
		t.Errorf("the run's error is %q", e.GetError())
	}
	o.expectSteps(run, "DEAD: list SUCCEEDED 1/1, charge FAILED 19/20, report SKIPPED 0/0")
	o.expectDeadLetters(run)

	card.open(t)
	runCLI(t, address, "dead-letters", "requeue", run)
	result := o.awaitRun(run).GetResult()
	o.expectSteps(run, "SUCCEEDED: list SUCCEEDED 1/1, charge SUCCEEDED 20/20, report SUCCEEDED 1/1")
	o.expectDeadLetters()

	const want = `charged {"count":20}` + "\n"
	if written, err := os.ReadFile(reports); string(written) != want || string(result) != want {
		t.Errorf("the shell step wrote %q (%v) and the run returned %q, want %q", written, err, result, want)
	}
	lister.stop()
	charger.stop()
	lister.expectEvents("list", "started")
	for i := range accounts {
		if i == cardlessAccount {
			charger.expectEvents(accountName(i), "started", "started", "returned")
		} else {
			charger.expectEvents(accountName(i), "started", "returned")
		}
	}
}

func languageNamed(name string) language {
	return languages[slices.IndexFunc(languages, func(l language) bool { return l.name == name })]
}

func runCLI(t *testing.T, address string, args ...string) {
	t.Helper()
	cmd := exec.Command(testserver.Binary(t), append(args, "--addr", address, "--timeout", hangTimeout.String())...)
	if output, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v\n%s", cmd, err, output)
	}
}

// expectEvents is like expectCalls without attempt numbers, because a lease that never reached the worker can use up an attempt.
func (p *process) expectEvents(name string, want ...string) {
	p.t.Helper()
	if got := p.eventsOf(name); !slices.EqualFunc(got, want, func(e event, eventType string) bool { return e.Type == eventType }) {
		p.t.Errorf("the handler of %s: got %v, want %v", name, got, want)
	}
}

// leaderOf returns the name of the node that leads a job's shard.
func (o observer) leaderOf(id string) (leader string) {
	o.t.Helper()
	slot := uint32(keys.Slot("default", id))
	await(o.t, "the job's shard has a leader", func() bool {
		cluster, err := o.client.GetCluster(o.t.Context(), &carillonv1.GetClusterRequest{})
		check(o.t, err)
		for _, shard := range cluster.GetShards() {
			if shard.GetEstablished() && shard.GetSlots().GetFirst() <= slot && slot <= shard.GetSlots().GetLast() {
				leader = shard.GetLeader()
			}
		}
		return leader != ""
	})
	return leader
}

func (o observer) awaitRun(id string) *carillonv1.Execution {
	o.t.Helper()
	ctx, cancel := context.WithTimeout(o.t.Context(), hangTimeout)
	defer cancel()
	e, err := o.client.WaitExecution(ctx, &carillonv1.GetExecutionRequest{Id: id})
	if err != nil {
		o.t.Fatalf("the run did not end: %v\n%s", err, o.progress(id))
	}
	return e
}

func (o observer) expectSteps(run, want string) {
	o.t.Helper()
	if got := o.progress(run); got != want {
		o.t.Fatalf("the run: got %q, want %q", got, want)
	}
}

// progress describes a run's state, and each step's state and successful items, like "RUNNING: list SUCCEEDED 1/1, charge RUNNING 2/5".
func (o observer) progress(run string) string {
	o.t.Helper()
	page, err := o.client.ListStepsPage(o.t.Context(), &carillonv1.ListStepsRequest{Id: run})
	check(o.t, err)
	var steps []string
	for _, s := range page.GetSteps() {
		state := strings.TrimPrefix(s.GetState().String(), "STEP_STATE_")
		steps = append(steps, fmt.Sprintf("%s %s %d/%d", s.GetName(), state, s.GetSucceeded(), s.GetItems()))
	}
	return strings.TrimPrefix(page.GetRun().GetState().String(), "EXECUTION_STATE_") + ": " + strings.Join(steps, ", ")
}

func (o observer) expectDeadLetters(want ...string) {
	o.t.Helper()
	var got []string
	dead := &carillonv1.ListExecutionsRequest{State: carillonv1.ExecutionState_EXECUTION_STATE_DEAD}
	for e, err := range o.client.ListExecutions(o.t.Context(), dead) {
		check(o.t, err)
		got = append(got, e.GetId())
	}
	if !slices.Equal(got, want) {
		o.t.Errorf("the dead letters are %q, want %q", got, want)
	}
}
