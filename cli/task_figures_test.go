package cli

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
)

// runTasks runs three jobs of each task, of which those of the broken one fail permanently. It then lets two minutes pass.
func (s realServer) runTasks(broken string, tasks ...string) {
	for _, task := range tasks {
		for range 3 {
			s.must("jobs", "create", "--in", "0s", "--max-attempts", "1", "--header", "handler="+task)
		}
	}
	stop := s.Work(client.WorkerConfig{Name: "w", Queues: []string{"default"}}, func(_ context.Context, e *client.Execution) ([]byte, error) {
		if e.Headers[client.HandlerHeader] == broken {
			return nil, errors.New("no luck")
		}
		return nil, nil
	})
	s.Advance(2 * time.Minute)
	stop()
}

func TestTasksLeadFromAFailingTaskToItsCause(t *testing.T) {
	s := startReal(t)
	s.runTasks("", "mail.send", "report")
	s.runTasks("mail.send", "mail.send", "report")

	out, errs, _ := s.run("", "tasks", "list")
	if lines := strings.Split(out, "\n"); len(lines) < 2 || !strings.HasPrefix(lines[1], "mail.send") {
		t.Errorf("the failing task is not the first:\n%s", out)
	}
	if want := "failure rate rose from 0% to 100%. See: carillon tasks get --queue default mail.send"; !strings.Contains(errs, want) {
		t.Errorf("the list does not say %q:\n%s", want, errs)
	}
	s.expectLines("tasks list", `mail.send default 6 3 \(50%\) 3 .* BEGAN FAILING`, "report default 6 0 0 .* -")
	s.expectLines("tasks list --all-tenants --window 7d --tenant other", "default report default 6 .*")
	s.expectLines("tasks get mail.send", "problem BEGAN FAILING since about .*", "dead 3 0", "FAILURE GROUP .*", "[0-9a-f]{16} 0 3 .* no luck",
		"SLOWEST RUNS .*")

	var printed struct {
		Task   struct{ Figures struct{ Runs string } }
		Groups []struct{ Count string }
		Points []struct{}
	}
	err := json.Unmarshal([]byte(s.must("tasks", "get", "mail.send", "-o", "json")), &printed)
	if err != nil || printed.Task.Figures.Runs != "6" || len(printed.Groups) != 1 || len(printed.Points) != 61 {
		t.Errorf("the JSON has %+v (%v)", printed, err)
	}
	if page := s.scrape(); !strings.Contains(page, `carillon_task_dead_total{queue="default",task="mail.send",tenant="default"} 3`) {
		t.Error("the metrics lack the task's dead letters")
	}
}

func TestTasksExplainAnEmptyResultAndBadInput(t *testing.T) {
	s := startReal(t)
	s.expect("", "tasks list", exit.OK, "No run has ended since")
	s.expect("", "tasks get unknown", exit.OK, "no runs of this task were found")
	for line, want := range map[string]string{
		"tasks list --window 8d":  "from 1 minute to 7 days",
		"tasks list --limit 1001": "from 1 to 1,000",
	} {
		if _, errs, code := s.run("", words(line)...); code == exit.OK || !strings.Contains(errs, want) {
			t.Errorf("%s: exit %d, %s", line, code, errs)
		}
	}
}
