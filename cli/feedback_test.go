package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
)

func TestAQueueBetweenTwoJobsIsIdle(t *testing.T) {
	s := startReal(t)
	s.expect("", "queues get mail", exit.NotFound)
	s.must(words("jobs create --queue later --in 1h")...)
	s.expect("", "queues get later", exit.OK, "later")

	s.must(words("jobs create --queue mail")...)
	ran := make(chan struct{})
	stop := s.Work(client.WorkerConfig{Queues: []string{"mail"}}, func(context.Context, *client.Execution) ([]byte, error) {
		close(ran)
		return nil, nil
	})
	s.Advance(time.Second)
	<-ran
	s.Advance(time.Second) // it returns when the worker is waiting again
	s.expect("", "queues list --count-all", exit.OK, "mail")
	stop()
	s.expect("", "queues get mail --count-all", exit.OK, "mail")
	s.expect("", "queues get mial", exit.NotFound)
}

func TestAWorkflowWithAGeneratedIDIsNamedAfterItsSteps(t *testing.T) {
	s := startReal(t)
	steps := []client.Step{{Name: "extract"}, {Name: "load", After: []string{"extract"}}}
	receipt, err := s.Client().Create(t.Context(), client.Job{Steps: steps})
	if err != nil {
		t.Fatal(err)
	}
	for range 2 { // before and after it has fired
		s.expect("", "jobs list", exit.OK, "extract, load")
		s.expect("", "jobs get "+receipt.ID, exit.OK, "extract, load")
		s.Advance(time.Second)
	}
	s.expect("", "executions list --state ready", exit.OK, "extract, load / extract")
}

func TestEveryCommandThatTakesACronExpressionWarnsOfEitherDay(t *testing.T) {
	const line = "0 22 1-7 * SAT"
	s := startReal(t)
	s.must(words("jobs create --id plain --cron @daily")...)
	job := `{"id":"%s","schedule":{"cron":"` + line + `"}}`
	for _, c := range []struct {
		stdin string
		args  []string
	}{
		{"", []string{"jobs", "create", "--cron", line}},
		{"", []string{"jobs", "create", "--cron", "@daily", "--exclude-cron", line}},
		{"", []string{"jobs", "update", "plain", "--cron", line}},
		{"", []string{"schedule", "preview", "--cron", line}},
		{strings.Replace(job, "%s", "planned", 1), words("apply -f - --dry-run")},
		{strings.Replace(job, "%s", "applied", 1), words("apply -f -")},
		{strings.Replace(job, "%s", "imported", 1), words("jobs import -")},
	} {
		if _, errs, code := s.run(c.stdin, c.args...); code != exit.OK || !strings.Contains(errs, "SAT#1") {
			t.Errorf("%q: exit %d, and no advice in %q", c.args, code, errs)
		}
	}
	if _, errs, code := s.run("", "jobs", "create", "--cron", line, "--cron-dialect", "standard"); code != exit.OK || errs != "" {
		t.Errorf("with the standard dialect: exit %d, %q", code, errs)
	}
	for _, stdin := range []string{
		line + " report\n",
		"apiVersion: batch/v1\nkind: CronJob\nmetadata: {name: a}\nspec:\n  schedule: " + line +
			"\n  jobTemplate: {spec: {template: {spec: {containers: [{name: a, image: a}]}}}}\n",
	} {
		var out, errs strings.Builder
		Run(t.Context(), words("carillon convert --zone UTC -"), strings.NewReader(stdin), &out, &errs)
		if !strings.Contains(errs.String(), "SAT#1") {
			t.Errorf("convert gives no advice for %q: %s", stdin, &errs)
		}
	}
}

func TestErrorsQuoteWholeCharacters(t *testing.T) {
	s := startReal(t)
	long := "a" + strings.Repeat("é", 100)
	for _, c := range []struct{ stdin, command, want string }{
		{"", "jobs create --queue café", `"é" at position 3`},
		{"", "jobs create --id " + long, `"é" at position 1`},
		{"", "jobs create --content-type 🔔", `"🔔" at position 0`},
		{"", "jobs create --payload-json [1,“a”]", `'“'`},
		{"", "jobs create --cron " + long, `é…"`},
		{"", "jobs create --header " + long + "=x", `é", which`},
		{`{"payloadJson":["è",é]}`, "jobs import -", `'é'`},
		{`{"id":"è","queue":é}`, "apply -f -", `é`},
	} {
		out, errs, code := s.run(c.stdin, strings.Fields(c.command)...)
		if text := out + errs; code == exit.OK || !strings.Contains(text, c.want) || strings.Contains(text, `\x`) {
			t.Errorf("%s: exit %d, want %s in %s", c.command, code, c.want, text)
		}
	}
}

func TestMovingOnToTheNextAddressIsNotReported(t *testing.T) {
	s := startReal(t)
	down := testserver.Addr(t)
	var out, errs strings.Builder
	code := Run(t.Context(), words("carillon jobs create --addr "+down+","+s.Addr), strings.NewReader(""), &out, &errs)
	if code != exit.OK || errs.Len() > 0 {
		t.Errorf("exit %d: %s", code, &errs)
	}
}
