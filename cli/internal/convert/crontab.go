package convert

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/cron"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// crontabQueue is the default queue of a crontab's jobs. Its workers run payloads as shell scripts, so it is not the queue that
// other jobs get by default.
const crontabQueue = "crontab"

// crontab reads a crontab. Its fields hold the effect of the variables so far, because each applies to the lines below it.
type crontab struct {
	*conversion
	env    environment
	zone   string
	spread time.Duration
}

var (
	assignment   = regexp.MustCompile(`^([A-Za-z_][\w.-]*)[ \t]*=[ \t]*(.*)$`)
	entryStart   = regexp.MustCompile(`^([\d*@~?]|H[ \t/(])`)
	userName     = regexp.MustCompile(`^[A-Za-z_][\w.-]{0,31}$`)
	yearField    = regexp.MustCompile(`^(\*|\d{4})[\d,/-]*$`)
	weekdayField = regexp.MustCompile(`^(?i)([\d*?]|SUN|MON|TUE|WED|THU|FRI|SAT)([\d*,/#L-]|SUN|MON|TUE|WED|THU|FRI|SAT)*$`)
)

func (c *conversion) readCrontab(text string) {
	t := &crontab{conversion: c}
	if c.Format == "" && c.result.Format == SystemCrontab {
		c.note(0, "read as a system crontab, with a user before each command; if it has none, use --format crontab")
	}
	line := 0
	for content := range strings.Lines(text) {
		if line++; c.overLimit() != nil {
			return
		}
		content = strings.TrimSpace(content)
		switch m := assignment.FindStringSubmatch(content); {
		case content == "":
		case content[0] == '#':
			c.noteOnce(line, "comments, including entries that are commented out, are not carried over")
		case m != nil:
			t.assign(line, m[1], unquote(m[2]))
		default:
			// In cronie, a leading - only turns off logging.
			job, err := t.entry(line, strings.TrimPrefix(content, "-"))
			c.add(line, job, err)
		}
	}
}

// unquote removes the quotes around a variable's value. Cron expands nothing in it.
func unquote(value string) string {
	if n := len(value); n >= 2 && value[0] == value[n-1] && (value[0] == '"' || value[0] == '\'') {
		return value[1 : n-1]
	}
	return value
}

// assign handles a variable.
func (t *crontab) assign(line int, name, value string) {
	switch name {
	case "CRON_TZ":
		t.zone = value
	case "RANDOM_DELAY":
		minutes, err := strconv.Atoi(value)
		if err != nil || minutes < 0 || minutes > 24*60 {
			t.note(line, "RANDOM_DELAY is not carried over: it must be 0 to 1440 minutes")
			minutes = 0
		}
		t.spread = time.Duration(minutes) * time.Minute
	case "MAILTO", "MAILFROM", "CONTENT_TYPE", "CONTENT_TRANSFER_ENCODING":
		if value != "" {
			t.note(line, "%s is not carried over: Carillon sends no mail; output is kept as the execution's result, and failures become dead letters", name)
		}
	case "TZ":
		t.note(line, "TZ is passed to the commands but does not affect their schedules, as in most crons; for that use CRON_TZ or --zone")
		t.env.set(variable{name: name, value: value})
	case "SHELL":
		t.env.shell = value
	default:
		t.export(line, name, value)
	}
}

// export handles a variable that only the commands use.
func (t *crontab) export(line int, name, value string) {
	switch {
	case strings.ContainsAny(name, ".-"):
		t.note(line, "%.64s is not carried over: a shell cannot set a variable with that name", name)
	case isSecret(name, value):
		t.note(line, "%.64s looks like a secret and is not copied; set it in the worker's environment, or the commands below it fail", name)
		t.env.set(variable{name: name, isSecret: true})
	default:
		t.note(line, "%.64s is copied into the payloads below it, where everyone who may read the jobs can see it", name)
		t.env.set(variable{name: name, value: value})
	}
}

// entry converts a line with a schedule and a command.
func (t *crontab) entry(line int, text string) (*carillonv1.JobSpec, error) {
	if !entryStart.MatchString(text) {
		return nil, errors.New("the line is neither NAME=value nor a schedule and a command; cron has no export and no continuation lines")
	}
	fields, rest := t.cutSchedule(text)
	user, rest, err := t.cutUser(line, rest)
	if err != nil {
		return nil, err
	}
	// Cron neither retries a command nor makes up for runs that it missed.
	job := &carillonv1.JobSpec{
		Queue: cmp.Or(t.Queue, crontabQueue), CatchUp: carillonv1.CatchUp_CATCH_UP_NONE, Retry: &carillonv1.RetryPolicy{MaxAttempts: 1},
	}
	if job.Schedule, err = t.scheduleOf(line, fields); err != nil {
		return nil, err
	}
	if t.spread > 0 {
		job.Schedule.Spread = durationpb.New(t.spread)
	}
	command, input, hasInput := cutInput(rest)
	if hasInput {
		t.note(line, `the command ends at its first %%, and the rest is its standard input, as in cron; write \%% for a percent sign`)
	}
	t.noteSecretIn(line, rest)
	job.Id = t.unusedID(line, "", derivedID(programOf(command), user+" "+rest))
	job.Payload, job.ContentType = []byte(t.env.script(command, input)), ScriptType
	if user != "" {
		t.runAs(line, job, user)
	}
	return job, nil
}

// runAs gives each user of a system crontab a queue, so that a worker can run under that account.
func (t *crontab) runAs(line int, job *carillonv1.JobSpec, user string) {
	setLabel(job, "user", user)
	if t.Queue == "" {
		job.Queue += "-" + user
	}
	t.noteOnce(line, fmt.Sprintf("commands run as the worker's user; to keep the user %s, run the workers of the queue %s under that account", user, job.Queue))
}

// cutWord splits text after its first word.
func cutWord(text string) (word, rest string) {
	end := strings.IndexAny(text, " \t")
	if end < 0 {
		return text, ""
	}
	return text[:end], strings.TrimLeft(text[end:], " \t")
}

// cutSchedule splits an entry after its schedule.
func (t *crontab) cutSchedule(text string) (fields []string, rest string) {
	count := 5
	switch first, _ := cutWord(text); {
	case strings.EqualFold(first, "@every"):
		count = 2
	case first[0] == '@':
		count = 1
	case t.Dialect >= cron.DialectQuartz:
		count = 6
	}
	for rest = text; rest != ""; {
		word, after := cutWord(rest)
		isYear := t.Dialect == cron.DialectQuartz && len(fields) == 6 && yearField.MatchString(word)
		if len(fields) >= count && !isYear {
			break
		}
		fields, rest = append(fields, word), after
	}
	return fields, rest
}

// cutUser splits what follows the schedule into the user, which only a system crontab has, and the command.
func (t *crontab) cutUser(line int, text string) (user, command string, err error) {
	first, rest := cutWord(text)
	switch {
	case text == "":
		return "", "", errors.New("it has no command; an entry has five time fields or a macro such as @daily, and then the command")
	case weekdayField.MatchString(first):
		return "", "", errors.New("it has more time fields than expected; if it has seconds or a year, use --dialect quartz or --dialect eventbridge")
	case t.result.Format == SystemCrontab && (!userName.MatchString(first) || rest == ""):
		return "", "", errors.New("it lacks the user before the command; for a crontab without users, use --format crontab")
	case t.result.Format == SystemCrontab:
		user, text = first, rest
	case t.Format == "" && userName.MatchString(first) && rest != "" && rest[0] != '-' && !isCommonProgram(first):
		t.noteOnce(line, fmt.Sprintf("%q is read as a program; if it is a user, use --format system-crontab", first))
	}
	if text[0] == '-' {
		return "", "", errors.New("options before the command, such as -n or -s, are not supported; remove them, and set overlap to skip in place of -s")
	}
	return user, text, nil
}

// scheduleOf converts the time fields of an entry.
func (t *crontab) scheduleOf(line int, fields []string) (*carillonv1.Schedule, error) {
	var excluded string
	if len(fields) == 5 && t.Dialect == cron.DialectUnspecified {
		if fields, excluded = fromVixieDays(fields); excluded != "" {
			t.note(line, "in cron a day must match both day fields if one begins with *, so the other weekdays become an exclusion; "+
				"use --dialect standard if either field is enough")
		}
	}
	s, err := t.schedule(line, strings.Join(fields, " "), t.Dialect, t.zone)
	if err != nil || excluded == "" {
		return s, err
	}
	c := s.GetCron()
	c.Exclude = &carillonv1.Exclusions{Weekdays: excluded}
	if _, err := cron.Compile(cron.Spec{Lines: c.Lines, Zone: c.Zone, Exclude: cron.Exclusions{Weekdays: excluded}}); err != nil {
		return nil, errors.Unwrap(err)
	}
	return s, nil
}

// fromVixieDays rewrites five time fields so that they match the same days in Carillon as in Vixie cron, and returns the
// weekdays to exclude. Vixie cron requires both day fields to match if one of them begins with *, and otherwise either.
func fromVixieDays(fields []string) (rewritten []string, excluded string) {
	const dayAt, weekdayAt = 2, 4
	days, weekdays := fields[dayAt], cron.ShortenNames(fields[weekdayAt])
	if _, err := cron.Parse(cron.ShortenNames(strings.Join(fields, " "))); err != nil || days == "*" || weekdays == "*" || days == "?" || weekdays == "?" {
		return fields, ""
	}
	rewritten = slices.Clone(fields)
	if days[0] != '*' && weekdays[0] != '*' {
		if isEveryValue(days) || isEveryValue(weekdays) {
			rewritten[dayAt], rewritten[weekdayAt] = "*", "*"
		}
		return rewritten, ""
	}
	if isEveryValue(days) || strings.ContainsAny(weekdays, "#Ll") { // Vixie cron has neither # nor L
		return fields, ""
	}
	rewritten[weekdayAt] = "*"
	return rewritten, otherWeekdays(weekdays)
}

// isEveryValue reports whether a field has an item that Carillon reads as unrestricted.
func isEveryValue(field string) bool {
	return slices.ContainsFunc(strings.Split(field, ","), func(item string) bool { return item == "*" || item == "*/1" })
}

// otherWeekdays lists the days that a valid day-of-week field does not match.
func otherWeekdays(field string) string {
	var others []string
	for weekday := time.Sunday; weekday <= time.Saturday; weekday++ {
		name := strings.ToUpper(weekday.String()[:3])
		// A schedule on this day still fires despite the exclusion only if the field does not match the day.
		if _, err := cron.Compile(cron.Spec{Lines: []string{"0 0 0 * * " + name + " 2000"}, Zone: "UTC", Exclude: cron.Exclusions{Weekdays: field}}); err == nil {
			others = append(others, name)
		}
	}
	return strings.Join(others, ",")
}
