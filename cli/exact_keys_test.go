package cli

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
)

func startWithExactQueue(t *testing.T) realServer {
	s := startReal(t)
	out := s.expect("", "queues create mail --key-concurrency 1 --exact-key-limits", exit.OK, "exact key limits", "1 cluster-wide")
	if strings.Contains(out, "{tag}") {
		t.Errorf("a new queue got a warning:\n%s", out)
	}
	return s
}

func TestAnExactQueueTagsAJobOrRefusesIt(t *testing.T) {
	s := startWithExactQueue(t)
	s.wantLine("queues list", exit.OK, `key-concurrency=1,exact-key-limits`)
	s.wantLine("queues get mail -o json", exit.OK, `"exactKeyLimits": +true`)
	const create = "jobs create --queue mail --fairness-key k "
	for _, flags := range []string{
		"", "--idempotency-key a", "--every 1h", "--id a --tag-id", "--id {k}b", "--unique-key k", "--debounce-key k --in 1h", "--sequence-key k",
	} {
		if out := s.expect("", create+flags, exit.OK, "{k}"); strings.Contains(out, "{tag}") {
			t.Errorf("%q got a warning:\n%s", flags, out)
		}
	}
	for _, id := range []string{"a", "{other}a", "Customer123456789012"} {
		s.expect("", create+"--id "+id, exit.Usage, "begins with {k}", `"mail"`)
	}
	for _, flags := range []string{"--unique-key u", "--debounce-key d --in 1h", "--sequence-key s"} {
		s.expect("", create+flags, exit.Usage, "must equal", `"mail"`)
	}
	s.must(words("jobs create --queue mail --id keyless")...)

	const workflow = `"fairnessKey": "k", "schedule": {"delay": "3600s"}, "steps": [{"name": "a"}, {"name": "b", "queue": "mail"}]}`
	for _, c := range [][4]string{
		{"POST", "/v1/jobs", "{" + workflow, `"{k}`},
		{"POST", "/v1/jobs", `{"id": "w", ` + workflow, "begins with {k}"},
		{"PUT", "/v1/jobs/w", "{" + workflow, "begins with {k}"},
		{"PUT", "/v1/jobs/w?validateOnly=true", "{" + workflow, "begins with {k}"},
	} {
		if response, _ := s.restCall(c[0], c[1], c[2]); !strings.Contains(response, c[3]) {
			t.Errorf("%q: %s", c, response)
		}
	}
}

func TestAChangeCannotPutAnUntaggedJobInAnExactQueue(t *testing.T) {
	s := startWithExactQueue(t)
	for _, id := range []string{"a", "{k}a"} {
		s.must(words("jobs create --every 1h --fairness-key k --id " + id)...)
	}
	s.expect("", "jobs update a --queue mail", exit.Usage, "begins with {k}")
	if response, _ := s.restCall("PATCH", "/v1/jobs/a", `{"steps": [{"name": "a", "queue": "mail"}]}`); !strings.Contains(response, "begins with {k}") {
		t.Errorf("adding a step: %s", response)
	}
	s.expect("", "jobs update {k}a --queue mail", exit.OK)
	s.expect("", "jobs update {k}a --fairness-key other", exit.Usage, "begins with {other}")

	s.must(words("jobs create --id fails --queue failing --fairness-key k --max-attempts 1")...)
	stop := s.Work(client.WorkerConfig{Queues: []string{"failing"}}, func(context.Context, *client.Execution) ([]byte, error) {
		return nil, errors.New("failed")
	})
	s.Advance(time.Second)
	stop()
	_, dead, _ := strings.Cut(s.must("dead-letters", "list"), "\n")
	if out, errs, code := s.run("", "dead-letters", "requeue", strings.Fields(dead)[0], "--to-queue", "mail"); code == exit.OK ||
		!strings.Contains(out+errs, "begins with {k}") {
		t.Errorf("the requeue: exit %d\n%s%s", code, out, errs)
	}
}

func TestJobsKeepTheirIdentityWhenExactKeyLimitsAreSwitched(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --queue mail --every 1h --fairness-key k --id old")...)
	create := func(i int) string {
		r, err := s.Client().Create(t.Context(), client.Job{Queue: "mail", FairnessKey: "k", IdempotencyKey: fmt.Sprint(i)})
		if err != nil {
			t.Fatal(err)
		}
		return r.ID
	}
	var ids []string
	for i, step := range [][2]string{
		{"create mail --key-concurrency 1", "--exact-key-limits"},
		{"update mail --exact-key-limits", "already in queue"},
		{"update mail --exact-key-limits=false", "shards separately"},
		{"update mail --exact-key-limits", "already in queue"},
		{"delete mail", ""},
		{"create mail --exact-key-limits", "already in queue"},
		{"update mail --clear exact-key-limits", ""},
	} {
		s.expect("", "queues "+step[0], exit.OK, step[1])
		s.must("jobs", "update", "old", "--queue", "mail", "--priority", fmt.Sprint(i))
		ids = append(ids, create(i))
		for k, want := range ids {
			if got := create(k); got != want || strings.HasPrefix(got, "{k}") != (k%2 == 1) {
				t.Errorf("after %s, create %d got %s, and at first %s", step[0], k, got, want)
			}
		}
	}
}

func TestAnExactQueueDoesNotHoldUpAutomaticSplits(t *testing.T) {
	s := startWithExactQueue(t)
	jobs := make([]client.Job, 1001)
	for i := range jobs {
		jobs[i] = client.Job{Queue: "mail", FairnessKey: "big", Schedule: client.After(time.Hour)}
	}
	s.submit(jobs...)
	s.must(words("cluster auto-split on --max-jobs 1000")...)
	s.awaitStatus(`map version +2\n`)
}
