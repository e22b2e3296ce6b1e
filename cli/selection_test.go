package cli

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/selection"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testnet"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// failAll fails the ready executions of a queue in a handler named after it. Those whose job has "dead" in its id are not retried.
func (s realServer) failAll(queue string) {
	s.t.Helper()
	workers := carillonv1connect.NewWorkerServiceClient(testnet.RPCClient(http.DefaultClient, "http://"+s.Addr))
	for {
		claim := &v1.ClaimRequest{Worker: "w", Queues: []string{queue}, MaxExecutions: 100}
		res, err := workers.Claim(s.t.Context(), claim)
		if err != nil {
			s.t.Fatal(err)
		}
		if len(res.Leases) == 0 {
			return
		}
		for _, l := range res.Leases {
			failed := &v1.Failed{
				Error: "no " + queue, ErrorType: "KeyError", ErrorLocation: queue + ".py:7", NonRetryable: strings.Contains(l.JobId, "dead"),
				RetryAfter: durationpb.New(24 * time.Hour),
			}
			_, err := workers.CompleteExecution(s.t.Context(), &v1.CompleteExecutionRequest{
				Id: l.ExecutionId, LeaseToken: l.LeaseToken, Outcome: &v1.CompleteExecutionRequest_Failed{Failed: failed},
			})
			if err != nil {
				s.t.Fatal(err)
			}
		}
	}
}

// selectingCommands are the commands that select executions, each with a part of the ids of the jobs that it applies to. Those that
// change something come last.
var selectingCommands = []struct{ name, args, appliesTo string }{
	{"executions list", "", ""},
	{"executions failures", "", ""},
	{"executions groups", "", ""},
	{"jobs history", "a-dead", "a-dead"},
	{"dead-letters list", "", "dead"},
	{"dead-letters groups", "", "dead"},
	{"dead-letters export", "", "dead"},
	{"dead-letters purge", "--dry-run", "dead"},
	{"executions cancel", "--dry-run", "retry"},
	{"executions retry", "", "retry"},
	{"dead-letters requeue", "", "dead"},
}

// countIn returns how many executions the JSON output of a command reports.
func countIn(t *testing.T, out string) (n int) {
	for decoder := json.NewDecoder(strings.NewReader(out)); decoder.More(); {
		var doc struct {
			Executions, Failures, DeadLetters []any
			Groups                            []struct{ Count json.Number }
			Count, DoneCount                  json.Number
			JobID                             string
		}
		if err := decoder.Decode(&doc); err != nil {
			t.Fatalf("%v in %s", err, out)
		}
		numbers := []json.Number{doc.Count, doc.DoneCount}
		for _, g := range doc.Groups {
			numbers = append(numbers, g.Count)
		}
		for _, number := range numbers {
			count, _ := strconv.Atoi(cmp.Or(string(number), "0"))
			n += count
		}
		n += len(doc.Executions) + len(doc.Failures) + len(doc.DeadLetters) + min(len(doc.JobID), 1)
	}
	return n
}

func TestEveryFilterSelectsTheSameInEveryCommand(t *testing.T) {
	const a, b = "a-dead a-retry", "b-dead b-retry"
	cases := []struct{ flags, jobs string }{
		{"--queue a", a}, {"--task task-a", a}, {"--handler task-b", b}, {"--label team=a", a}, {"--prefix a-", a},
		{"--job a-dead", "a-dead"}, {"--job a-retry", "a-retry"}, {"--error-contains 'no a'", a}, {"--group GROUP", a},
		{"--failing --kind schedule", a + " " + b},
		{"--failing --before 30m", a}, {"--failing --since 30m", b}, {"--sequence-key b-dead", "b-dead"},
		{"--sequence-key b-retry", "b-retry"}, {"--state dead --kind schedule", "a-dead b-dead"},
		{"--state retrying --task task-b", "b-retry"},
		{"--kind schedule --queue a", a}, {"--kind trigger", ""}, {"--suspended", ""}, {"--dead-reason failed --queue a", "a-dead"},
		{"--dead-reason poisoned", ""}, {"--task task-a --queue b", ""},
	}
	s := startReal(t)
	for _, queue := range []string{"a", "b"} {
		s.Advance(time.Hour)
		for tenant := range cases {
			for _, id := range []string{queue + "-dead", queue + "-retry"} {
				create := fmt.Sprintf("jobs create --tenant t%d --id %s --queue %s --label team=%[3]s --header handler=task-%[3]s",
					tenant, id, queue)
				if queue == "b" {
					create += " --sequence-key " + id
				}
				s.must(words(create)...)
			}
		}
		s.Advance(time.Second)
		s.failAll(queue)
	}
	group := strings.Fields(strings.Split(s.must(words("executions groups --tenant t0 --task task-a")...), "\n")[1])[0]
	for tenant, c := range cases {
		for _, command := range selectingCommands {
			line := fmt.Sprintf("%s %s --tenant t%d -o json %s", command.name, command.args, tenant,
				strings.Replace(c.flags, "GROUP", group, 1))
			want := len(slices.DeleteFunc(strings.Fields(c.jobs), func(job string) bool {
				return !strings.Contains(job, command.appliesTo)
			}))
			out, errs, code := s.run("", words(line)...)
			isRefused := strings.Contains(errs, "excludes all") || strings.Contains(errs, "selects no dead letters")
			if got := countIn(t, out); got != want || code != exit.OK && !isRefused {
				t.Errorf("%s: exit %d and %d executions, want %d\n%s%s", line, code, got, want, out, errs)
			}
		}
	}
	for _, flag := range selection.Flags() {
		isTested := func(c struct{ flags, jobs string }) bool { return slices.Contains(words(c.flags), "--"+flag.Name) }
		if !slices.ContainsFunc(cases, isTested) {
			t.Errorf("--%s has no case", flag.Name)
		}
	}
	walkCommands("carillon", newApp("carillon", client.New).Commands, func(name string, c *cli.Command) {
		name = strings.TrimPrefix(name, "carillon ")
		hasQueue := slices.ContainsFunc(c.Flags, func(f cli.Flag) bool { return f.Names()[0] == "queue" })
		isListed := slices.ContainsFunc(selectingCommands, func(c struct{ name, args, appliesTo string }) bool { return c.name == name })
		if hasQueue && !isListed && (strings.HasPrefix(name, "executions ") || strings.HasPrefix(name, "dead-letters ")) {
			t.Errorf("%s selects executions, and is not in selectingCommands", name)
		}
	})
}

func TestAFailureLeadsToItsLineAndItsGroup(t *testing.T) {
	s := startReal(t)
	for _, id := range []string{"dead", "retry"} {
		s.must(words("jobs create --queue mail --header handler=send --id " + id)...)
	}
	s.Advance(time.Second)
	s.failAll("mail")
	const failure = `no mail \(KeyError at mail.py:7\)`
	s.expectLines("executions groups", "GROUP RETRYING DEAD FIRST LAST TASK ERROR", `[0-9a-f]{16} 1 1 \S+ \S+ send `+failure)
	s.expectLines("dead-letters groups", `[0-9a-f]{16} 1 failed \S+ mail \S+ send `+failure)
	s.expectLines("dead-letters list", ".* WORKER RAN ERROR NAME", ".* w 0s "+failure+` dead \(send\)`)
	s.expectLines("executions failures", ".* w 0s "+failure+` retry \(send\)`)
	s.expectLines("jobs history retry", ".* w 0s "+failure)
	for _, job := range []string{"dead", "retry"} {
		s.expect("", "jobs explain "+job, exit.OK, "KeyError at mail.py:7")
		id := strings.Fields(strings.Split(s.must(words("executions list --job "+job)...), "\n")[1])[0]
		s.expectLines("executions get "+id, "error type KeyError", "error location mail.py:7")
	}
	group := strings.Fields(strings.Split(s.must(words("executions groups")...), "\n")[1])[0]
	s.expectLines("executions cancel --group "+group, "cancelled 1")
	s.expectLines("dead-letters requeue --group "+group, "requeued 1")
	s.expectLines("executions list", `\S+~dead~\S+ mail ready .*`, `\S+~retry~\S+ mail cancelled .*`)
	s.expectLines("dead-letters purge --reason poisoned --dry-run", "would be purged 0")
	s.expect("", "executions cancel --failing=false", exit.Usage, "ID is missing")
	s.expect("", "dead-letters purge --failing", exit.Usage, "add --all")
	s.expect("", "dead-letters requeue --state dead", exit.Usage, "add --all")
}

func TestTablesBeginWithTheLatestRunAndJSONWithTheOldest(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --id minutely --every 1m")...)
	var times []string
	stop := s.Work(client.WorkerConfig{Queues: []string{"default"}}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		times = append(times, e.NominalTime.UTC().Format("2006-01-02T15:04:05"))
		return nil, nil
	})
	s.Advance(30 * time.Minute)
	stop()
	oldest, latest := times[0], times[len(times)-1]
	for command, line := range map[string]int{
		"jobs history minutely": 1, "jobs history minutely --state succeeded": 1, "executions list": 1, "executions list --task minutely": 1,
		"jobs occurrences minutely": 2, // after the next one
	} {
		for _, limit := range []string{" --limit 10", " --limit 0"} {
			if out := s.must(words(command + limit)...); !strings.Contains(strings.Split(out, "\n")[line], latest) {
				t.Errorf("%s%s does not begin with %s:\n%s", command, limit, latest, out)
			}
		}
		if out := s.must(words(command + " --limit 10 -o json")...); !strings.Contains(out, oldest) || strings.Contains(out, latest) {
			t.Errorf("the JSON of %s has changed its order:\n%s", command, out)
		}
	}
	s.expect("", "jobs history minutely --limit 1 --newest-first -o json", exit.OK, latest)
}
