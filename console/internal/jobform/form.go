package jobform

import (
	"cmp"
	"crypto/sha256"
	"encoding/base64"
	"net/url"
	"slices"
	"strings"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// digestPrefix begins the names of the hidden inputs that hold the digests.
const digestPrefix = "was."

// Form is the text of the form's fields, with the errors found in it.
type Form struct {
	values map[string]string
	// digests identifies what each field showed when an existing job was opened. It is empty for a new job.
	digests map[string]string
	errors  map[string]string
}

func emptyForm() *Form {
	return &Form{values: map[string]string{}, digests: map[string]string{}, errors: map[string]string{}}
}

// New returns the form for a new job.
func New(queue, zone string) *Form {
	f := emptyForm()
	f.values["kind"], f.values["queue"], f.values["zone"] = Cron, queue, zone
	return f
}

// Open returns the form for editing a job. zone is the time zone in which to show times if the schedule has none.
func Open(job *carillonv1.Job, zone string) *Form {
	f := emptyForm()
	kind := Once
	switch s := job.GetSchedule(); {
	case s.GetCron() != nil:
		kind, zone = Cron, s.GetCron().GetZone()
	case s.GetEvery() != nil:
		kind = Every
	}
	for i := range fields {
		if field := &fields[i]; field.path != "" && field.appliesTo(kind) {
			f.values[field.Name] = field.normalize(show(job.ProtoReflect(), field.pathFor(kind), zone, showDuration))
		}
	}
	f.values["kind"], f.values["zone"] = kind, zone
	f.values["payload"], f.values["payload_format"] = showPayload(job.GetPayload())
	for i := range fields {
		f.digests[fields[i].Name] = digest(f.values[fields[i].Name])
	}
	return f
}

// Read returns a submitted form.
func Read(submitted url.Values) *Form {
	f := emptyForm()
	for i := range fields {
		name := fields[i].Name
		f.values[name] = fields[i].normalize(submitted.Get(name))
		if was := submitted.Get(digestPrefix + name); was != "" && (submitted.Has(name) || fields[i].Control == Checkbox) {
			f.digests[name] = was
		}
	}
	return f
}

var (
	withoutLineBreaks = strings.NewReplacer("\r", "", "\n", "")
	withLineFeeds     = strings.NewReplacer("\r\n", "\n", "\r", "\n")
)

// normalize makes a text independent of what browsers do to it: they remove line breaks from an input, and send those of a text
// area as CRLF.
func (f *Field) normalize(text string) string {
	if f.Control == Lines {
		return withLineFeeds.Replace(text)
	}
	return strings.TrimSpace(withoutLineBreaks.Replace(text))
}

func (f *Field) pathFor(kind string) string { return strings.Replace(f.path, "*", kind, 1) }

func digest(text string) string {
	sum := sha256.Sum256([]byte(text))
	return base64.RawURLEncoding.EncodeToString(sum[:12])
}

// Kind returns the kind of schedule that is selected.
func (f *Form) Kind() string { return f.values["kind"] }

// Zone returns the name of the time zone in which the form's times are read.
func (f *Form) Zone() string { return cmp.Or(f.values["zone"], "UTC") }

// Hidden returns the hidden inputs that must be submitted with the form.
func (f *Form) Hidden() map[string]string {
	hidden := map[string]string{}
	for name, was := range f.digests {
		hidden[digestPrefix+name] = was
	}
	return hidden
}

// changed reports whether the user changed a field of an existing job. A field that was not submitted is unchanged.
func (f *Form) changed(name string) bool {
	was, ok := f.digests[name]
	return ok && was != digest(f.values[name])
}

// Input is a field as it is to be rendered.
type Input struct {
	Field
	Value, Error string
	// IsEdited is set if the user has changed the field, or filled it in for a new job.
	IsEdited bool
	// IsReadOnly is for the page to set, if this job or this user does not allow a change.
	IsReadOnly bool
}

// Input returns the named field with its text and error.
func (f *Form) Input(name string) Input {
	in := Input{Field: *fieldNamed(name), Value: f.values[name], Error: f.errors[name], IsEdited: f.changed(name)}
	if len(f.digests) == 0 {
		in.IsEdited = in.Value != "" && (in.Options == nil || in.Value != in.Options[0].Value)
	}
	if name == "catch_up" { // the default is the same as "latest", so only one of the two is offered
		unwanted := "latest"
		if len(f.digests) > 0 {
			unwanted = ""
		}
		in.Options = slices.DeleteFunc(slices.Clone(in.Options), func(o Option) bool { return o.Value == unwanted })
	}
	return in
}

// Invalid returns the fields that have an error, in the order of the form.
func (f *Form) Invalid() (inputs []Input) {
	for i := range fields {
		if f.errors[fields[i].Name] != "" {
			inputs = append(inputs, f.Input(fields[i].Name))
		}
	}
	return inputs
}

// WithoutErrors returns a form with the same text, whose errors are recorded separately.
func (f *Form) WithoutErrors() *Form {
	return &Form{values: f.values, digests: f.digests, errors: map[string]string{}}
}

// LacksSchedule reports whether the interval or the cron expression is still to be entered.
func (f *Form) LacksSchedule() bool {
	return f.Kind() == Every && f.values["interval"] == "" || f.Kind() == Cron && strings.TrimSpace(f.values["cron"]) == ""
}

// Reject records an error for a field, unless it already has one.
func (f *Form) Reject(name, message string) {
	f.errors[name] = cmp.Or(f.errors[name], message)
}

// RejectPath records a violation that the API reported, beside the field that it concerns. It returns false if there is none.
func (f *Form) RejectPath(path, description string) bool {
	path, element, isElement := strings.Cut(strings.TrimPrefix(path, "job."), "[")
	kind := f.Kind()
	if path == "schedule" || path == "schedule."+kind || path == "schedule.delay" {
		path = map[string]string{Once: "schedule.at", Every: "schedule.every.interval", Cron: "schedule.cron.lines"}[kind]
	}
	for i := range fields {
		field := &fields[i]
		if path == "" || field.pathFor(kind) != path || !field.appliesTo(kind) {
			continue
		}
		subject := field.Label
		switch first, _, _ := strings.Cut(description, " "); {
		case isElement && field.Name == "steps":
			subject, description = "", stepViolation(element, description)
		case first == "the" || path == "schedule.cron.lines" && first == "cannot": // a whole sentence
			subject, description = "", strings.ToUpper(description[:1])+description[1:]
		case isElement && (field.Name == "labels" || field.Name == "headers"):
			subject = "The value of " + strings.TrimSuffix(element, "]")
		case strings.HasSuffix(subject, "s") || field.Control == Select || strings.HasPrefix(subject, "Not "):
			subject = "This"
		}
		f.Reject(field.Name, strings.TrimSpace(subject+" "+description))
		return true
	}
	return false
}

// Difference is a field that someone else changed while the form was open.
type Difference struct {
	Label string
	// Value is the field's text in the stored job.
	Value string
	// Conflicts means that the user changed the field too, to something else.
	Conflicts bool
}

// Rebase returns the form for the job as it is stored now, with the user's changes applied again, and what else has changed.
func (f *Form) Rebase(job *carillonv1.Job) (*Form, []Difference) {
	next := Open(job, f.Zone())
	var differences []Difference
	for i := range fields {
		name := fields[i].Name
		// Without cron, the zone is no part of the job, and another zone changes the text of times but not the times.
		isPresentation := next.Kind() != Cron && f.changed("zone") && (name == "zone" || isTime(name))
		if was, ok := f.digests[name]; ok && was != next.digests[name] && !isPresentation {
			differences = append(differences, Difference{
				Label: fields[i].Label, Value: fields[i].describe(next.values[name]), Conflicts: f.affected(name) && f.values[name] != next.values[name],
			})
		}
	}
	for i := range fields {
		// A payload's text and format only make sense together.
		name := fields[i].Name
		if f.affected(name) || name == "payload_format" && f.affected("payload") {
			next.values[name] = f.values[name]
		}
	}
	return next, differences
}

// describe returns the label of a choice, and any other text as it is.
func (f *Field) describe(value string) string {
	for _, option := range f.Options {
		if option.Value == value {
			return option.Label
		}
	}
	return value
}
