package convert

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/cron"
)

// cronDefaults is what every job of a crontab has.
const cronDefaults = ` catch_up: CATCH_UP_NONE retry {max_attempts: 1} content_type: "text/x-shellscript" `

func TestCrontabVariablesApplyToTheLinesBelowThem(t *testing.T) {
	r := mustConvert(t, `# nightly work
MAILTO=ops@example.org
30 2 * * *	cd /srv && nice -n 5 ./backup.sh --full # all of it
CRON_TZ = "Asia/Tokyo"
RANDOM_DELAY=2
PATH=$HOME/bin
DB_PASSWORD=hunter2
URL=postgres://app:hunter2@db/app
@daily /bin/report
@reboot /bin/start
export TOKEN=hunter2 a b c d e
0 0 9 * * * /bin/seconds
0 9 * * *
`, Options{})
	wantJobs(t, r,
		`id: "backup-" queue: "crontab" schedule {cron {lines: "30 2 * * *" zone: "UTC"}}
		 payload: "cd /srv && nice -n 5 ./backup.sh --full # all of it"`+cronDefaults,
		`id: "report-" queue: "crontab" schedule {cron {lines: "@daily" zone: "Asia/Tokyo"} spread {seconds: 120}}
		 payload: "export PATH='$HOME/bin'\n"
		   ': "${DB_PASSWORD?must be set in the environment of the worker}"\n'
		   ': "${URL?must be set in the environment of the worker}"\n/bin/report'`+cronDefaults)
	wantNotes(t, r, map[int]string{
		1: "comments", 2: "MAILTO is not carried over", 3: "--zone", 6: "PATH is copied", 7: "secret", 8: "secret",
		10: "left out", 11: "left out", 12: "--dialect quartz", 13: "no command",
	})
	if strings.Contains(fmt.Sprint(r), "hunter2") || r.LeftOut != 4 {
		t.Errorf("a secret is shown, or the count is wrong: %+v", r)
	}
}

func TestASecretInACommandIsNoted(t *testing.T) {
	r := mustConvert(t, "@daily curl https://me:hunter2@example.org\n@daily sync --password=hunter2\n@daily sync --password=$P\n", Options{Zone: "UTC"})
	if wantNotes(t, r, map[int]string{1: "secret", 2: "secret"}); len(r.Notes) != 2 {
		t.Errorf("notes: %+v", r.Notes)
	}
}

func TestPercentSignsFollowCronsRules(t *testing.T) {
	for text, want := range map[string][2]string{
		`date +\%F`:           {"date +%F", ""},
		`mail me%Hi,%%5\%`:    {"mail me", "Hi,\n\n5%\n"},
		`echo a\\%b%`:         {`echo a\\`, "b\n"},
		`find -exec rm {} \;`: {`find -exec rm {} \;`, ""},
	} {
		if command, input, _ := cutInput(text); command != want[0] || input != want[1] {
			t.Errorf("%s: command %q, input %q; want %q", text, command, input, want)
		}
	}
	wantNotes(t, mustConvert(t, "@daily date +%F", Options{}), map[int]string{1: `write \%`})
}

func TestASystemCrontabHasAQueuePerUser(t *testing.T) {
	r := mustConvert(t, "17 * * * * root run-parts /etc/cron.hourly\n@daily deploy /bin/clean\n@daily /bin/nobody\n", Options{Zone: "Europe/Berlin"})
	wantJobs(t, r,
		`id: "run-parts-" queue: "crontab-root" labels {key: "user" value: "root"} payload: "run-parts /etc/cron.hourly"
		 schedule {cron {lines: "17 * * * *" zone: "Europe/Berlin"}}`+cronDefaults,
		`id: "clean-" queue: "crontab-deploy" labels {key: "user" value: "deploy"} payload: "/bin/clean"
		 schedule {cron {lines: "@daily" zone: "Europe/Berlin"}}`+cronDefaults)
	wantNotes(t, r, map[int]string{0: "system crontab", 1: "root", 3: "lacks the user"})

	const unclear = "@daily deploy /bin/clean\n"
	wantNotes(t, mustConvert(t, unclear, Options{}), map[int]string{1: "--format system-crontab"})
	if format, _ := Detect("/etc/cron.d/app", []byte(unclear)); format != SystemCrontab {
		t.Errorf("a file in cron.d is detected as %q", format)
	}
}

func TestDayFieldsKeepTheirMeaningInVixieCron(t *testing.T) {
	for text, want := range map[string]string{
		"0 0 */2 * MON":  "0 0 */2 * * except SUN,TUE,WED,THU,FRI,SAT",
		"0 0 1-7 * */6":  "0 0 1-7 * * except MON,TUE,WED,THU,FRI",
		"0 0 */2 * 0-7":  "0 0 */2 * * except ",
		"0 0 13 * 5":     "0 0 13 * 5 except ",
		"0 0 1,* * 5":    "0 0 * * * except ",
		"0 0 */1 * 5":    "0 0 */1 * 5 except ",
		"0 0 1-31/2 * 5": "0 0 1-31/2 * 5 except ",
	} {
		c := mustConvert(t, text+" /bin/x", Options{}).Jobs[0].Schedule.GetCron()
		if got := c.Lines[0] + " except " + c.Exclude.GetWeekdays(); got != want {
			t.Errorf("%q: %q, want %q", text, got, want)
		}
	}
}

func TestACrontabInAnotherDialect(t *testing.T) {
	r := mustConvert(t, "0 15 10 ? * 2-6 /bin/a\n0 15 10 ? * 1 2040 /bin/b\n", Options{Dialect: cron.DialectQuartz, Queue: "q"})
	wantJobs(t, r,
		`id: "a-" queue: "q" payload: "/bin/a" schedule {cron {lines: "15 10 * * MON-FRI" zone: "UTC"}}`+cronDefaults,
		`id: "b-" queue: "q" payload: "/bin/b" schedule {cron {lines: "0 15 10 * * SUN 2040" zone: "UTC"}}`+cronDefaults)
}

func TestIDsAreUniqueAndSurviveEdits(t *testing.T) {
	ids := func(text string) (ids []string) {
		for _, job := range mustConvert(t, text, Options{}).Jobs {
			ids = append(ids, job.Id)
		}
		return ids
	}
	before := ids("@daily /bin/a 1\n@daily /bin/a 2\n@hourly /bin/a 2\n@weekly /bin/a 2\n")
	if len(before) != 4 || before[0] == before[1] || before[2] != before[1]+"-2" || before[3] != before[1]+"-3" {
		t.Fatalf("ids: %q", before)
	}
	after := ids("A=1\n@daily /bin/nëw\n5 * * * * /bin/a 2\n@weekly /bin/a 1\n")
	if len(after) != 3 || !slices.Equal(after[1:], []string{before[1], before[0]}) {
		t.Errorf("ids %q became %q", before, after)
	}
}
