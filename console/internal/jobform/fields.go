// Package jobform converts between a job and the text in the web console's job form.
//
// A [Form] remembers a digest of what each field showed when it was opened. [Form.Update] names only the fields whose text differs
// from that, so an edit cannot disturb a setting that the user did not touch or could not see, and submitting a form twice makes the
// same request twice. Values are parsed by package userinput; limits are left to the API.
//
// The package does no I/O. A Form must not be used concurrently.
package jobform

import (
	"cmp"
	"slices"
	"time"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The kinds of schedule, which are the values of the field "kind".
const (
	Once  = "once"
	Every = "every"
	Cron  = "cron"
)

// Control is the HTML control of a field.
type Control string

// The controls.
const (
	Line     Control = "line"
	Lines    Control = "lines"
	Select   Control = "select"
	Radio    Control = "radio"
	Checkbox Control = "checkbox"
)

// Option is one choice of a Select or Radio.
type Option struct{ Value, Label string }

// Field describes one field of the form.
type Field struct {
	Name, Label, Hint, Placeholder string
	Control                        Control
	Options                        []Option
	// Kinds lists the kinds of schedule that the field applies to. It is empty if it applies to all.
	Kinds []string
	// path is the field's place in Job, JobSpec and JobPatch, where * stands for every or cron. It is empty for a field that only
	// says how to read another.
	path string
	// section is empty for a field that the page places by its name.
	section Section
	// fact, if it has a name, lists the field on the job's page. Its value is shown if the job has none.
	fact Fact
	// isImmutable marks a field that only a new job can set.
	isImmutable bool
}

// Section is the title of a folded part of the form.
type Section string

// The sections.
const (
	Retries    Section = "Retries and timeouts"
	MissedRuns Section = "Overlapping and missed runs"
	Other      Section = "Headers, fairness and retention"
)

// Names returns the names of the section's fields.
func (s Section) Names() (names []string) {
	for i := range fields {
		if fields[i].section == s {
			names = append(names, fields[i].Name)
		}
	}
	return names
}

// Fact is a setting as the job's page lists it.
type Fact struct{ Name, Value string }

// Facts returns those of the section's settings that need no wording of their own.
func (s Section) Facts(job *carillonv1.Job, formatDuration func(time.Duration) string) (facts []Fact) {
	for i := range fields {
		if f := &fields[i]; f.section == s && f.fact.Name != "" {
			facts = append(facts, Fact{f.fact.Name, cmp.Or(f.describe(show(job.ProtoReflect(), f.path, "UTC", formatDuration)), f.fact.Value)})
		}
	}
	return facts
}

func (f *Field) appliesTo(kind string) bool {
	return len(f.Kinds) == 0 || slices.Contains(f.Kinds, kind)
}

var (
	onlyOnce, onlyEvery, onlyCron = []string{Once}, []string{Every}, []string{Cron}
	recurring                     = []string{Every, Cron}
)

// The values of the field "payload_format".
const (
	formatText   = "text"
	formatJSON   = "json"
	formatCRLF   = "crlf"
	formatBase64 = "base64"
)

var fields = []Field{
	{Name: "id", path: "id", isImmutable: true, Label: "Job ID", Control: Line, Placeholder: "generated", Hint: "Letters, digits and . _ : @ + - { }"},
	{Name: "queue", path: "queue", Label: "Queue", Control: Line, Placeholder: "default"},

	{Name: "kind", Label: "Run", Control: Radio, Options: []Option{{Cron, "On a cron schedule"}, {Every, "At an interval"}, {Once, "Once"}}},
	{
		Name: "at", path: "schedule.at", Kinds: onlyOnce, Label: "When", Control: Line, Placeholder: "now",
		Hint: "A time such as 2030-01-31 09:00, or a delay such as +90m.",
	},
	{Name: "interval", path: "schedule.every.interval", Kinds: onlyEvery, Label: "Interval", Control: Line, Hint: "Such as 30s, 1h30m or 7d."},
	{
		Name: "cron", path: "schedule.cron.lines", Kinds: onlyCron, Label: "Cron expression", Control: Lines,
		Hint: "Minute, hour, day of month, month, day of week, such as 30 2 * * MON-FRI. One expression per line.",
	},
	{
		Name: "zone", path: "schedule.cron.zone", Label: "Time zone", Control: Line, Placeholder: "UTC",
		Hint: "Such as Europe/Berlin. Times in this form are read in this zone.",
	},
	{
		Name: "gap", path: "schedule.cron.gap", Kinds: onlyCron, Label: "If clocks skip the time", Control: Select,
		Options: []Option{{"shift", "Run right after the change"}, {"skip", "Skip that run"}},
	},
	{
		Name: "repeat", path: "schedule.cron.repeat", Kinds: onlyCron, Label: "If clocks repeat the time", Control: Select,
		Options: []Option{{"first", "Run the first time"}, {"last", "Run the second time"}, {"both", "Run both times"}},
	},

	{Name: "start", path: "schedule.*.start", Kinds: recurring, Label: "Not before", Control: Line, Hint: "Such as 2030-01-31 09:00."},
	{Name: "end", path: "schedule.*.end", Kinds: recurring, Label: "Not after", Control: Line, Placeholder: "no end"},
	{Name: "max_runs", path: "schedule.*.max_runs", Kinds: recurring, Label: "Maximum runs", Control: Line, Placeholder: "no limit"},
	{
		Name: "anchor", path: "schedule.every.anchor", Kinds: onlyEvery, Label: "Align runs to", Control: Line,
		Hint: "A past or future time from which the intervals are counted.",
	},
	{
		Name: "spread", path: "schedule.spread", Kinds: recurring, Label: "Jitter (spread)", Control: Line, Placeholder: "none",
		Hint: "Delays every run by the same offset of up to this long, derived from the job ID.",
	},
	{
		Name: "max_fires_per_day", path: "schedule.max_fires_per_day", Kinds: recurring, Label: "Maximum runs per day", Control: Line,
		Placeholder: "no limit", Hint: "A safety check: a busier schedule is rejected.",
	},
	{
		Name: "exclude_dates", path: "schedule.cron.exclude.dates", Kinds: onlyCron, Label: "Excluded dates", Control: Lines,
		Hint: "One per line: 2030-12-24 or 2030-12-24..2031-01-06.",
	},
	{
		Name: "exclude_cron", path: "schedule.cron.exclude.lines", Kinds: onlyCron, Label: "Excluded times", Control: Lines,
		Hint: "Cron expressions, one per line.",
	},
	{
		Name: "exclude_weekdays", path: "schedule.cron.exclude.weekdays", Kinds: onlyCron, Label: "Excluded days of the week", Control: Line,
		Hint: "Such as SAT,SUN or MON#1.",
	},
	{
		Name: "dialect", path: "schedule.cron.dialect", Kinds: onlyCron, Label: "Cron syntax", Control: Select,
		Options: []Option{{"", "Carillon"}, {"quartz", "Quartz"}, {"eventbridge", "Amazon EventBridge"}},
		Hint:    "Other syntaxes are translated when the job is saved.",
	},

	{Name: "payload", path: "payload", Label: "Payload", Control: Lines},
	{Name: "payload_format", Label: "Payload format", Control: Select, Options: []Option{
		{formatText, "Text"}, {formatJSON, "JSON (checked)"}, {formatCRLF, "Text with CRLF line endings"}, {formatBase64, "Binary, as base64"},
	}},
	{Name: "content_type", path: "content_type", Label: "Content type", Control: Line, Hint: "For the worker, such as application/json."},
	{Name: "labels", path: "labels", Label: "Labels", Control: Lines, Hint: "One key=value per line."},
	{Name: "headers", path: "headers", section: Other, Label: "Headers", Control: Lines, Hint: "One name=value per line. They are passed to the worker."},
	{
		Name: "payload_ref", path: "payload_ref", section: Other, Label: "Payload reference", Control: Line,
		Hint: "Instead of a payload: a URL or object name for the worker to fetch.",
	},

	{
		Name: "steps", path: "steps", Label: "Steps", Control: Lines,
		Hint: `A JSON array, such as [{"name": "list"}, {"name": "charge", "after": ["list"], "forEach": "list"}].`,
	},
	{
		Name: "run_timeout", path: "run_timeout", Label: "Time limit for a workflow run", Control: Line, Placeholder: "no limit",
		Hint: "The run then stops its steps and becomes a dead letter.", fact: Fact{"Run timeout", ""},
	},
	{
		Name: "sequence_key", path: "sequence_key", Kinds: onlyOnce, isImmutable: true, Label: "Sequence key", Control: Line,
		Hint: "Jobs of one queue with the same key run one at a time, in the order in which they were created.",
	},
	{
		Name: "sequence_on_failure", path: "sequence_on_failure", Kinds: onlyOnce, isImmutable: true,
		Label: "If this job becomes a dead letter", Control: Select, Options: []Option{{"", "Later jobs wait"}, {"continue", "Later jobs continue"}},
	},

	{
		Name: "at_most_once", path: "at_most_once", section: Retries, Label: "Start at most once", Control: Checkbox,
		Hint: "Any attempt that does not succeed becomes a dead letter, even if its worker only shut down. This overrides the retry settings.",
	},
	{
		Name: "max_attempts", path: "retry.max_attempts", section: Retries, Label: "Maximum attempts", Control: Line, Placeholder: "20",
		Hint: "Including the first.",
	},
	{Name: "first_delay", path: "retry.first_delay", section: Retries, Label: "First retry delay", Control: Line, Placeholder: "1s"},
	{
		Name: "factor", path: "retry.factor_thousandths", section: Retries, Label: "Backoff factor", Control: Line, Placeholder: "2",
		Hint: "From 1 to 10.",
	},
	{Name: "max_delay", path: "retry.max_delay", section: Retries, Label: "Longest retry delay", Control: Line, Placeholder: "10m"},
	{
		Name: "jitter", path: "retry.jitter_thousandths", section: Retries, Label: "Retry jitter", Control: Line, Placeholder: "0.1",
		Hint: "A fraction of the delay, from 0 to 1.",
	},
	{
		Name: "max_elapsed", path: "retry.max_elapsed", section: Retries, Label: "Time limit for all attempts", Control: Line, Placeholder: "no limit",
		fact: Fact{"Time limit for all attempts", "None"},
	},
	{
		Name: "attempt_timeout", path: "attempt_timeout", section: Retries, Label: "Time limit for one attempt", Control: Line, Placeholder: "as the queue",
		fact: Fact{"Attempt timeout", "The queue's, if it has one"},
	},
	{
		Name: "cleanup_timeout", path: "cleanup_timeout", section: Retries, Label: "Time to clean up when cancelled", Control: Line,
		Placeholder: "no cleanup", Hint: "A handler with durable steps may undo its work first.", fact: Fact{"Cleanup timeout", ""},
	},
	{
		Name: "lease", path: "lease", section: Retries, Label: "Lease duration", Control: Line, Placeholder: "30s",
		Hint: "How long a worker may go without a heartbeat.", fact: Fact{"Lease duration", ""},
	},
	{
		Name: "max_lost", path: "retry.max_lost", section: Retries, Label: "Maximum lost leases", Control: Line, Placeholder: "3",
		Hint: "After this many in a row, the execution becomes a dead letter.",
	},
	{
		Name: "pause_after_failures", path: "pause_after_failures", section: Retries, Kinds: recurring, Label: "Pause after failed runs", Control: Line,
		Placeholder: "never", Hint: "The number of consecutive dead letters that pauses the job.",
	},

	{Name: "overlap", path: "overlap", section: MissedRuns, Kinds: recurring, Label: "If the previous run has not ended", Control: Select, Options: []Option{
		{"allow", "Run both"}, {"skip", "Skip the new run"}, {"queue-one", "Queue one run"}, {"queue-all", "Queue every run"},
		{"cancel-running", "Cancel the previous run"},
	}},
	{
		Name: "catch_up", path: "catch_up", section: MissedRuns, Label: "If runs were missed", Control: Select, Hint: "During an outage, for example.",
		Options: []Option{{"", "Run the latest (default)"}, {"latest", "Run the latest"}, {"all", "Run them all"}, {"none", "Skip them all"}},
	},
	{
		Name: "catch_up_window", path: "catch_up_window", section: MissedRuns, Label: "Skip missed runs older than", Control: Line, Placeholder: "no limit",
		fact: Fact{"Catch-up window", "No limit"},
	},
	{
		Name: "catch_up_per_minute", path: "catch_up_per_minute", section: MissedRuns, Kinds: recurring, Label: "Missed runs per minute", Control: Line,
		Placeholder: "60", Hint: "Only if all missed runs are run.",
	},
	{
		Name: "start_deadline", path: "start_deadline", section: MissedRuns, Label: "Start deadline", Control: Line, Placeholder: "none",
		Hint: "A run expires if it has not started this long after its time.", fact: Fact{"Start deadline", "None"},
	},

	{Name: "priority", path: "priority", Label: "Priority", Control: Line, Placeholder: "5", Hint: "0 (lowest) to 9 (highest)."},
	{
		Name: "fairness_key", path: "fairness_key", section: Other, Label: "Fairness key", Control: Line,
		Hint: "Each key, such as a customer ID, gets an equal share of the workers.",
	},
	{
		Name: "retention", path: "retention", section: Other, Label: "Keep finished runs for", Control: Line, Placeholder: "as the queue",
		fact: Fact{"Retention", "That of the queue, the tenant or the server"},
	},
}

// fieldNamed returns the field with a name. It panics for an unknown name, which is a programming error.
func fieldNamed(name string) *Field {
	return &fields[slices.IndexFunc(fields, func(f Field) bool { return f.Name == name })]
}
