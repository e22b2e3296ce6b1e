package cli

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// runDueJobs works the default queue for a minute, one execution at a time, and returns "id payload" for each in order.
func (s realServer) runDueJobs() (ran []string) {
	var mu sync.Mutex
	stop := s.Work(client.WorkerConfig{Queues: []string{"default"}, Concurrency: 1}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		mu.Lock()
		defer mu.Unlock()
		ran = append(ran, strings.TrimSpace(e.JobID+" "+string(e.Payload)))
		return nil, nil
	})
	s.Advance(time.Minute)
	stop()
	return ran
}

func TestCreateSaysWhatAKeyDid(t *testing.T) {
	s := startReal(t)
	create := func(outcome string, args ...string) {
		t.Helper()
		out := s.must(append([]string{"jobs", "create"}, args...)...)
		if !strings.Contains(strings.Join(strings.Fields(out), " "), outcome) {
			t.Errorf("%q does not print %q:\n%s", args, outcome, out)
		}
	}
	create("outcome created", "--unique-key", "sync-42", "--payload", "first")
	create("outcome exists", "--unique-key", "sync-42", "--payload", "second")
	create("CREATE_OUTCOME_EXISTS", "--unique-key", "sync-42", "-o", "json")
	create("outcome created", "--debounce-key", "index-42", "--in", "30s", "--payload", "old")
	create("outcome replaced", "--debounce-key", "index-42", "--in", "30s", "--payload", "new")
	if ran := s.runDueJobs(); len(ran) != 2 || !strings.HasSuffix(ran[0], " first") || !strings.HasSuffix(ran[1], " new") {
		t.Errorf("ran %q", ran)
	}
	create("outcome created", "--unique-key", "sync-42")
	if _, errs, code := s.run("", "jobs", "create", "--unique-key", ""); code != exit.Usage {
		t.Errorf("an empty key: exit %d: %s", code, errs)
	}
}

func TestCreateWarnsThatAJobHasFinished(t *testing.T) {
	s := startReal(t)
	first := s.must("jobs", "create", "--id", "report")
	if ran := s.runDueJobs(); len(ran) != 1 {
		t.Fatalf("a job without a schedule ran %d times", len(ran))
	}
	out, errs, code := s.run("", "jobs", "create", "--id", "report")
	if code != exit.OK || out != first || !strings.Contains(errs, `Warning: job "report" already exists and has finished`) {
		t.Errorf("exit %d\n%s%s", code, out, errs)
	}

	var warnings []string
	c := s.NewClient(client.WithWarningHandler(func(w client.Warning) { warnings = append(warnings, w.Code) }))
	results, err := c.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{
		{Job: &carillonv1.JobSpec{Id: "report"}}, {Job: &carillonv1.JobSpec{UniqueKey: "new"}},
	}})
	if err != nil || !results[0].Existed || results[1].Existed || !slices.Equal(warnings, []string{"job_finished"}) ||
		results[1].Receipt.Outcome != carillonv1.CreateOutcome_CREATE_OUTCOME_CREATED {
		t.Errorf("the batch got %+v, %v and the warnings %q", results, err, warnings)
	}
}

func TestCreateWarnsOfAnUntaggedJobAndCanTagIt(t *testing.T) {
	s := startReal(t)
	s.must("queues", "create", "default", "--key-concurrency", "1")
	if _, errs, code := s.run("", "jobs", "create", "--fairness-key", "c1"); code != exit.OK || !strings.Contains(errs, "--tag-id") {
		t.Errorf("without a tag: exit %d: %s", code, errs)
	}
	out, errs, _ := s.run("", "jobs", "create", "--fairness-key", "c1", "--tag-id", "--id", "step-01")
	if errs != "" || !strings.Contains(out, "{c1}step-01") {
		t.Errorf("with a tag:\n%s%s", out, errs)
	}
}

func TestJobsThatAreDueTogetherStartInTheOrderOfTheirIDs(t *testing.T) {
	inOrder := []int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12}
	for _, c := range []struct {
		name, format string
		apart        time.Duration
		want         []int
	}{
		{"plain ids", "{c1}step-%d", 0, []int{1, 10, 11, 12, 2, 3, 4, 5, 6, 7, 8, 9}},
		{"zero-padded ids", "{c1}step-%02d", 0, inOrder},
		{"distinct times", "{c1}step-%d", time.Millisecond, inOrder},
	} {
		t.Run(c.name, func(t *testing.T) {
			s := startReal(t)
			req, due := &carillonv1.BatchCreateJobsRequest{}, s.Now().Add(time.Second)
			var want []string
			for i, step := range c.want {
				job := client.Job{ID: fmt.Sprintf(c.format, i+1), Schedule: client.At(due.Add(time.Duration(i) * c.apart))}
				req.Items, want = append(req.Items, &carillonv1.CreateJobRequest{Job: job.Spec()}), append(want, fmt.Sprintf(c.format, step))
			}
			if _, err := s.Client().BatchCreateJobs(t.Context(), req); err != nil {
				t.Fatal(err)
			}
			if got := s.runDueJobs(); !slices.Equal(got, want) {
				t.Errorf("the order is %q, want %q", got, want)
			}
		})
	}
}
