package convert

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cron"
)

// cronDefaults is what every job of a crontab has.
const cronDefaults = ` catch_up: CATCH_UP_NONE retry {max_attempts: 1} start_deadline {seconds: 3600} content_type: "text/x-shellscript" `

func TestCrontabVariablesApplyToTheLinesBelowThem(t *testing.T) {
	r := mustConvert(t, `# nightly work
MAILTO=ops@example.org
30 2 * * *	cd /srv && nice -n 5 ./backup.sh --full # all of it
CRON_TZ = "Asia/Tokyo"
RANDOM_DELAY=0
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
		`id: "report-" queue: "crontab" schedule {cron {lines: "@daily" zone: "Asia/Tokyo"}}
		 payload: "export PATH='$HOME/bin'\n"
		   ': "${DB_PASSWORD?must be set in the environment of the worker}"\n'
		   ': "${URL?must be set in the environment of the worker}"\n/bin/report'`+cronDefaults)
	wantNotes(t, r, map[int]string{
		1: "comments", 2: "MAILTO is not carried over", 3: "--zone", 6: "PATH is copied", 7: "secret", 8: "secret",
		10: "left out", 11: "left out", 12: "--dialect standard", 13: "no command",
	})
	if strings.Contains(fmt.Sprint(r), "hunter2") || r.LeftOut != 4 {
		t.Errorf("a secret is shown, or the count is wrong: %+v", r)
	}
}

func TestASecretInACommandIsNoted(t *testing.T) {
	r := mustConvert(t, "@daily curl https://me:hunter2@example.org\n@daily sync --password=hunter2\n@daily sync --password=$P\n", Options{Zone: "UTC", Source: "web"})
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
	r := mustConvert(t, "17 * * * * root run-parts /etc/cron.hourly\n@daily deploy /bin/clean\n@daily /bin/nobody\n# dow user command\n",
		Options{Zone: "Europe/Berlin"})
	wantJobs(t, r,
		`id: "run-parts-" queue: "crontab-root" labels {key: "user" value: "root"} payload: "run-parts /etc/cron.hourly"
		 schedule {cron {lines: "17 * * * *" zone: "Europe/Berlin"}}`+cronDefaults,
		`id: "clean-" queue: "crontab-deploy" labels {key: "user" value: "deploy"} payload: "/bin/clean"
		 schedule {cron {lines: "@daily" zone: "Europe/Berlin"}}`+cronDefaults)
	wantNotes(t, r, map[int]string{0: "system crontab", 1: "root", 3: "lacks the user"})
}

func TestAUserIsNeverSilentlyTakenForAProgram(t *testing.T) {
	const asks Format = ""
	for text, want := range map[string]Format{
		"0 3 * * * postgres /usr/bin/vacuumdb -a":                SystemCrontab,
		"0 0 3 * * * * root /bin/x":                              SystemCrontab,
		"@daily deploy ./clean\n@daily root ./x":                 SystemCrontab,
		"# m h dom mon dow user command\n@daily deploy ./clean":  SystemCrontab,
		"@daily root ./x\n@daily git ./gc":                       SystemCrontab,
		"0 2 * * * /opt/fetch\n0 3 * * * root report.C":          asks,
		"@daily root report.C\n@daily php fetch.php":             asks,
		"@daily root ./x\n@daily root >/var/log/x":               SystemCrontab,
		"@daily root -n /bin/x":                                  asks,
		"@daily deploy ./clean":                                  asks,
		"@daily deploy php artisan schedule:run":                 asks,
		"@daily node /usr/local/bin/node app.js":                 asks,
		"@daily git cd /srv && ./gc":                             asks,
		"@daily deploy /usr/bin/clean\n@daily /usr/bin/userless": asks,
		"@daily restic backup /srv\n@daily /usr/bin/userless":    Crontab,
		"@daily restic --quiet backup":                           Crontab,
		"@daily restic >/dev/null 2>&1":                          Crontab,
		"@daily root -b -q plot.C":                               Crontab,
		"@daily node /srv/app.js":                                Crontab,
		"@daily nice /usr/bin/clean\n@daily certbot renew":       Crontab,
	} {
		r, err := Convert("-", []byte(text), Options{})
		if want == asks && (err == nil || !strings.Contains(err.Error(), "--format system-crontab")) || want != asks && (err != nil || r.Format != want) {
			t.Errorf("%q: %+v, %v; want the format %q", text, r, err, want)
		}
	}
	for name, want := range map[string]Format{"/etc/cron.d/app": SystemCrontab, "/var/spool/cron/crontabs/ada": Crontab} {
		if r, err := Convert(name, []byte("@daily deploy ./clean"), Options{}); err != nil || r.Format != want {
			t.Errorf("%s: %+v, %v", name, r, err)
		}
	}
}

func TestTheHostsUsersAndProgramsSettleTheFormat(t *testing.T) {
	options := Options{LookUp: func(word string) (bool, bool) { return word != "restic", word != "deploy" }}
	for word, want := range map[string]Format{"deploy": SystemCrontab, "restic": Crontab, "backup": ""} {
		if _, r, err := ReadCrontab("-", []byte("@daily "+word+" now"), options); (err != nil) != (want == "") || err == nil && r.Format != want {
			t.Errorf("%s: %+v, %v", word, r, err)
		}
	}
}

func TestEntriesWithSecondsOrAYear(t *testing.T) {
	for _, c := range []struct {
		fields     string
		dialect    cron.Dialect
		want, note string
	}{
		{fields: "0 0 9 * * 1 *", want: "0 9 * * 1"},
		{fields: "*/2 * * * * * *", want: "*/2 * * * * *"},
		{fields: "0 0 9 * * Monday 2040", want: "0 0 9 * * 1 2040"},
		{fields: "0 9 * * 1 2040", want: "0 0 9 * * 1 2040"},
		{fields: "0 9 * * MON *", want: "0 9 * * 1"},
		{fields: "0 9 * * 1 *", note: "put 0 for the second"},
		{fields: "0 0 9 * * 1", note: "--dialect standard"},
		{fields: "0 0 9 * * 1", dialect: cron.DialectStandard, want: "0 9 * * 1"},
		{fields: "0 0 9 ? * 2 *", note: "--dialect quartz"},
		{fields: "0 0 9 * * 1 *", dialect: cron.DialectQuartz, want: "0 9 * * 0", note: "lacks the ?"},
		{fields: "0 0 9 * * 1 * *", note: "too many"},
	} {
		r, got := mustConvert(t, c.fields+" /opt/report", Options{Dialect: c.dialect}), ""
		if len(r.Jobs) > 0 {
			pattern, _ := cron.Parse(r.Jobs[0].Schedule.GetCron().Lines[0])
			got = pattern.String() + " " + string(r.Jobs[0].Payload)
		}
		if wantNotes(t, r, map[int]string{1: c.note}); strings.TrimSuffix(got, " /opt/report") != c.want {
			t.Errorf("%+v: %q", c, got)
		}
	}
}

func TestARunExpiresBeforeTheNextIsDue(t *testing.T) {
	for fields, want := range map[string]time.Duration{
		"* * * * *": time.Minute, "*/7 * * * *": 4 * time.Minute, "10,30 3 * * *": 20 * time.Minute, "@weekly": time.Hour,
		"*/25 * * * * * *": 10 * time.Second, "30 */5 * * * * *": 5 * time.Minute, "@every 90s": 90 * time.Second, "@every 24h": time.Hour,
	} {
		if got := mustConvert(t, fields+" /bin/x", Options{}).Jobs[0].StartDeadline.AsDuration(); got != want {
			t.Errorf("%s: the start deadline is %s, want %s", fields, got, want)
		}
	}
}

func TestAListInACrontabIsNotTheHeaderOfATable(t *testing.T) {
	for _, text := range []string{
		"0 9 * * 1 /opt/export --columns id,name,date", "@daily /opt/export -c 'x;queue;cron;id'", "0 9 * * 1 ps | time | tz",
		"COLUMNS=a,id,name,date\n@daily /opt/export", "\t# id,cron\n@daily /opt/export", "0\t9\t*\t*\t1\ttime\tjob",
	} {
		if r := mustConvert(t, text, Options{LookUp: func(string) (bool, bool) { return false, true }}); r.Format != Crontab || len(r.Jobs) != 1 {
			t.Errorf("%q: %+v", text, r)
		}
	}
	if r := mustConvert(t, "cron,id\n0 9 * * * ,a b\n", Options{}); r.Format != CSV {
		t.Errorf("a table that begins with its schedules is read as %s", r.Format)
	}
}

func TestOnlyVariablesThatHoldASecretAreWithheld(t *testing.T) {
	for want, list := range map[bool]string{
		false: `AUTH_DIR=/x/auth GIT_AUTHOR_EMAIL=a@b.c BYPASS_CACHE=1 PASSENGER_ENV=prod PWD=/x SSH_AUTH_SOCK=/x TOKEN_TTL=60 PGPASSFILE=/x
			SSH_KEY=/home/a/id GOOGLE_APPLICATION_CREDENTIALS=/etc/a.json PRIVATE_IP=10.0.0.1 USE_AUTH=true AUTH_URL=https://a.example/in
			TOKEN_URL=https://a.example:8443/oauth2/v2.0/token`,
		true: `DB_PASSWORD=x PGPASSWORD=x MYSQL_PWD=x APIKEY=x AUTHORIZATION=x AUTH=x AWS_SECRET_ACCESS_KEY=/k7/x SECRET_KEY_BASE=x DIR_TOKEN=x
			BYPASS_TOKEN=x SLACK_WEBHOOK_URL=https://a.example/x AUTH_URL=https://a.example/?t=x AUTH_HOST=ftp://a:b@c
			AUTH_WEBHOOK_URL=https://hooks.example/services/T/B/SECRET AUTH_WEBHOOK_URL=https://a.example/x TOKEN_URL=https://TOKEN@host/
			AUTH_URL=https://a.example/in/k7Qx93 AUTH_HOST=https://TOKEN@host`,
	} {
		for variable := range strings.FieldsSeq(list) {
			if name, value, _ := strings.Cut(variable, "="); isSecret(name, value) != want {
				t.Errorf("%s: withheld is %t", variable, !want)
			}
		}
	}
}

func TestEntriesWithOneCommandAreToldApartByTheirContent(t *testing.T) {
	ids := func(text string) (all []string) {
		entries, r, err := ReadCrontab("-", []byte(text), Options{Source: "a", Zone: "UTC"})
		if err != nil || r.LeftOut > 0 {
			t.Fatal(r, err)
		}
		for _, e := range entries {
			if slices.Contains(all, e.Job.Id) || !strings.HasPrefix(e.Job.Id, "a:x-") {
				t.Errorf("line %d of %q has the id %s", e.Line, text, e.Job.Id)
			}
			all = append(all, e.Job.Id)
		}
		return all
	}
	const daily, hourly, weekly = "@daily /bin/x\n", "@hourly /bin/x\n", "@weekly /bin/x\n"
	for _, c := range [][2]string{{daily, hourly + weekly}, {daily, "A=1\n" + daily + "A=2\n" + daily}} {
		if before, after := ids(c[0]+c[1]), ids(c[1]); !slices.Equal(before[1:], after) {
			t.Errorf("removing the first line of %q changes %q to %q", c[0]+c[1], before, after)
		}
	}
	ids(daily + daily)
	converted := mustConvert(t, daily+hourly, Options{Source: "a"}).Jobs
	if alone := ids(weekly)[0]; converted[0].Id != alone || converted[1].Id != alone+"-2" {
		t.Errorf("a single entry has the id %s, and Convert gives %v", alone, converted)
	}
}

func TestASourceScopesIDsAndQueues(t *testing.T) {
	const text = "@daily root /bin/x\n"
	wantNotes(t, mustConvert(t, text, Options{}), map[int]string{0: "--source NAME"})
	r := mustConvert(t, text, Options{Source: "web1"})
	wantJobs(t, r, `id: "web1:x-" queue: "crontab-root@web1" labels {key: "user" value: "root"} labels {key: "carillon/source" value: "web1"}
		payload: "/bin/x" schedule {cron {lines: "@daily" zone: "UTC"}}`+cronDefaults)
	if strings.Contains(fmt.Sprint(r.Notes), "--source") {
		t.Errorf("notes: %v", r.Notes)
	}
	longest := strings.Repeat("s", MaxSourceBytes)
	r = mustConvert(t, strings.Repeat("@daily /"+strings.Repeat("p", 200)+"\n", 2), Options{Source: longest})
	if len(r.Jobs) != 2 || CheckSource(longest) != nil || CheckSource(longest+"s") == nil || CheckSource("a:b") == nil {
		t.Errorf("with the longest source: %+v", r)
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

func TestAnImpossibleDateIsOnlyAWarning(t *testing.T) {
	r := mustConvert(t, "0 0 31 2 * /bin/a\n0 0 31 apr,jun * /bin/b\n0 0 30 February */2 /bin/c\n0 0 31 2 1 /bin/mondays", Options{})
	if wantNotes(t, r, map[int]string{1: "never runs", 2: "never runs", 3: "never runs"}); len(r.Jobs) != 1 || r.LeftOut != 0 {
		t.Errorf("%+v", r)
	}
}

// The ids and keys are those that version 0.3.0 stores for this file.
func TestEntriesKeepTheirReleasedIDs(t *testing.T) {
	entries, _, err := ReadCrontab("-", []byte("RANDOM_DELAY=9\nMLS_LEVEL=s1\n0 1 * * * echo  a\n0 2 * * * echo b\n0 3 * * * echo b\nA=1\n0 3 * * * echo b\n"),
		Options{Source: "local"})
	var got []string
	for _, e := range entries {
		got = append(got, e.Job.Id+" "+e.Keys[1])
	}
	slices.Sort(got)
	if want := []string{
		"local:echo-2be98a58 echo-da0f71dc",
		"local:echo-72c23148 echo-13bcbaed",
		"local:echo-8d004349 echo-8d004349",
		"local:echo-deac97fc echo-da0f71dc",
	}; err != nil || !slices.Equal(got, want) {
		t.Errorf("%q, %v", got, err)
	}
}

func variableLines(n int) string {
	var b strings.Builder
	for i := range n {
		fmt.Fprintf(&b, "V%d=1\n", i)
	}
	return b.String()
}

func TestRepeatedWarningsAreCounted(t *testing.T) {
	for n, ending := range map[int]string{maxNotesPerKind: "can see it", maxNotesPerKind + 1: "(and 1 more warnings like this)"} {
		r := mustConvert(t, variableLines(n)+"TOKEN=x\n"+strings.Repeat("bad\n", 150), Options{Format: Crontab})
		wantNotes(t, r, map[int]string{n + 1: "secret", n + 101: "50 more entries"})
		if len(r.Notes) != 2*maxNotesPerKind+1 || !strings.HasSuffix(r.Notes[maxNotesPerKind-1].Text, ending) || r.LeftOut != 150 {
			t.Errorf("%d variables: %v", n, r.Notes)
		}
	}
}

func TestACrontabThatIsRunHasALimitOnVariables(t *testing.T) {
	for n, isRefused := range map[int]bool{maxVariables: false, maxVariables + 1: true} {
		if _, _, err := ReadCrontab("-", []byte(variableLines(n)+"V1=2"), Options{}); (err != nil) != isRefused {
			t.Errorf("%d variables: %v", n, err)
		}
	}
}
