package cli

import (
	"context"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/client"
)

func TestImportingAnExportIntoItsOwnServerChangesNothing(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--id", "once", "--in", "1h")
	s.must("jobs", "create", "--id", "hourly", "--every", "1h")
	export := s.must("jobs", "export")
	if out, errs, code := s.run(export, "jobs", "import", "-"); code != exit.OK || !regexp.MustCompile(`existing +2`).MatchString(out) {
		t.Errorf("exit %d\n%s%s", code, out, errs)
	}
	s.must("jobs", "update", "hourly", "--priority", "9")
	if _, errs, code := s.run(export, "jobs", "import", "-"); code == exit.OK {
		t.Errorf("a job with another definition counts as existing\n%s", errs)
	}
}

func TestAPausedJobIsPausedWhenItIsCreatedFromItsExport(t *testing.T) {
	from := startReal(t)
	from.must(words("jobs create --id due --queue q")...)
	from.must(words("jobs create --id often --queue q --every 1m")...)
	from.must(words("jobs create --id brief --queue other --every 1m")...)
	from.must(words("jobs pause due")...)
	from.must(words("jobs pause often --reason audit --resume none")...)
	from.must(words("jobs pause brief --until 1h")...)
	export := from.must("jobs", "export")
	from.expect(export, "apply -f -", exit.OK, "3 unchanged")
	for _, command := range []string{"jobs import -", "apply -f -"} {
		to := startReal(t)
		to.Advance(2 * time.Hour)
		to.expect(export, command, exit.OK)
		to.expect(export, command, exit.OK)
		to.Advance(5 * time.Minute)
		to.expectLines("jobs get often", "state paused", "pause reason audit")
		to.expectLines("jobs get brief", "state active")
		if out := to.must(words("executions list --queue q --state ready -o json")...); strings.Contains(out, "jobId") {
			t.Errorf("after %s, paused jobs are ready: %s", command, out)
		}
	}
	from.expect("{id: a, schedule: {every: 1h}, pause: {reason: r}}", "apply -f -", exit.Usage, "needs startPaused")
	from.expect("{id: a, schedule: {every: 1h}, pause: true}", "apply -f -", exit.Usage, "write startPaused")
}

func TestImportNeverIgnoresTheTenantFlagSilently(t *testing.T) {
	s := startReal(t)
	_, errs, _ := s.run("id: a\ntenant: live\n", "jobs", "import", "--tenant", "staging", "-")
	requireParts(t, errs, `tenant is "live", but --tenant is "staging"`)
	if _, _, code := s.run("", "jobs", "get", "--tenant", "live", "a"); code != exit.NotFound {
		t.Errorf("the job was imported: exit %d", code)
	}
	_, errs, code := s.run(`{"id":"b","tenant":"live"}`, "jobs", "import", "--tenant", "staging", "-")
	if requireParts(t, errs, `tenant is "live", but --tenant is "staging"`); code != exit.Failed {
		t.Errorf("JSON Lines: exit %d", code)
	}
}

func TestARepeatedImportRecognizesJobsForAsLongAsTheManualSays(t *testing.T) {
	s := startReal(t)
	s.Work(client.WorkerConfig{Queues: []string{"default"}}, func(context.Context, *client.Execution) ([]byte, error) { return nil, nil })
	const file = `{"id": "named"}` + "\n{}\n" + `{"retention": "1m"}` + "\n" + `{"uniqueKey": "k"}`
	for _, step := range []struct {
		after   time.Duration
		created string
	}{{0, "4"}, {23 * time.Hour, "0"}, {47 * time.Hour, "2"}, {48 * time.Hour, "4"}} {
		s.Advance(step.after)
		if out := s.expect(file, "jobs import -", exit.OK); !regexp.MustCompile(`created +` + step.created).MatchString(out) {
			t.Errorf("at %s, want %s created jobs:\n%s", s.Now(), step.created, out)
		}
		s.Advance(time.Second)
	}
}
