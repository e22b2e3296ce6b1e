package cli

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

func TestImportReadsWhatExportWrites(t *testing.T) {
	from := startReal(t)
	from.expect("", "jobs create --id a --cron @daily --zone Europe/Berlin --overlap skip --attempt-timeout 1h "+
		`--content-type application/json --payload-json '{"apiVersion":"v1","kind":"CronJob"}'`, exit.OK)
	from.must("jobs", "create", "--id", "b", "--every", "2h", "--retry-max-elapsed", "1d", "--payload", "{\"id\":\"c\"}\n{\"id\":\"d\"}\n")
	from.expect(`{"uniqueKey":"k","fairnessKey":"f","schedule":{"delay":"1w"}}`, "jobs import -", exit.OK)
	want := from.must("jobs", "export")
	if strings.Contains(want, "uniqueKey") {
		t.Errorf("the export has a unique key:\n%s", want)
	}
	from.expect(want, "apply -f -", exit.OK, "3 unchanged")
	for _, format := range []string{"table", "json"} {
		to := startReal(t)
		file := from.must("jobs", "export", "--versions", "-o", format)
		to.expect(file, "jobs import -", exit.OK, "created   3\nexisting  0\n")
		to.expect(file, "jobs import -", exit.OK, "created   0\nexisting  3\n")
		if got := to.must("jobs", "export"); got != want {
			t.Errorf("%s: imported\n%s\nwant\n%s", format, got, want)
		}
	}
}

func TestImportLeavesOutTheLastJobOfAnIncompleteExport(t *testing.T) {
	s := startReal(t)
	s.expect("# carillon export: begin\nid: a\n---\nid: b\n", "jobs import -", exit.Failed, "incomplete export", "created   1\n")
	s.expect("", "jobs get b", exit.NotFound)
}

func TestImportSkipsOnlyTheInvalidJobs(t *testing.T) {
	s := startReal(t)
	s.expect(`not a job
{"id":"a3","schedule":{"delay":"5m"}}
{"id":"a4","schedule":{"delay":"5s"},"payloadText":"hi"}
{"id":"a5","schedule":{"every":{"interval":"60s"}},"overlap":"skip"}
{"id":"a6","schedule":{"at":"2027-01-05 09:00"}}
{"id":"a6","schedule":{"delay":"5s"},"payload":"hello Ada"}
{"lease":"5m","oops":1}
{"payloadText":"a","payloadJson":1}
`, "jobs import -", exit.Failed, "accepted  3\nbad       5\n", `line 5: schedule.at "2027-01-05 09:00" has no time zone`,
		`line 6: payload is "hello Ada"; it must be base64`, `line 7: column 15: unknown field "oops"`, "line 8: a job can have only one")
	s.expect("- {id: b1}\n- {id: b2, lease: 5}\n- {schedule: {delay: 1h}}\n- {schedule: {delay: 1h}}\n", "jobs import -", exit.Failed,
		"bad       1\ncreated   3\n", `line 2: lease "5" has no unit`)
}

func TestImportCountsExistingJobsAndWarnsOfThoseWithoutAnID(t *testing.T) {
	s := startReal(t)
	const line, warning = `{"queue":"sync","schedule":{"delay":"0s"}}`, "give each import its own --name"
	if got := s.expect(line, "jobs import -", exit.OK, "accepted  1\n", "created   1\nexisting  0\n"); strings.Contains(got, warning) {
		t.Errorf("the first import warns: %s", got)
	}
	s.expect(line, "jobs import - -o json", exit.OK, `"accepted": 1`, `"created": 0`, `"existing": 1`, warning)
	s.expect(line, "jobs import - --name tomorrow", exit.OK, "created   1\n")
	s.expect(`{"id":"a"}`, "jobs import -", exit.OK)
	if got := s.expect(`{"id":"a"}`, "jobs import -", exit.OK, "existing  1\n"); strings.Contains(got, warning) {
		t.Errorf("a line with an id warns: %s", got)
	}
}
