package cli

import (
	"strings"
	"testing"
	"time"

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
			[]string{"crontab.txt:2: MAILTO is not carried over", "crontab.txt:3: no time zone", "carillon work --queue crontab --concurrency 10 --at-most-once"},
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
	for flag, value := range map[string]string{"--format": "xml", "--dialect": "jenkins", "--zone": "Berlin", "--queue": "a b", "--source": "a:b", "--output": "table"} {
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

func TestEveryCallWithAScheduleRefusesAnAmbiguousExpression(t *testing.T) {
	s := startReal(t)
	s.must("jobs", "create", "--id", "a", "--cron", "@daily")
	const line = "0 15 10 ? * 2-6"
	for _, args := range [][]string{
		{"schedule", "preview", "--cron", line}, {"jobs", "create", "--id", "c", "--cron", line}, {"jobs", "update", "a", "--cron", line},
		{"apply", "-f", "-"},
	} {
		_, errs, code := s.run(`{"id": "b", "schedule": {"cron": {"lines": ["`+line+`"]}}}`, args...)
		if code != exit.Usage || !strings.Contains(errs, "TUE-SAT") || !strings.Contains(errs, "MON-FRI") {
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

// applyCrontab converts a host's crontab and applies it with the command that convert recommends.
func applyCrontab(s realServer, host, text string) {
	s.t.Helper()
	file, notes, _ := runConvert(s.t, text, "--source", host, "-")
	requireParts(s.t, notes, "carillon apply -f FILE --prune -l carillon/source="+host)
	if out, errs, code := s.run(file, "apply", "-f", "-", "--prune", "-l", "carillon/source="+host); code != exit.OK {
		s.t.Fatalf("apply: exit %d\n%s%s", code, out, errs)
	}
}

func TestConvertedSourcesNeitherOverwriteEachOtherNorKeepEditedLines(t *testing.T) {
	s := startReal(t)
	applyCrontab(s, "web1", "@daily /bin/backup --old")
	applyCrontab(s, "web2", "@hourly /bin/backup --old")
	applyCrontab(s, "web1", "@daily /bin/backup --new")
	exported := s.must("jobs", "export")
	if requireParts(t, exported, "queue: crontab@web1", "queue: crontab@web2", "--new"); strings.Count(exported, "--old") != 1 {
		t.Errorf("want the old arguments only for web2:\n%s", exported)
	}
}

func TestConvertedRunsDoNotPileUpWithoutAWorker(t *testing.T) {
	s := startReal(t)
	applyCrontab(s, "web1", "* * * * * /bin/check")
	s.Advance(30*time.Minute + time.Second)
	for state, want := range map[string]int{"ready": 1, "expired": 29} {
		if out := s.must("executions", "list", "--state", state); strings.Count(out, "\n") != want+1 {
			t.Errorf("want %d executions that are %s:\n%s", want, state, out)
		}
	}
}

func TestFilesWithAYAMLDirectiveOrCarriageReturnsAreRead(t *testing.T) {
	s := startReal(t)
	const yaml = "%YAML 1.2\n---\nid: a\nschedule: {every: 1h}\n...\n%YAML 1.2\n---\nid: b\nschedule: {every: 1h}\n"
	const lines = `{"id": "c", "schedule": {"every": "1h"}}` + "\r" + `{"id": "d", "schedule": {"every": "1h"}}` + "\r"
	for _, args := range [][]string{{"jobs", "import", "-"}, {"apply", "-f", "-"}} {
		for _, text := range []string{yaml, lines} {
			if out, errs, code := s.run(text, args...); code != exit.OK {
				t.Errorf("%q of %q: exit %d\n%s%s", args, text, code, out, errs)
			}
		}
		requireParts(t, s.must("jobs", "export"), "id: a", "id: b", "id: c", "id: d")
	}
	const cronJob = "%YAML 1.2\n---\napiVersion: batch/v1\nkind: CronJob\nmetadata: {name: k}\n" +
		"spec: {schedule: '@daily', jobTemplate: {spec: {template: {spec: {containers: [{image: i}]}}}}}\n"
	out, errs, _ := runConvert(t, cronJob, "-")
	requireParts(t, out+errs, "id: k")
}

func TestAStoredScheduleIsShownInASpellingThatGetsNoWarning(t *testing.T) {
	s := startReal(t)
	for _, line := range []string{"0 0 1-31/2 * MON", "0 0 1,11,21,31 * 1-5", "0 0 1-31/3,L * FRI#2", "0 0 13 * 0,2,4,6"} {
		s.must("jobs", "put", "a", "--cron", line)
		for _, args := range [][]string{{"jobs", "update", "a", "--zone", "Asia/Tokyo"}, {"apply", "-f", "-"}} {
			if out, errs, code := s.run(s.must("jobs", "export"), args...); code != exit.OK || strings.Contains(errs, "Vixie") {
				t.Errorf("%s, %q: exit %d\n%s%s", line, args, code, out, errs)
			}
		}
	}
}
