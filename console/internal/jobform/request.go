package jobform

import (
	"cmp"
	"slices"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/cron"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Spec returns the new job that the form describes. ok is false if the form has errors.
func (f *Form) Spec() (spec *carillonv1.JobSpec, ok bool) {
	spec = &carillonv1.JobSpec{Schedule: f.schedule()}
	for i := range fields {
		if field := &fields[i]; field.isSetting() && field.appliesTo(f.Kind()) {
			f.parseInto(spec.ProtoReflect(), field)
		}
	}
	return spec, len(f.errors) == 0
}

// Schedule returns the schedule that the form describes. ok is false if the form has errors.
func (f *Form) Schedule() (schedule *carillonv1.Schedule, ok bool) {
	schedule = f.schedule()
	return schedule, len(f.errors) == 0
}

// Update returns the user's changes to an existing job, and their update mask, which is empty if nothing was changed. ok is false if
// the form has errors.
func (f *Form) Update() (patch *carillonv1.JobPatch, mask []string, ok bool) {
	patch = &carillonv1.JobPatch{}
	kind := f.Kind()
	if f.changed("kind") {
		mask = append(mask, "schedule")
	}
	for i := range fields {
		switch field := &fields[i]; {
		case field.path == "", field.isImmutable, !field.appliesTo(kind), !f.affected(field.Name):
		case field.isSetting():
			f.parseInto(patch.ProtoReflect(), field)
			mask = append(mask, field.path)
		case !f.changed("kind") && (field.Name != "zone" || kind == Cron):
			mask = append(mask, field.pathFor(kind))
		}
	}
	if i := slices.Index(mask, "schedule.at"); i >= 0 {
		mask[i] = "schedule" // it may have become a delay
	}
	if slices.ContainsFunc(mask, func(path string) bool { return strings.HasPrefix(path, "schedule") }) {
		patch.Schedule = f.schedule()
	}
	if patch.Queue == nil && slices.Contains(mask, "queue") {
		queue := "default"
		patch.Queue = &queue
	}
	if f.values["payload"] != "" && f.values["payload_ref"] != "" {
		f.Reject("payload_ref", "A job has either a payload or a reference to one. Remove one of them.")
	}
	if kind == Every && f.changed("anchor") && f.values["anchor"] == "" {
		f.Reject("anchor", "An existing job's intervals are always counted from some time. Enter one.")
	}
	return patch, mask, len(f.errors) == 0
}

// affected reports whether the user changed a field, or another that determines its meaning.
func (f *Form) affected(name string) bool {
	switch {
	case f.changed(name):
		return true
	case f.values[name] == "":
		return false
	case name == "payload":
		return f.changed("payload_format")
	case name == "cron":
		return f.changed("dialect")
	}
	return isTime(name) && f.changed("zone")
}

func isTime(name string) bool {
	return name == "at" || name == "start" || name == "end" || name == "anchor"
}

// isSetting reports whether a field is stored with the job, outside its schedule.
func (f *Field) isSetting() bool { return f.path != "" && !strings.HasPrefix(f.path, "schedule.") }

func (f *Form) schedule() *carillonv1.Schedule {
	kind := f.Kind()
	if _, err := cron.LoadZone(f.Zone()); err != nil {
		f.Reject("zone", sentence(err))
		return nil
	}
	switch {
	case kind == Once:
		schedule, err := parseOnce(f.values["at"], f.Zone())
		if err != nil {
			f.Reject("at", sentence(err))
		}
		return schedule
	case kind == Every && f.LacksSchedule():
		f.Reject("interval", "Enter an interval, such as 15m.")
	case f.LacksSchedule():
		f.Reject("cron", "Enter a cron expression, such as 30 2 * * MON-FRI.")
	case kind != Every && kind != Cron:
		f.Reject("kind", "Choose when the job runs.")
		return nil
	}
	var holder carillonv1.JobSpec
	for i := range fields {
		field := &fields[i]
		if strings.HasPrefix(field.path, "schedule.") && field.appliesTo(kind) && (field.Name != "zone" || kind == Cron) {
			f.parseInto(holder.ProtoReflect(), field)
		}
	}
	return holder.Schedule
}

// parseInto sets a field's value in a JobSpec or JobPatch, or records an error. An empty text leaves it unset.
func (f *Form) parseInto(message protoreflect.Message, field *Field) {
	text := f.values[field.Name]
	if text == "" {
		return
	}
	names := strings.Split(field.pathFor(f.Kind()), ".")
	for _, name := range names[:len(names)-1] {
		message = message.Mutable(descriptorOf(message, name)).Message()
	}
	leaf := descriptorOf(message, names[len(names)-1])
	if err := parse(message, leaf, text, f.Zone(), cmp.Or(f.values["payload_format"], formatText)); err != nil {
		f.Reject(field.Name, sentence(err))
	}
}

func descriptorOf(message protoreflect.Message, name string) protoreflect.FieldDescriptor {
	return message.Descriptor().Fields().ByName(protoreflect.Name(name))
}

// sentence returns the text of an error with a capital letter.
func sentence(err error) string {
	text := err.Error()
	return strings.ToUpper(text[:1]) + text[1:]
}
