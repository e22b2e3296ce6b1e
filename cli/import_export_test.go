package cli

import (
	"regexp"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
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

func TestImportNeverIgnoresTheTenantFlagSilently(t *testing.T) {
	s := startReal(t)
	_, errs, _ := s.run("id: a\ntenant: live\n", "jobs", "import", "--tenant", "staging", "-")
	requireParts(t, errs, `tenant is "live", but --tenant is "staging"`)
	if _, _, code := s.run("", "jobs", "get", "--tenant", "live", "a"); code != exit.NotFound {
		t.Errorf("the job was imported: exit %d", code)
	}
	_, errs, code := s.run(`{"id":"b","tenant":"live"}`, "jobs", "import", "--tenant", "staging", "-")
	if requireParts(t, errs, "Warning: ", `"live"`); code != exit.OK {
		t.Errorf("JSON Lines: exit %d", code)
	}
}
