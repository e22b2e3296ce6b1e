package crontab

import (
	"fmt"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
	"github.com/carillon-scheduler/carillon/cli/internal/manifest"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// mailTable returns the table of a file named f, with a line for each list of variables. The ids are the line numbers.
func mailTable(lines ...string) *table {
	t := &table{lines: map[string]*line{}}
	for i, variables := range lines {
		id := fmt.Sprint(i + 1)
		t.lines[id] = &line{Entry: &convert.Entry{Variables: strings.Split(variables, "\n")}, account: &account{name: "ada"}, file: "f"}
		t.scheduled = append(t.scheduled, manifest.Job{Spec: &carillonv1.JobSpec{Id: id}, File: "f", Line: i + 1})
	}
	return t
}

func TestMailSettingsWorkOrAreReported(t *testing.T) {
	longest := strings.Repeat("a", maxMailBytes-2) + "@x"
	for _, test := range []struct{ variables, to, from, warning string }{
		{"MAILTO=a@x b@x,c@x;\td@x, a@x,", "a@x|b@x|c@x|d@x", "", ""},
		{`MAILTO="Doe, J" <j@x>, Ada L <a@x>`, `"Doe, J" <j@x>|Ada L <a@x>`, "", ""},
		{"TEAM=a@x b@x\nMAILTO=$TEAM\nMAILFROM=cron-${USER}@x", "a@x|b@x", "cron-ada@x", ""},
		{"MAILTO=root", "root", "", "a user of this host"},
		{"MAILTO=a@x # on call", "a@x", "", `"# on call" is not`},
		{"MAILTO=a@@x b@x", "b@x", "", `f:1: MAILTO: "a@@x" is not`},
		{"MAILTO=$UNSET@x", "", "", "is not an email address"},
		{"MAILTO=/dev/null", "", "", "is not an email address"},
		{"MAILTO=|logger -t cron", "", "", "is not an email address"},
		{"MAILFROM=a@x b@x", "", "", "MAILFROM is not used"},
		{"MAILTO=" + longest, longest, "", ""},
		{"MAILTO=a" + longest, "", "", "more than 4096 bytes"},
		{"E=\nMAILTO=a@x" + strings.Repeat("$E", maxExpansions), "a@x", "", ""},
		{"E=\nMAILTO=a@x" + strings.Repeat("$E", maxExpansions+1), "", "", "is not an email address"},
	} {
		r, file := &recipients{}, mailTable(test.variables, test.variables)
		r.update(file)
		to, warnings := strings.Join(r.of("1"), "|"), mailWarnings("mail.example:25", file)
		if to != test.to || r.sender("1") != test.from || len(warnings) != min(1, len(test.warning)) || !strings.Contains(warnings.Error(), test.warning) {
			t.Errorf("%.80q: to %.80q from %q, with the warnings %q", test.variables, to, r.sender("1"), warnings.Lines())
		}
	}
}

func TestOnlyTheRecipientsOfEveryLineReadARefusal(t *testing.T) {
	r := &recipients{fallback: []string{"ops"}}
	r.update(mailTable("MAILTO=ada bob", "MAILTO=bob"))
	for id, want := range map[string]string{toReaders + "\nf": "bob ops", toReaders + "\nf\nnew": "ops", toEveryone + "\nf": "ada bob ops"} {
		if got := strings.Join(r.of(id), " "); got != want {
			t.Errorf("%q: %q, want %q", id, got, want)
		}
	}
}
