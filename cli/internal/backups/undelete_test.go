package backups

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/undo"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
)

func TestUndeleteSaysThatLaterJobsAreNotRestored(t *testing.T) {
	var out strings.Builder
	r := &undeleteReport{RecoveryPoint: time.Date(2026, 1, 31, 9, 0, 0, 0, time.UTC)}
	must(t, r.conclude(&cmd.Call{Print: &output.Printer{Notices: output.Notices{Err: &out}}}))
	if got := out.String(); !strings.Contains(got, "after 2026-01-31T09:00:00") || !strings.Contains(got, "neither restored nor counted") {
		t.Errorf("got %q", got)
	}
}

func TestUndeleteSuggestsAnEarlierTimeIfNothingIsMissing(t *testing.T) {
	for restored, report := range []undo.Report{{Selected: 1, Present: 1}, {Selected: 1, Restored: 1}} {
		var out strings.Builder
		must(t, (&undeleteReport{Report: report}).conclude(&cmd.Call{Print: &output.Printer{Notices: output.Notices{Err: &out}}}))
		if strings.Contains(out.String(), "before their deletion") != (restored == 0) {
			t.Errorf("after restoring %d jobs: %q", restored, &out)
		}
	}
}

func TestAnInterruptedUndeleteReportsWhatItHasDone(t *testing.T) {
	for isJSON, marker := range map[bool]string{false: "PARTIAL RESULT", true: `"incomplete": true`} {
		var out strings.Builder
		c := &cmd.Call{Print: &output.Printer{Out: &out, JSON: isJSON, Notices: output.Notices{Err: &out}}}
		r := &undeleteReport{Tenant: "acme", Report: undo.Report{Selected: 1, Restored: 1, HeldForReview: 1, Jobs: []undo.Note{{ID: "invoice-7"}}}}
		if err := r.finish(c, context.Canceled); !errors.Is(err, context.Canceled) {
			t.Errorf("the error is %v", err)
		}
		for _, want := range []string{marker, "invoice-7", "dead-letters list --reason restored --tenant acme"} {
			if !strings.Contains(out.String(), want) {
				t.Errorf("the output lacks %q:\n%s", want, &out)
			}
		}
	}
}
