package manifest

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Names of job fields that files treat specially. Every form of payload is decoded to bytes, which all servers understand.
const (
	fieldVersion     = "version"
	fieldPause       = "pause"
	fieldPayload     = "payload"
	fieldPayloadText = "payloadText"
	fieldPayloadJSON = "payloadJson"
	fieldPayloadFile = "payloadFile"
)

// ownFields are the fields that JobSpec does not have.
var ownFields = []string{fieldVersion, fieldPayloadFile, fieldPause}

// pauseFields are the fields of PauseJobRequest that a file may have.
var pauseFields = []string{"reason", "pausedBy", "until", "resumeRule"}

// creationFields say how a job is created, not what it is. An import accepts them; apply does not, and they are never written.
var creationFields = []string{"uniqueKey", "debounceKey", "debounceMaxWait", "supersedeRetries", "tagId"}

var (
	durationName  = (&durationpb.Duration{}).ProtoReflect().Descriptor().FullName()
	timestampName = (&timestamppb.Timestamp{}).ProtoReflect().Descriptor().FullName()
)

// decoder converts a parsed node to a job and collects the faults that it finds.
type decoder struct {
	file string
	// readFile reads a payload file, given the path as written in the job.
	readFile func(path string) ([]byte, error)
	// forImport allows what only creating a job allows.
	forImport bool
	// zone is the time zone of local times in the message that is being decoded.
	zone   string
	faults Faults
}

func (d *decoder) fault(line int, path, format string, args ...any) {
	if len(d.faults) < maxFaults {
		d.faults = append(d.faults, Fault{File: d.file, Line: line, Field: path, Text: fmt.Sprintf(format, args...)})
	}
}

// job decodes one job from n.
func (d *decoder) job(n *node) Job {
	job := Job{Spec: new(carillonv1.JobSpec), File: d.file, Line: n.line}
	if n.kind != mapping {
		d.fault(n.line, "", "has %s where a job is expected; a job is an object such as {id: report, schedule: …}", n)
		return job
	}
	others, payload := d.takePayload(n, "", "job")
	job.Spec.Payload = payload
	rest := &node{kind: mapping, line: n.line}
	for i, k := range others.keys {
		switch value := others.items[i]; k.name {
		case fieldVersion:
			if v, ok := d.unsigned(value, fieldVersion, 64); ok {
				job.Version = v
			}
		case fieldPause:
			job.Pause = d.pause(value)
		case fieldSteps:
			job.Spec.Steps = d.steps(value)
		default:
			rest.keys, rest.items = append(rest.keys, k), append(rest.items, value)
		}
	}
	d.twice(n, "")
	d.message(rest, job.Spec.ProtoReflect(), "")
	d.check(job.Spec, n)
	if job.Pause != nil && !job.Spec.StartPaused {
		d.fault(n.get(fieldPause).line, fieldPause, "needs startPaused: true")
	}
	return job
}

// pause decodes the details of a job's pause.
func (d *decoder) pause(n *node) *carillonv1.PauseJobRequest {
	pause := &carillonv1.PauseJobRequest{}
	if n.kind != mapping || slices.ContainsFunc(n.keys, func(k key) bool { return !slices.Contains(pauseFields, k.name) }) {
		d.fault(n.line, fieldPause, "must be an object with fields from %s; to pause a new job, write startPaused: true",
			strings.Join(pauseFields, ", "))
		return nil
	}
	d.message(n, pause.ProtoReflect(), fieldPause)
	return pause
}

// takePayload decodes the payload of a job or step, and returns its other fields. A payload in base64 is among those.
func (d *decoder) takePayload(n *node, path, owner string) (rest *node, payload []byte) {
	rest = &node{kind: mapping, line: n.line}
	payloads := 0
	for i, k := range n.keys {
		switch k.name {
		case fieldPayload, fieldPayloadText, fieldPayloadJSON, fieldPayloadFile:
			if payloads++; payloads == 2 {
				d.fault(k.line, join(path, k.name), "is a second payload; a %s can have only one", owner)
			} else if payloads > 2 {
				continue // each could wait for a file
			}
		}
		switch k.name {
		case fieldPayloadText, fieldPayloadJSON, fieldPayloadFile:
			if payload = d.payload(k.name, n.items[i], join(path, k.name)); payload == nil {
				payload = []byte{} // a step's empty payload replaces the job's
			}
		default:
			rest.keys, rest.items = append(rest.keys, k), append(rest.items, n.items[i])
		}
	}
	return rest, payload
}

// check reports required fields that are missing and fields that are not allowed in a file.
func (d *decoder) check(spec *carillonv1.JobSpec, n *node) {
	if !d.forImport {
		d.checkForApply(spec, n)
	}
	for _, name := range []string{"tenant", "queue", "sequenceKey"} { // a template's unset variable must not select the default one
		if value := n.get(name); value != nil && value.kind == text && value.text == "" {
			d.fault(value.line, name, "is empty; give it a value, or leave it out")
		}
	}
	hasKind := func(k key) bool { return slices.Contains([]string{"at", "delay", "every", "cron"}, k.name) }
	if schedule := n.get("schedule"); schedule != nil && schedule.kind == mapping && !slices.ContainsFunc(schedule.keys, hasKind) {
		d.fault(schedule.line, "schedule", "needs one of at, every or cron")
	}
}

// checkForApply reports what would make a job differ each time that its file is applied.
func (d *decoder) checkForApply(spec *carillonv1.JobSpec, n *node) {
	if spec.GetId() == "" && n.get("id") == nil {
		d.fault(n.line, "id", "is missing: every job in a file needs an id")
	} else if spec.GetId() == "" && n.get("id").kind == text {
		d.fault(n.get("id").line, "id", "is empty: every job in a file needs an id")
	}
	if schedule := n.get("schedule"); schedule != nil && schedule.get("delay") != nil {
		d.fault(schedule.get("delay").line, "schedule.delay", "is not allowed in a file, because it depends on when the file is applied; use at instead")
	}
	for _, name := range creationFields {
		if value := n.get(name); value != nil {
			d.fault(value.line, name, "cannot be applied, because apply identifies a job by its id; remove it, or use 'carillon jobs import'")
		}
	}
}

// twice reports duplicate keys in a mapping.
func (d *decoder) twice(n *node, path string) {
	seen := make(map[string]int, len(n.keys))
	for _, k := range n.keys {
		if line, ok := seen[k.name]; ok {
			d.fault(k.line, join(path, k.name), "is already set on line %d", line)
			continue
		}
		seen[k.name] = k.line
	}
}

func join(path, name string) string {
	if path == "" {
		return name
	}
	return path + "." + name
}

// message fills m with a mapping's fields.
func (d *decoder) message(n *node, m protoreflect.Message, path string) {
	if inner := userinput.Shorthand(m.Descriptor()); inner != nil && n.kind != mapping {
		d.shorthand(n, m, inner, path)
		return
	}
	if n.kind != mapping {
		d.fault(n.line, path, "is %s; it must be an object with fields from %s", n, strings.Join(d.names(m.Descriptor(), path), ", "))
		return
	}
	if path != "" { // of the job itself all keys have been looked at
		d.twice(n, path)
	}
	defer func(outer string) { d.zone = outer }(d.zone)
	d.zone = zoneIn(n, m.Descriptor())
	chosen := map[protoreflect.FullName]string{}
	for i, k := range n.keys {
		if len(d.faults) >= maxFaults {
			return
		}
		if k.name == userinput.ZoneKey && userinput.IsSchedule(m.Descriptor()) {
			d.checkZone(n.items[i], n, join(path, k.name))
			continue
		}
		field := m.Descriptor().Fields().ByJSONName(k.name)
		if field == nil {
			d.fault(k.line, join(path, k.name), "is an unknown field%s", d.meant(m.Descriptor(), path, k.name))
			continue
		}
		if one := field.ContainingOneof(); one != nil && !one.IsSynthetic() {
			if other, ok := chosen[one.FullName()]; ok && other != k.name {
				d.fault(k.line, join(path, k.name), "excludes %s", join(path, other))
				continue
			}
			chosen[one.FullName()] = k.name
		}
		d.field(n.items[i], m, field, join(path, k.name))
	}
}

// names returns the valid field names of a message, including the file-only fields of a job.
func (d *decoder) names(md protoreflect.MessageDescriptor, path string) []string {
	var all []string
	for i := range md.Fields().Len() {
		if name := md.Fields().Get(i).JSONName(); d.forImport || !slices.Contains(creationFields, name) {
			all = append(all, name)
		}
	}
	if path == "" {
		all = append(all, ownFields...)
	}
	return all
}

// meant returns a hint for an unknown field: a similar field name, or the list of valid ones.
func (d *decoder) meant(md protoreflect.MessageDescriptor, path, name string) string {
	plain := func(s string) string { return strings.ToLower(strings.NewReplacer("_", "", "-", "").Replace(s)) }
	known := d.names(md, path)
	if i := slices.IndexFunc(known, func(s string) bool { return plain(s) == plain(name) }); i >= 0 {
		return "; did you mean " + known[i] + "?"
	}
	return "; valid fields: " + strings.Join(known, ", ")
}

// field sets a field of m.
func (d *decoder) field(n *node, m protoreflect.Message, field protoreflect.FieldDescriptor, path string) {
	switch {
	case field.IsList():
		if n.kind != list {
			d.fault(n.line, path, "is %s; it must be a list", n)
			return
		}
		values := m.Mutable(field).List()
		for i, item := range n.items {
			if v, ok := d.value(item, field, fmt.Sprintf("%s[%d]", path, i), values.NewElement); ok {
				values.Append(v)
			}
		}
	case field.IsMap():
		if n.kind != mapping {
			d.fault(n.line, path, "is %s; it must be an object such as {key: value}", n)
			return
		}
		d.twice(n, path)
		pairs := m.Mutable(field).Map()
		for i, k := range n.keys {
			if v, ok := d.value(n.items[i], field.MapValue(), join(path, k.name), pairs.NewValue); ok {
				pairs.Set(protoreflect.ValueOfString(k.name).MapKey(), v)
			}
		}
	default:
		if v, ok := d.value(n, field, path, func() protoreflect.Value { return m.NewField(field) }); ok {
			m.Set(field, v)
		}
	}
}

// value decodes a single value of a field. For a message field, empty creates the message to fill.
func (d *decoder) value(
	n *node, field protoreflect.FieldDescriptor, path string, empty func() protoreflect.Value,
) (v protoreflect.Value, ok bool) {
	if n.kind == null {
		d.fault(n.line, path, "has no value; omit it to use the default")
		return v, false
	}
	switch field.Kind() {
	case protoreflect.StringKind:
		if n.kind != text && n.kind != plain {
			d.fault(n.line, path, "is %s; it must be a string%s", n, quoted(n))
			return v, false
		}
		return protoreflect.ValueOfString(n.text), true
	case protoreflect.BytesKind:
		b, ok := d.base64(n, path)
		return protoreflect.ValueOfBytes(b), ok
	case protoreflect.BoolKind:
		if n.kind != boolean {
			d.fault(n.line, path, "is %s; it must be true or false", n)
			return v, false
		}
		return protoreflect.ValueOfBool(n.text == "true"), true
	case protoreflect.EnumKind:
		return d.enum(n, field.Enum(), path)
	case protoreflect.Uint32Kind:
		u, ok := d.unsigned(n, path, 32)
		return protoreflect.ValueOfUint32(uint32(u)), ok
	case protoreflect.Uint64Kind:
		u, ok := d.unsigned(n, path, 64)
		return protoreflect.ValueOfUint64(u), ok
	case protoreflect.MessageKind:
		v = empty()
		before := len(d.faults)
		switch field.Message().FullName() {
		case durationName:
			d.duration(n, v.Message().Interface().(*durationpb.Duration), path)
		case timestampName:
			d.instant(n, field, v.Message().Interface().(*timestamppb.Timestamp), path)
		default:
			d.message(n, v.Message(), path)
		}
		return v, len(d.faults) == before
	default:
		panic(fmt.Sprintf("%s: unsupported field kind %s", field.FullName(), field.Kind()))
	}
}

// quoted returns a hint to put quotes around a scalar that should be a string.
func quoted(n *node) string {
	if n.kind == number || n.kind == boolean {
		return fmt.Sprintf(`: put it in quotes, "%s"`, n)
	}
	return ""
}

// unsigned decodes an unsigned integer of the given bit size. It accepts strings because REST does.
func (d *decoder) unsigned(n *node, path string, bits int) (uint64, bool) {
	if n.kind == number || n.kind == text {
		if u, err := strconv.ParseUint(n.text, 10, bits); err == nil {
			return u, true
		}
	}
	d.fault(n.line, path, "is %s; it must be a whole number from 0 to %d", n, uint64(1)<<bits-1)
	return 0, false
}

func (d *decoder) enum(n *node, enum protoreflect.EnumDescriptor, path string) (v protoreflect.Value, ok bool) {
	if value, ok := userinput.ParseEnum(n.text, enum); ok {
		return protoreflect.ValueOfEnum(value.Number()), true
	}
	d.fault(n.line, path, "is %s; it must be one of %s", n, userinput.ShortNames(enum))
	return v, false
}

// enumName returns the short name of an enum value, such as "queue-one" for OVERLAP_QUEUE_ONE.
func enumName(enum protoreflect.EnumDescriptor, number protoreflect.EnumNumber) string {
	value := enum.Values().ByNumber(number)
	if value == nil {
		return fmt.Sprint(number)
	}
	return userinput.ShortName(value)
}

func (d *decoder) duration(n *node, to *durationpb.Duration, path string) {
	if n.kind != text && n.kind != number {
		d.fault(n.line, path, "is %s; it must be a duration such as 90s, 1h30m or 7d", n)
		return
	}
	length, err := userinput.ParseDuration(n.text)
	if err != nil {
		d.fault(n.line, path, "%s", err)
		return
	}
	of := durationpb.New(length)
	to.Seconds, to.Nanos = of.GetSeconds(), of.GetNanos()
}

func (d *decoder) instant(n *node, field protoreflect.FieldDescriptor, to *timestamppb.Timestamp, path string) {
	switch t, err := userinput.ParseTimeOf(field, n.text, d.zone); {
	case errors.Is(err, userinput.ErrNotTime):
		d.fault(n.line, path, "is %s; it must be an instant such as 2026-01-31T09:00:00Z or 2026-01-31T10:00:00+01:00", n)
	case err != nil:
		d.fault(n.line, path, "%s", err)
	default:
		to.Seconds, to.Nanos = t.Unix(), int32(t.Nanosecond())
	}
}

func (d *decoder) base64(n *node, path string) ([]byte, bool) {
	if b, ok := userinput.ParseBase64(n.text); ok && n.kind == text {
		return b, true
	}
	d.fault(n.line, path, "is %s; it must be base64, as in the API; use payloadText for text or payloadFile for a file", n)
	return nil, false
}

// payload decodes the payload fields other than base64.
func (d *decoder) payload(name string, n *node, path string) []byte {
	if name == fieldPayloadJSON {
		if n.bytes+n.values > maxPayload {
			d.fault(n.line, path, "is longer than %d bytes, which no server accepts; store it elsewhere and use payloadRef", maxPayload)
			return nil
		}
		b, err := compactJSON(n)
		if err != nil {
			d.fault(err.line, path, "%s", err.text)
		}
		return b
	}
	if n.kind != text && n.kind != plain {
		d.fault(n.line, path, "is %s; it must be a string%s", n, quoted(n))
		return nil
	}
	if name == fieldPayloadText {
		return []byte(n.text)
	}
	b, err := d.readFile(n.text)
	if err != nil {
		d.fault(n.line, path, "%s", err)
	}
	return b
}
