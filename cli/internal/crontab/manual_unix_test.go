//go:build unix

package crontab

import (
	"cmp"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/convert"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/cron"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// testLoader returns a loader for a path, and its log.
func testLoader(path string) (*loader, *strings.Builder) {
	log := new(strings.Builder)
	return &loader{
		name: path, path: path, source: source{name: "a"}, environment: baseEnvironment(false), log: slog.New(slog.NewTextHandler(log, nil)),
		options: convert.Options{Source: "a", Zone: "UTC", LookUp: lookUpWord},
	}, log
}

// firstRuns returns a schedule's first n times in UTC after the start of 2030, which is a Tuesday.
func firstRuns(t *testing.T, c *carillonv1.Cron, n int) string {
	t.Helper()
	compiled, err := cron.Compile(cron.Spec{Lines: c.GetLines(), Zone: c.GetZone(), Exclude: cron.Exclusions{Weekdays: c.GetExclude().GetWeekdays()}})
	if err != nil {
		t.Fatal(err)
	}
	var runs []string
	for o := range compiled.All(time.Date(2030, time.January, 1, 0, 0, 0, 0, time.UTC)) {
		if runs = append(runs, o.At.UTC().Format("Jan 2 15:04")); len(runs) == n {
			break
		}
	}
	return strings.Join(runs, ", ")
}

// The rows follow the crontab(5) pages of cronie and of Debian's cron 3.0pl1. Other tests cover the permissions of files and sending email.
func TestEveryFeatureOfCrontab5WorksOrIsReported(t *testing.T) {
	self, err := lookUpAccount("")
	if err != nil {
		t.Fatal(err)
	}
	for feature, c := range map[string]struct {
		path, text string
		// runs and prints describe the one line that runs. Loading must log warns, or nothing if it is empty, and fail with fails.
		runs, prints, warns, fails string
	}{
		"blank lines and comments": {text: "\n \t# @daily echo no\n\t @daily echo yes\n", prints: "yes\n"},
		"no comment after a value": {text: "A=1 # 2\n@daily echo \"$A # 3\"", prints: "1 # 2 # 3\n"},
		"no final line break":      {text: "@daily echo yes", prints: "yes\n"},
		"spaces and quotes":        {text: "A = a  b \nB=' c '\nC=\"\"\n@daily echo \"$A|$B|${C-unset}\"", prints: "a  b| c |\n"},
		"no expansion in values":   {text: "A=1\nB=~/$A\n@daily echo \"$B\"", prints: "~/$A\n"},
		"variables apply below":    {text: "A=1\nA=2\n@daily echo $A\nA=3", prints: "2\n"},
		"default variables": {
			text: "@daily echo $SHELL $PATH $HOME $LOGNAME $USER", prints: fmt.Sprintln("/bin/sh /usr/bin:/bin", self.home, self.name, self.name),
		},
		"HOME":                      {text: "HOME=/usr\n@daily pwd", prints: "/usr\n"},
		"SHELL":                     {text: "SHELL=/bin/echo\n@daily pwd", prints: "-c pwd\n"},
		"LOGNAME":                   {text: "LOGNAME=x\n@daily echo $LOGNAME", prints: self.name + "\n", warns: "LOGNAME is ignored"},
		"MAILTO":                    {text: "MAILTO=ada\n@daily true", warns: "--smtp-addr"},
		"empty MAILTO":              {text: "MAILTO=\"\"\n@daily true"},
		"CONTENT_TYPE":              {text: "CONTENT_TYPE=text/html\n@daily true", warns: "does not affect email"},
		"CONTENT_TRANSFER_ENCODING": {text: "CONTENT_TRANSFER_ENCODING=8bit\n@daily true", warns: "does not affect email"},
		"MLS_LEVEL":                 {text: "MLS_LEVEL=s1\n@daily true", warns: "no SELinux context"},
		"XDG_SESSION_CLASS":         {text: "XDG_SESSION_CLASS=background\n@daily true", warns: "no PAM session"},
		"CRON_TZ":                   {text: "CRON_TZ=Japan\n0 12 * * * true", runs: "Jan 1 03:00"},
		"TZ":                        {text: "TZ=Japan\n0 12 * * * echo $TZ", runs: "Jan 1 12:00", prints: "Japan\n", warns: "CRON_TZ"},
		"RANDOM_DELAY":              {text: "RANDOM_DELAY=45\n0 2 * * * true", runs: "Jan 1 02:01", warns: "moves the schedules"},
		"invalid RANDOM_DELAY":      {text: "RANDOM_DELAY=1441\n0 2 * * * true", runs: "Jan 1 02:00", warns: "is ignored"},

		"lists, ranges and steps": {text: "07 1-2,10-20/7 * * * true", runs: "Jan 1 01:07, Jan 1 02:07, Jan 1 10:07, Jan 1 17:07, Jan 2 01:07"},
		"a step restarts":         {text: "*/40 * * * * true", runs: "Jan 1 00:40, Jan 1 01:00"},
		"a step beyond its field": {text: "*/61 */36 * * * true", runs: "Jan 2 00:00, Jan 3 00:00", warns: "only its first value"},
		"names":                   {text: "0 0 * feb-Apr sat,MON true", runs: "Feb 2 00:00, Feb 4 00:00"},
		"Sunday as 0":             {text: "0 0 * * 6-0 true", runs: "Jan 5 00:00, Jan 6 00:00, Jan 12 00:00"},
		"Sunday as 7":             {text: "0 0 * * 6-7 true", runs: "Jan 5 00:00, Jan 6 00:00, Jan 12 00:00"},
		"either day field":        {text: "0 0 3 * 1 true", runs: "Jan 3 00:00, Jan 7 00:00", warns: "and also on every"},
		"both day fields with *":  {text: "0 0 */2 * 1 true", runs: "Jan 7 00:00, Jan 21 00:00", warns: "both day fields"},
		"a backward range":        {text: "0 23-1 * * * true", runs: "Jan 1 01:00, Jan 1 23:00", warns: "wraps around"},
		"day 0":                   {text: "0 0 0 * * true", fails: "day of month"},
		"an impossible date":      {text: "0 0 31 2 * echo no\n@daily echo yes", prints: "yes\n", warns: "never runs"},
		"a past year":             {text: "0 0 0 1 1 * 2001 echo no\n@daily echo yes", prints: "yes\n", warns: "never runs"},
		"a random range":          {text: "0~30 ~ * * * true", runs: "Jan 1 09:10", warns: "is always"},
		"open random ranges":      {text: "59~ ~0,5 * dec~ * true", runs: "Dec 1 00:59, Dec 1 05:59", warns: "is always"},
		"a backward random range": {text: "30~10 * * * * true", fails: "not a valid random range"},
		"a skipped local time":    {text: "CRON_TZ=Europe/Berlin\n30 2 31 3 * true", runs: "Mar 31 01:00"},
		"a repeated local time":   {text: "CRON_TZ=Europe/Berlin\n30 2 27,28 10 * true", runs: "Oct 27 00:30, Oct 28 01:30"},
		"@hourly":                 {text: "@hourly true", runs: "Jan 1 01:00, Jan 1 02:00"},
		"@daily":                  {text: "@daily true", runs: "Jan 2 00:00, Jan 3 00:00"},
		"@midnight":               {text: "@midnight true", runs: "Jan 2 00:00, Jan 3 00:00"},
		"@weekly":                 {text: "@weekly true", runs: "Jan 6 00:00, Jan 13 00:00"},
		"@monthly":                {text: "@monthly true", runs: "Feb 1 00:00, Mar 1 00:00"},
		"@yearly":                 {text: "@yearly true", runs: "Jan 1 00:00, Jan 1 00:00"},
		"@annually":               {text: "@annually true", runs: "Jan 1 00:00, Jan 1 00:00"},
		"@reboot":                 {text: "@reboot echo yes", prints: "yes\n"},

		"percent signs":  {text: `@daily echo 5\%; cat%a%%b`, prints: "5%\na\n\nb\n", warns: "standard input"},
		"a leading -":    {text: "-0 1 * * * echo yes", runs: "Jan 1 01:00", prints: "yes\n", warns: "still recorded"},
		"the option -n":  {text: "@daily -n echo yes", prints: "yes\n"},
		"another option": {text: "@daily -s true", fails: "the only option"},
		"/etc/crontab":   {path: "/etc/crontab", text: "@daily " + self.name + " echo yes", prints: "yes\n"},
		"/etc/cron.d":    {path: "/etc/cron.d/app", text: "@daily " + self.name + " -n echo yes", prints: "yes\n"},
	} {
		t.Run(feature, func(t *testing.T) {
			l, log := testLoader(cmp.Or(c.path, "crontab"))
			loaded, err := l.load(c.text)
			if (err != nil) != (c.fails != "") || !strings.Contains(fmt.Sprint(err), c.fails) {
				t.Fatalf("error %v, want %q", err, c.fails)
			}
			if (log.Len() > 0) != (c.warns != "") || !strings.Contains(log.String(), c.warns) {
				t.Errorf("logged %q, want %q", log, c.warns)
			}
			if err != nil {
				return
			}
			if len(loaded.lines) != 1 {
				t.Fatalf("%d lines run", len(loaded.lines))
			}
			h := &handler{log: l.log}
			h.table.Store(loaded)
			for id, line := range loaded.lines {
				if out, err := h.handle(t.Context(), &client.Execution{JobID: id}); err != nil || string(out) != c.prints {
					t.Errorf("printed %q, %v; want %q", out, err, c.prints)
				}
				if c.runs == "" {
					continue
				}
				if got := firstRuns(t, line.Job.GetSchedule().GetCron(), strings.Count(c.runs, ",")+1); got != c.runs {
					t.Errorf("runs at %s, want %s", got, c.runs)
				}
			}
		})
	}
}
