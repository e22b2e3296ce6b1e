package jobtitle

import (
	"bytes"
	"cmp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	"github.com/carillon-scheduler/carillon/internal/api/taskname"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A crontab's command is only in its job's payload, where it is protected. These mark such a job.
const (
	// CronQueuePrefix begins the queues of carillon cron, whose payloads are commands.
	CronQueuePrefix = taskname.CronQueuePrefix
	// OriginLabel holds the result of FormatOrigin.
	OriginLabel = "carillon/origin"
)

const (
	maxTextBytes  = 1024
	maxItemBytes  = 256
	maxTitleSteps = 3
	// maxPathBytes keeps an origin within the limit for a label's value.
	maxPathBytes = 230
	ellipsis     = "…"
)

// Definition is what a summary is made from.
type Definition struct {
	ID string
	// HasDerivedID means that the server derived the id from an idempotency key. Such an id has no recognizable form.
	HasDerivedID bool
	// ChildName is the name of a child job in its parent's journal.
	ChildName string
	// OnceKey is the unique or debounce key.
	OnceKey, SequenceKey, FairnessKey   string
	Queue, ContentType, Handler, Origin string
	// Steps has the names of a workflow's steps.
	Steps []string
	// Payload is needed only if IsCommand.
	Payload []byte
}

// IsCommand reports whether the job was made from a line of a crontab.
func (d *Definition) IsCommand() bool { return taskname.IsCommand(d.ID, d.Queue, d.ContentType) }

func (d *Definition) command() string {
	if !d.IsCommand() {
		return ""
	}
	return taskname.Command(d.Payload)
}

// key returns the key whose tag begins the id, or "".
func (d *Definition) key() string {
	key := cmp.Or(d.OnceKey, d.SequenceKey)
	if key == "" && d.FairnessKey != "" && strings.HasPrefix(d.ID, idhash.TagOf(d.FairnessKey)) {
		return d.FairnessKey
	}
	return key
}

// PublicContains reports whether the id, the key, the origin, or the name of a child or step contains text, which must be in lower case.
func (d *Definition) PublicContains(text string) bool {
	return anyContains(text, d.ID, d.key(), d.Origin, d.ChildName) || anyContains(text, d.Steps...)
}

// ProtectedContains is the same for the task and the command.
func (d *Definition) ProtectedContains(text string) bool {
	return anyContains(text, d.Handler, d.command())
}

func anyContains(text string, parts ...string) bool {
	return slices.ContainsFunc(parts, func(part string) bool { return strings.Contains(strings.ToLower(part), text) })
}

// Summarize returns a job's summary, which shares no memory with d.
func Summarize(d Definition) *v1.JobSummary {
	s := &v1.JobSummary{
		Task: shorten(d.Handler, maxTextBytes), Command: shorten(d.command(), maxTextBytes), Key: strings.Clone(d.key()), Origin: strings.Clone(d.Origin),
	}
	s.Steps = stepsTitle(d.Steps)
	name := d.ID
	if s.Key != "" {
		name = strings.TrimPrefix(name, idhash.TagOf(s.Key))
	}
	if d.ChildName != "" {
		s.Name = d.childTitle()
	} else if !d.HasDerivedID && d.OnceKey == "" && !d.IsCommand() && !jobid.IsGenerated(name, time.Now()) {
		s.Name = strings.Clone(name)
	}
	return s
}

func stepsTitle(names []string) string {
	title := strings.Clone(strings.Join(names[:min(len(names), maxTitleSteps)], ", "))
	if len(names) > maxTitleSteps {
		title += " and " + strconv.Itoa(len(names)-maxTitleSteps) + " more"
	}
	return title
}

// childTitle returns a child's name behind the {tag} of its id, which is the id or the tag of the job that began the family.
func (d *Definition) childTitle() string {
	tag, _, _ := strings.Cut(strings.TrimPrefix(d.ID, "{"), "}")
	if jobid.IsGenerated(tag, time.Now()) {
		return strings.Clone(Line(d.ChildName))
	}
	return tag + " / " + Line(d.ChildName)
}

// ItemValue returns the start of the payload of a fan-out's item.
func ItemValue(payload []byte) string {
	value := strings.ToValidUTF8(string(truncate.First(payload, maxItemBytes)), "?")
	if len(payload) > maxItemBytes {
		value += ellipsis
	}
	return value
}

// FormatOrigin returns the value of OriginLabel for a line of a file.
func FormatOrigin(path string, line int) string {
	return shorten(path, maxPathBytes) + ":" + strconv.Itoa(line)
}

// shorten returns a copy of text as valid UTF-8. It keeps both ends of a long text, because commands and paths often begin alike.
func shorten(text string, limit int) string {
	b := bytes.ToValidUTF8([]byte(text), []byte("\uFFFD"))
	if len(b) <= limit {
		return string(b)
	}
	kept := (limit - len(ellipsis)) / 2
	return string(truncate.First(b, kept)) + ellipsis + string(truncate.Last(b, kept))
}
