package userinput

import (
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// rewriter walks a JSON text along a message's schema and replaces values. It copies nothing until the first replacement.
type rewriter struct {
	data []byte
	// convert returns the replacement of a scalar value, or "" to keep it. zone is the time zone of local times.
	convert    func(field protoreflect.FieldDescriptor, raw []byte, zone string) (string, error)
	shorthands bool

	// out is the rewritten form of data[:copied].
	out    []byte
	copied int
	shifts []shift
}

func (r *rewriter) document(message protoreflect.MessageDescriptor) (Document, *FieldError) {
	if start := skipSpace(r.data, 0); start < len(r.data) && r.data[start] == '{' {
		if err := r.object(start, message); err != nil {
			return Document{}, err
		}
	}
	if len(r.shifts) == 0 {
		return Document{JSON: r.data}, nil
	}
	return Document{JSON: append(r.out, r.data[r.copied:]...), original: r.data, shifts: r.shifts}, nil
}

func (r *rewriter) raw(s span) []byte { return r.data[s.start:s.end] }

// replace replaces a span, which must not begin before the end of the previous one.
func (r *rewriter) replace(s span, text string) {
	r.out = append(append(r.out, r.data[r.copied:s.start]...), text...)
	r.copied = s.end
	r.shifts = append(r.shifts, shift{len(r.out), s.end})
}

func (r *rewriter) object(start int, message protoreflect.MessageDescriptor) *FieldError {
	zone, zoneMember := "", member{}
	if r.shorthands && HasZone(message) {
		var err error
		if zone, zoneMember, err = r.zone(start, IsSchedule(message)); err != nil {
			return &FieldError{Path: ZoneKey, Err: err}
		}
	}
	previousEnd, seen := 0, uint64(0) // seen has a bit for each field's index
	for m := range members(r.data, start) {
		key, _ := unquote(r.raw(m.key))
		if field := fieldNamed(message, key); field != nil {
			if seen>>field.Index()&1 != 0 {
				break // protojson refuses a repeated field, and rewriting each repetition could multiply the zone
			}
			seen |= 1 << field.Index()
			if err := r.field(m.value, field, zone); err != nil {
				return err.within(string(field.Name()))
			}
		} else if m == zoneMember {
			r.remove(m, previousEnd)
		} else {
			break // protojson stops at an unknown field, which may be the cause of errors further on
		}
		previousEnd = m.value.end
	}
	return nil
}

// zone finds the time zone of a Schedule or Cron object. It may come after the values that need it.
func (r *rewriter) zone(start int, isSchedule bool) (zone string, found member, err error) {
	hasUse := !isSchedule
	for m := range members(r.data, start) {
		switch key, _ := unquote(r.raw(m.key)); {
		case key == "at", key == "cron" && r.data[m.value.start] != '{':
			hasUse = hasUse || r.data[m.value.start] != 'n'
		case key == ZoneKey && found == member{}:
			var isText bool
			if zone, isText = unquote(r.raw(m.value)); !isText && isSchedule {
				return "", m, fmt.Errorf(`is %s; it must be a string such as "Europe/Berlin"`, shown(r.raw(m.value)))
			}
			found = m
		}
	}
	if found != (member{}) && !hasUse {
		return "", found, ErrMisplacedZone
	}
	return zone, found, nil
}

// remove deletes a member that is not the only one of its object, with one comma. previousEnd is 0 for the first member.
func (r *rewriter) remove(m member, previousEnd int) {
	if previousEnd > 0 {
		r.replace(span{previousEnd, m.value.end}, "")
		return
	}
	r.replace(span{m.key.start, skipSpace(r.data, m.value.end) + len(",")}, "")
}

func (r *rewriter) field(value span, field protoreflect.FieldDescriptor, zone string) *FieldError {
	switch first := r.data[value.start]; {
	case field.IsMap() && first == '{' && field.MapValue().Kind() != protoreflect.StringKind:
		for m := range members(r.data, value.start) {
			if err := r.value(m.value, field.MapValue(), zone); err != nil {
				key, _ := unquote(r.raw(m.key))
				return err.within(shorten(key))
			}
		}
	case field.IsList() && first == '[' && field.Kind() != protoreflect.StringKind:
		i := 0
		for m := range members(r.data, value.start) {
			if err := r.value(m.value, field, zone); err != nil {
				return err.within(fmt.Sprintf("[%d]", i))
			}
			i++
		}
	case !field.IsMap() && !field.IsList():
		return r.value(value, field, zone)
	}
	return nil
}

// value rewrites one value of a field.
func (r *rewriter) value(value span, field protoreflect.FieldDescriptor, zone string) *FieldError {
	message := field.Message()
	switch {
	case message == nil || message.FullName() == durationName || message.FullName() == timestampName:
		text, err := r.convert(field, r.raw(value), zone)
		if err != nil {
			return &FieldError{Err: err}
		}
		if text != "" && text != string(r.raw(value)) {
			r.replace(value, text)
		}
	case r.data[value.start] == '{':
		return r.object(value.start, message)
	case r.shorthands && Shorthand(message) != nil && r.data[value.start] != 'n':
		return r.expand(value, Shorthand(message), zone)
	}
	return nil
}

// expand turns a shorthand into an object that has the value in its field inner.
func (r *rewriter) expand(value span, inner protoreflect.FieldDescriptor, zone string) *FieldError {
	before, after := `{"`+inner.JSONName()+`":`, "}"
	if inner.IsList() && r.data[value.start] != '[' {
		before, after = before+"[", "]"+after
	}
	if zone != "" && HasZone(inner.ContainingMessage()) {
		after = after[:len(after)-1] + `,"` + ZoneKey + `":` + quote(zone) + "}"
	}
	r.replace(span{value.start, value.start}, before)
	err := r.field(value, inner, zone)
	r.replace(span{value.end, value.end}, after)
	return err
}
