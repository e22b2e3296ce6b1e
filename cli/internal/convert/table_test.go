package convert

import (
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
)

func TestATableAsASpreadsheetSavesIt(t *testing.T) {
	const table = "Our jobs|||||\n|||||\nJob Name|Cron Expression|Time zone|Owner|Max. attempts|\n" +
		"nightly|\"0,30 2 * * monday\"|Europe/Berlin|Ann|010|\n\n|||||\n weekly mail |'@weekly||||\n"
	for _, separator := range []string{",", ";", "\t"} {
		for _, first := range []string{"\n", "sep=" + separator + "\n"} {
			r := mustConvert(t, first+strings.ReplaceAll(table, "|", separator), Options{Zone: "Asia/Tokyo", Queue: "q"})
			wantJobs(t, r,
				`id: "nightly" queue: "q" schedule {cron {lines: "0,30 2 * * MON" zone: "Europe/Berlin"}} retry {max_attempts: 10}`,
				`id: "weekly-mail-" queue: "q" schedule {cron {lines: "@weekly" zone: "Asia/Tokyo"}}`)
			wantNotes(t, r, map[int]string{2: "before the header", 4: `"Owner" is not carried over`, 8: "not a valid id"})
		}
	}
}

func TestEveryColumnIsCarriedOver(t *testing.T) {
	r := mustConvert(t, `id,tenant,every,start,end,zone,payload json,priority,retries,timeout,overlap,labels,command
a,t,1d12h,2030-01-01,2030-01-01,UTC,"{""n"": 1}",0,2.0,5 minutes,queue-one,"x=1, y=2",
,,PT5M,,,,,,,,Forbid,,/bin/tidy --all
`, Options{})
	wantJobs(t, r,
		`id: "a" tenant: "t" schedule {every {interval {seconds: 129600} start {seconds: 1893456000} end {seconds: 1893542399}}}
		 payload: '{"n":1}' content_type: "application/json" priority: 0 retry {max_attempts: 3} attempt_timeout {seconds: 300}
		 overlap: OVERLAP_QUEUE_ONE labels {key: "x" value: "1"} labels {key: "y" value: "2"}`,
		`id: "tidy-" queue: "crontab" schedule {every {interval {seconds: 300}}} overlap: OVERLAP_SKIP
		 payload: "/bin/tidy --all" content_type: "text/x-shellscript"`)
}

func TestARowThatIsUnclearIsLeftOut(t *testing.T) {
	r := mustConvert(t, `id,enabled,every,cron
a,yes,,0 9 * * MON,FRI
b,no,1h,
c,perhaps,1h,
d,yes,15,
e,yes,1h,@daily
f,yes,,
#g,yes,1h,
h,yes,,0 12 * * ? *
i"i,yes,1h,
j,,1h,
j,yes,2h,
`, Options{})
	wantJobs(t, r, `id: "j" schedule {every {interval {seconds: 3600}}}`)
	wantNotes(t, r, map[int]string{
		2: "more cells", 3: "suspended", 4: "yes, no", 5: "no unit", 6: "more than one schedule", 7: "no schedule", 8: "commented out",
		9: `write "0 12 * * *", or set the dialect (--dialect)`, 10: "quote", 11: "so the job is active", 12: "already used",
	})
	if r.LeftOut != 10 {
		t.Errorf("%d rows are left out", r.LeftOut)
	}
}

func TestAQuartzExpressionInATableIsTranslatedOrNoted(t *testing.T) {
	const table = "id,cron,zone\na,0 15 10 ? * 2-6,UTC\n"
	wantNotes(t, mustConvert(t, table, Options{}), map[int]string{2: "MON-FRI"})
	wantJobs(t, mustConvert(t, table, Options{Dialect: cron.DialectQuartz}), `id: "a" schedule {cron {lines: "15 10 * * MON-FRI" zone: "UTC"}}`)
}

func TestDatesAreNeverGuessed(t *testing.T) {
	for text, want := range map[string]string{
		"2030-01-02T09:00:00Z":     "2030-01-02T09:00:00Z",
		"2030-01-02 09:00":         "2030-01-02T08:00:00Z",
		"2030/1/2 9:00":            "2030-01-02T08:00:00Z",
		"02.01.2030 09:00":         "2030-01-02T08:00:00Z",
		"13/01/2030 09:00":         "2030-01-13T08:00:00Z",
		"1/13/2030 12:30 AM":       "2030-01-12T23:30:00Z",
		"1/13/2030 9:00 PM":        "2030-01-13T20:00:00Z",
		"3 Feb 2030 09:00":         "2030-02-03T08:00:00Z",
		"February 3, 2030 9:00 AM": "2030-02-03T08:00:00Z",
		"01/02/2030 09:00":         "write 2030-01-02 or 2030-02-01",
		"13/01/30":                 "year is not written in full",
		"47485":                    "is not an RFC 3339 time",
		"31.03.2030 02:30":         "daylight saving time skips it",
	} {
		at, err := parseTime(text, "Europe/Berlin", userinput.ParseTime)
		got := at.UTC().Format(time.RFC3339)
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%q: %s; want %s", text, got, want)
		}
	}
	r := mustConvert(t, "id,date,time,zone\na,2030-01-02,09:00,\nb,2020-01-01,00:00,UTC\n", Options{Now: time.Unix(1.8e9, 0)})
	wantJobs(t, r, `id: "b" schedule {at {seconds: 1577836800}}`)
	wantNotes(t, r, map[int]string{2: "has no time zone", 3: "in the past"})
}
