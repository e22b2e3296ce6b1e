package convert

import (
	"cmp"
	"crypto/sha256"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Entry is a line of a crontab with a schedule and a command.
type Entry struct {
	Line int
	// Job has the line's id and schedule, and cron's rules for retries and missed runs. It has no schedule if the line is @reboot or dormant.
	Job *carillonv1.JobSpec
	// IsDormant reports that the line matches no future date. February 31 is a common way to disable one.
	IsDormant bool
	// User is empty unless the file is a system crontab.
	User string
	// Command is for the shell, and Input is its standard input.
	Command, Input string
	// Variables has the assignments above the line in their order, as NAME=value. Entries share it, so it must not be modified.
	Variables []string
	// Keys recognize the entry when its id changes. ReadCrontab derives them from the user, the command and the schedule. The first
	// ignores white space, and is the one to store. The others match what earlier releases have stored.
	Keys []string
	// scheduleID is derived from the file, the user, the command and the schedule, and LongID from the variables too. The job's id ends
	// in one of them if another entry has the same command.
	scheduleID, LongID string

	// identity is the user and the command as written, and schedule the time fields with CRON_TZ.
	identity, schedule string
}

// Variable returns the value of one of the entry's variables, or "".
func (e *Entry) Variable(name string) string {
	value, _ := e.LookUp(name)
	return value
}

// LookUp is like Variable, but also reports whether the variable is set.
func (e *Entry) LookUp(name string) (value string, isSet bool) {
	for _, v := range slices.Backward(e.Variables) {
		if value, ok := strings.CutPrefix(v, name+"="); ok {
			return value, true
		}
	}
	return "", false
}

// crontabTarget receives the lines of a crontab in order: a scriptWriter for Convert, or an entryList for ReadCrontab.
type crontabTarget interface {
	comment(line int)
	// variable receives the variables that are meant for the commands.
	variable(line int, name, value string)
	// entry completes an entry's job, or returns why it must be left out.
	entry(e *Entry) error
}

// crontab reads a crontab. Its fields hold the effect of the variables so far, because each applies to the lines below it.
type crontab struct {
	*conversion
	target    crontabTarget
	variables []string
	zone      string
	// delays has the assignments to RANDOM_DELAY, after one without a delay.
	delays []*randomDelay
}

// errNeverDue is returned by a crontabTarget that has no use for a dormant entry. No run is lost, so it does not count as left out.
var errNeverDue = errors.New("the entry is never due")

var (
	assignment = regexp.MustCompile(`^([A-Za-z_][\w.-]*)[ \t]*=[ \t]*(.*)$`)
	spaces     = regexp.MustCompile(`[ \t]+`)
	entryStart = regexp.MustCompile(`^([\d*@~?]|H[ \t/(])`)
)

// readCrontab reads a crontab of either format.
func (c *conversion) readCrontab(name, text string, target crontabTarget) (err error) {
	if c.result.Format = c.Format; c.Format == "" {
		if c.result.Format, err = c.crontabFormat(name, text); err != nil {
			return err
		}
		if c.result.Format == SystemCrontab && !isSystemPath(name) {
			c.note(0, "read as a system crontab, with a user before each command; if it has none, use --format crontab")
		}
	}
	t, line := &crontab{conversion: c, target: target, delays: []*randomDelay{{}}}, 0
	for content := range strings.Lines(text) {
		if line++; c.overLimit() != nil {
			break
		}
		content = strings.TrimSpace(content)
		switch m := assignment.FindStringSubmatch(content); {
		case content == "":
		case content[0] == '#':
			target.comment(line)
		case m != nil:
			t.assign(line, m[1], unquote(m[2]))
		default:
			content, isQuiet := strings.CutPrefix(content, "-")
			if isQuiet && entryStart.MatchString(content) {
				c.noteOnce(line, "a leading - turns off logging in cronie, but here the line's runs are still recorded")
			}
			if job, err := t.entry(line, content); !errors.Is(err, errNeverDue) {
				c.add(line, job, err)
			}
		}
	}
	t.applyDelays()
	return nil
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
	t.variables = append(t.variables, name+"="+value)
	switch name {
	case "CRON_TZ":
		t.zone = value
	case "RANDOM_DELAY":
		minutes, err := strconv.Atoi(value)
		if err != nil || minutes < 0 || minutes > minutesPerDay {
			t.note(line, "RANDOM_DELAY is ignored: it must be 0 to 1440 minutes")
			minutes = 0
		}
		t.delays = append(t.delays, &randomDelay{line: line, maxMinutes: minutes})
	case "MLS_LEVEL", "XDG_SESSION_CLASS":
		t.note(line, "%s is only passed to the commands: they get no SELinux context and no PAM session", name)
		t.target.variable(line, name, value)
	case "TZ":
		t.note(line, "TZ is passed to the commands but does not affect their schedules, as in most crons; for that use CRON_TZ or --zone")
		fallthrough
	default:
		t.target.variable(line, name, value)
	}
}

// entry converts a line with a schedule and a command.
func (t *crontab) entry(line int, text string) (job *carillonv1.JobSpec, err error) {
	if !entryStart.MatchString(text) {
		return nil, errors.New("the line is neither NAME=value nor a schedule and a command; cron has no export and no continuation lines")
	}
	fields, rest := cutSchedule(text)
	// Cron neither retries a command nor makes up for runs that it missed.
	job = &carillonv1.JobSpec{CatchUp: carillonv1.CatchUp_CATCH_UP_NONE, Retry: &carillonv1.RetryPolicy{MaxAttempts: 1}}
	e := &Entry{Line: line, Job: job, Variables: slices.Clip(t.variables)}
	if e.User, rest, err = t.cutUser(line, rest); err != nil {
		return nil, err
	}
	e.identity, e.schedule = e.User+" "+rest, strings.Join(fields, " ")+" "+t.zone
	if !strings.EqualFold(fields[0], "@reboot") {
		if err := t.setSchedule(e, fields); err != nil {
			return nil, err
		}
	}
	var hasInput bool
	if e.Command, e.Input, hasInput = cutInput(rest); hasInput {
		t.note(line, `the command ends at its first %%, and the rest is its standard input, as in cron; write \%% for a percent sign`)
	}
	t.noteSecretIn(line, rest)
	if e.User != "" {
		setLabel(job, "user", e.User)
	}
	return job, t.target.entry(e)
}

// setSchedule gives an entry's job the schedule of its time fields, or marks the entry as dormant.
func (t *crontab) setSchedule(e *Entry, fields []string) error {
	fields, err := t.rewriteRanges(e, fields)
	if err != nil {
		return err
	}
	s, err := t.scheduleOf(e.Line, fields)
	if e.IsDormant = t.isNeverDue(s, err); e.IsDormant {
		t.note(e.Line, "the line never runs and is skipped, because no future date matches %.64q", strings.Join(fields, " "))
		return nil
	}
	if err != nil {
		return err
	}
	// Without workers the runs would pile up. With this deadline, each expires before the next one is due.
	e.Job.Schedule, e.Job.StartDeadline = s, durationpb.New(min(shortestGap(s), time.Hour))
	switch delay := t.delays[len(t.delays)-1]; {
	case delay.maxMinutes == 0:
	case s.GetCron() != nil:
		delay.schedules = append(delay.schedules, s.GetCron())
	default: // an interval has no time of day to move, and no order among the lines
		s.Spread = durationpb.New(time.Duration(delay.maxMinutes) * time.Minute)
	}
	return nil
}

// ReadCrontab reads a crontab for a program that runs the commands itself. The name only helps to detect the format. The payload of each
// job shows its command, and no job contains a variable. The result lists the lines that are left out, and is valid only without any.
func ReadCrontab(name string, content []byte, options Options) ([]*Entry, *Result, error) {
	c := newConversion(options)
	list := &entryList{conversion: c, names: map[string]bool{}, uses: map[string]int{}}
	text, err := decode(content) // other bytes reach the shell unchanged, as in cron
	if err == nil {
		err = c.readCrontab(name, text, list)
	}
	if len(list.names) > maxVariables {
		err = fmt.Errorf("the file sets more than %d different variables", maxVariables)
	}
	list.shortenIDs()
	result, err := c.finish(err)
	return list.entries, result, err
}

// entryList collects the entries for ReadCrontab.
type entryList struct {
	*conversion
	entries []*Entry
	// names has the names of the variables so far.
	names map[string]bool
	// variables is a hash of the variables so far.
	variables [sha256.Size]byte
	// uses counts the entries that could have each id.
	uses map[string]int
}

func (*entryList) comment(int) {}

func (l *entryList) variable(line int, name, value string) {
	switch name {
	case "CONTENT_TYPE", "CONTENT_TRANSFER_ENCODING":
		l.note(line, "%s does not affect email, which is always plain text in UTF-8", name)
	case "LOGNAME":
		l.note(line, "LOGNAME is ignored, as in cron: it is always the name of the line's user")
	}
	l.names[name] = true
	l.variables = sha256.Sum256(append(l.variables[:], name+"="+value...))
}

func (l *entryList) entry(e *Entry) error {
	e.Job.Queue, e.Job.Payload, e.Job.ContentType = cmp.Or(l.Queue, crontabQueue), []byte(e.Command), "text/plain"
	e.Keys = []string{
		derivedID("line", withoutSpaces(e.identity)+"\n"+e.schedule),
		e.derivedID("\n" + e.schedule),
		derivedID(programOf(e.Command), spaces.ReplaceAllString(e.identity, " ")+"\n"+e.schedule),
	}
	if l.File != "" {
		e.identity += "\n" + l.File
	}
	e.scheduleID = e.derivedID("\n" + e.schedule)
	// Two bytes of the hash tell entries apart, and are too few to confirm a guess at a secret.
	e.LongID = e.derivedID(fmt.Sprintf("\n%s\n%x", e.schedule, l.variables[:2]))
	for _, id := range []string{e.derivedID(""), e.scheduleID, e.LongID} {
		l.uses[id]++
	}
	if e.Job.Id = e.LongID; l.uses[e.LongID] > 1 { // nothing but their order tells such entries apart
		e.Job.Id += "-" + strconv.Itoa(l.uses[e.LongID])
	}
	l.entries = append(l.entries, e)
	return nil
}

// shortenIDs derives each id from as little as makes it unique, so that the usual entry keeps it when its schedule or variables change.
// Unlike numbering, this never passes an entry's id to another one that remains when it is removed.
func (l *entryList) shortenIDs() {
	for _, e := range l.entries {
		for _, id := range []string{e.derivedID(""), e.scheduleID} {
			if l.uses[id] == 1 {
				e.Job.Id = strings.TrimSuffix(e.Job.Id, e.LongID) + id // the source remains
				break
			}
		}
	}
}

// derivedID returns an id for the entry's user and command, together with any further text.
func (e *Entry) derivedID(further string) string {
	return derivedID(programOf(e.Command), e.identity+further)
}
