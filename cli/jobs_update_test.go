package cli

import (
	"context"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestUpdateChangesOnlyWhatItsFlagsName(t *testing.T) {
	s := startReal(t)
	s.must(strings.Fields("jobs create --id j --every 1h --anchor 2020-01-01T00:07:00Z --start 2021-01-01T00:00:00Z --overlap skip " +
		"--retry-delay 30s --retry-jitter 0 --label a-b=1 --label c=2")...)
	get := func() *carillonv1.Job {
		job, err := s.Client().GetJob(t.Context(), &carillonv1.GetJobRequest{Id: "j"})
		if err != nil {
			t.Fatal(err)
		}
		job.Version, job.UpdateTime, job.NextTimes, job.OwnRetry = 0, nil, nil, nil
		return job
	}
	want, minute := get(), durationpb.New(time.Minute)
	for _, step := range []struct {
		flags  string
		change func()
	}{
		{"--max-attempts 10", func() { want.Retry.MaxAttempts = 10 }},
		{"--retry-max-elapsed 1m", func() { want.Retry.MaxElapsed, want.Retry.StrictMaxElapsed = minute, new(true) }},
		{"--strict-max-elapsed=false", func() { want.Retry.StrictMaxElapsed = new(false) }},
		{"--clear retry.max-elapsed", func() { want.Retry.MaxElapsed, want.Retry.StrictMaxElapsed = nil, nil }},
		{"--retry-delay 6h", func() {
			want.Retry.FirstDelay, want.Retry.MaxDelay = durationpb.New(6*time.Hour), durationpb.New(6*time.Hour)
		}},
		{"--max-runs 50", func() { want.Schedule.GetEvery().MaxRuns = 50 }},
		{"--attempt-timeout 1m", func() { want.AttemptTimeout = minute }},
		{"--payload-json [1]", func() { want.Payload = []byte("[1]") }},
		{"--label d=3", func() { want.Labels["d"] = "3" }},
		{"--clear labels.a-b", func() { delete(want.Labels, "a-b") }},
		{"--clear labels --label e=4", func() { want.Labels = map[string]string{"e": "4"} }},
	} {
		if _, errs, code := s.run("", strings.Fields("jobs update j "+step.flags)...); code != exit.OK || errs != "" {
			t.Fatalf("%s: exit %d\n%s", step.flags, code, errs)
		}
		if step.change(); !proto.Equal(get(), want) {
			t.Fatalf("%s: got %v, want %v", step.flags, get(), want)
		}
	}
}

func TestAnEndDateIncludesItsDayAndOutlastsAChangeOfKind(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --id j --cron @daily --zone UTC --start 2090-12-15 --end 2090-12-17")...)
	s.expect("", "jobs get j -o json", exit.OK, `"end": "2090-12-17T23:59:59.999Z"`)
	s.expect("", "jobs update j --every 1h -o json", exit.OK, `"end": "2090-12-17T23:59:59.999Z"`)
	s.expect("", "jobs update j --end 2090-12-18[Asia/Tokyo] -o json", exit.OK, `"end": "2090-12-18T14:59:59.999Z"`)
}

func TestCronOnAClusterNeedsASource(t *testing.T) {
	s := startReal(t)
	s.expect("@daily true\n", "cron --addr "+s.Addr+" --zone UTC -", exit.Usage, "--source NAME is required")
}

func TestClearingAnUnknownFieldSuggestsTheNestedPathsThatEndWithIt(t *testing.T) {
	s := startReal(t)
	s.must(words("jobs create --id j --every 1h --spread 10m")...)
	for field, meant := range map[string]string{
		"spread":        "schedule.spread",
		"retry.spread":  "schedule.spread",
		"cron.zone":     "schedule.cron.zone",
		"max-elapsed":   "retry.max_elapsed",
		"maxElapsed":    "retry.max_elapsed",
		"max-runs":      "schedule.every.max_runs or schedule.cron.max_runs",
		"retry.seconds": "",
	} {
		_, errs, code := s.run("", "jobs", "update", "j", "--clear", field)
		_, suggestion, _ := strings.Cut(errs, "; did you mean ")
		if got, _, _ := strings.Cut(suggestion, "?"); code != exit.Usage || got != meant {
			t.Errorf("--clear %s: exit %d, want a suggestion of %q in %s", field, code, meant, errs)
		}
	}
	if out := s.must(words("jobs update j --clear schedule.spread -o json")...); strings.Contains(out, "spread") {
		t.Errorf("the suggested path did not clear the jitter: %s", out)
	}
}

func TestAWorkerReceivesAJobThatWasMovedWhileReady(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--id", "once", "--queue", "typo", "--payload", "old")
	s.must("jobs", "create", "--id", "hourly", "--queue", "typo", "--every", "1h", "--overlap", "skip", "--payload", "hourly")
	s.Advance(90 * time.Minute)
	s.must("jobs", "update", "once", "--queue", "mail")
	s.must("jobs", "update", "once", "--payload", "new")
	s.must("jobs", "update", "hourly", "--queue", "mail")
	payloads := make(chan string, 10)
	stop := s.Work(client.WorkerConfig{Queues: []string{"mail"}}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		payloads <- string(e.Payload)
		return nil, nil
	})
	s.Advance(time.Second)
	stop()
	close(payloads)
	got := map[string]int{}
	for payload := range payloads {
		got[payload]++
	}
	if len(got) != 2 || got["new"] != 1 || got["hourly"] != 1 {
		t.Errorf("the worker got %v", got)
	}
}
