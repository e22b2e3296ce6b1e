package cli

import (
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
)

// requireParts fails the test unless text has all the parts.
func requireParts(t *testing.T, text string, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(text, part) {
			t.Errorf("%q is missing from:\n%s", part, text)
		}
	}
}

// runConvert runs the convert command, which takes no server address.
func runConvert(t *testing.T, stdin string, args ...string) (stdout, stderr string, code int) {
	var out, errs strings.Builder
	code = Run(t.Context(), append([]string{"carillon", "convert"}, args...), strings.NewReader(stdin), &out, &errs)
	return out.String(), errs.String(), code
}

func TestConvertedFilesApplyToAServer(t *testing.T) {
	for name, want := range map[string]struct{ exported, notes []string }{
		"crontab.txt": {
			[]string{"30 2 * * *", "payloadText: /usr/local/bin/backup.sh --full", "*/5 * * * *"},
			[]string{"crontab.txt:2: MAILTO is not carried over", "crontab.txt:3: no time zone", "carillon work --queue crontab"},
		},
		"cronjob.yaml": {[]string{"id: nightly", "zone: Europe/Berlin", "overlap: skip", "image: example/backup"}, []string{"cronjob.yaml:13: "}},
		"jobs.csv":     {[]string{"id: nightly", "id: weekly", "queue: mail", "0 8 * * 1"}, []string{"carillon work --queue mail"}},
	} {
		t.Run(name, func(t *testing.T) {
			s := startReal(t)
			for _, format := range []string{"yaml", "json"} {
				file, notes, code := runConvert(t, "", "-o", format, "internal/convert/testdata/"+name)
				if code != exit.OK {
					t.Fatalf("convert: exit %d\n%s", code, notes)
				}
				requireParts(t, notes, want.notes...)
				args := []string{"apply", "-f", "-"}
				if format == "json" { // the YAML has created the same jobs
					args = append(args, "--dry-run", "--exit-code")
				}
				if out, errs, code := s.run(file, args...); code != exit.OK || strings.Contains(errs, "Warning") {
					t.Fatalf("%q: exit %d\n%s%s%s", args, code, out, errs, file)
				}
			}
			requireParts(t, s.must("jobs", "export"), want.exported...)
		})
	}
}

func TestConvertFailsButWritesTheOtherJobsIfAnEntryIsLeftOut(t *testing.T) {
	out, errs, code := runConvert(t, "id,cron,\"x\x1b[31m\"\na,@reboot\nb,@daily\n", "--zone", "UTC", "-")
	if code != exit.Failed || strings.Contains(out, "id: a") {
		t.Errorf("exit %d\n%s", code, out)
	}
	requireParts(t, out, "id: b")
	requireParts(t, errs, "-:2: left out", "left out 1 of 2 entries")
	checkEscaped(t, nil, errs)
}

func TestConvertRejectsBadOptionsAndLargeFiles(t *testing.T) {
	const entry = "@daily /bin/x\n"
	for flag, value := range map[string]string{"--format": "xml", "--dialect": "jenkins", "--zone": "Berlin", "--queue": "a b", "--output": "table"} {
		if out, errs, code := runConvert(t, entry, flag, value, "-"); code != exit.Usage || out != "" || !strings.Contains(errs, flag) {
			t.Errorf("%s %s: exit %d\n%s%s", flag, value, code, out, errs)
		}
	}
	largest := entry + "#" + strings.Repeat(" ", convert.MaxFileBytes-len(entry)-1)
	for text, want := range map[string]int{largest: exit.OK, largest + " ": exit.Usage} {
		if _, errs, code := runConvert(t, text, "--format", "crontab", "-"); code != want {
			t.Errorf("%d bytes: exit %d\n%s", len(text), code, errs)
		}
	}
}

func TestEveryCallWithAScheduleWarnsOfAnAmbiguousExpression(t *testing.T) {
	s := startReal(t)
	const line = "0 15 10 ? * 2-6"
	for _, args := range [][]string{
		{"schedule", "preview", "--cron", line}, {"jobs", "create", "--id", "a", "--cron", line}, {"jobs", "update", "a", "--cron", line}, {"apply", "-f", "-"},
	} {
		_, errs, code := s.run(`{"id": "b", "schedule": {"cron": {"lines": ["`+line+`"]}}}`, args...)
		if code != exit.OK || !strings.Contains(errs, "TUE-SAT") || !strings.Contains(errs, "MON-FRI") {
			t.Errorf("%q: exit %d\n%s", args, code, errs)
		}
	}
}

func TestWeekendsAreShownAndExportedByName(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--id", "a", "--cron", "0 9 * JAN,JUL SAT,SUN")
	exported := s.must("jobs", "export")
	for _, out := range []string{s.must("jobs", "get", "a"), s.must("jobs", "list"), exported} {
		requireParts(t, out, "0 9 * JAN,JUL SAT,SUN")
	}
	if out, errs, code := s.run(exported, "apply", "-f", "-", "--dry-run", "--exit-code"); code != exit.OK {
		t.Errorf("applying the export would change the job: exit %d\n%s%s", code, out, errs)
	}
}

func TestAZonePrefixReplacesTheStoredZone(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--id", "j", "--cron", "@daily")
	requireParts(t, s.must("jobs", "update", "j", "--cron", "CRON_TZ=Asia/Tokyo 0 9 * * *"), "Asia/Tokyo")
}

func TestExportWarnsOfAPausedJob(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--id", "j", "--cron", "@daily")
	s.must("jobs", "pause", "j")
	_, warnings, _ := s.run("", "jobs", "export")
	requireParts(t, warnings, "job j is paused")
}
