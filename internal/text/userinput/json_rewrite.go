package userinput

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"fmt"

	"google.golang.org/protobuf/reflect/protoreflect"
)

// rewriter walks a JSON text along a message's schema and replaces values. It copies nothing until the first replacement.
type rewriter struct {
	*cursor
	// convert returns the replacement of a scalar value, or "" to keep it. zone is the time zone of local times.
	convert    func(field protoreflect.FieldDescriptor, raw []byte, zone string) (string, error)
	shorthands bool

	// out is the rewritten form of data[:copied].
	out    []byte
	copied int
	shifts []shift
}

func (r *rewriter) document(data []byte, message protoreflect.MessageDescriptor) (Document, *FieldError) {
	r.cursor = openCursor(data)
	defer r.close()
	if r.in.PeekKind() == '{' {
		if err := r.object(message); err != nil {
			return Document{}, err
		}
	}
	if len(r.shifts) == 0 {
		return Document{JSON: r.data}, nil
	}
	return Document{JSON: append(r.out, r.data[r.copied:]...), original: r.data, shifts: r.shifts}, nil
}

// replace replaces a span, which must not begin before the end of the previous one.
func (r *rewriter) replace(s span, text string) {
	r.out = append(append(r.out, r.data[r.copied:s.start]...), text...)
	r.copied = s.end
	r.shifts = append(r.shifts, shift{len(r.out), s.end})
}

func (r *rewriter) object(message protoreflect.MessageDescriptor) *FieldError {
	zone, hasZone := "", false
	if r.shorthands && HasZone(message) {
		var err error
		if zone, hasZone, err = findZone(r.data[r.nextOffset():], IsSchedule(message)); err != nil {
			return &FieldError{Path: ZoneKey, Err: err}
		}
	}
	previousEnd, seen := 0, uint64(0) // seen has a bit for each field's index
	for name := range r.members() {
		key, _ := unquote(name)
		if field := fieldNamed(message, key); field != nil {
			if seen>>field.Index()&1 != 0 {
				break // protojson refuses a repeated field, and rewriting each repetition could multiply the zone
			}
			seen |= 1 << field.Index()
			if err := r.field(field, zone); err != nil {
				return err.within(string(field.Name()))
			}
		} else if key == ZoneKey && hasZone {
			hasZone = false
			r.removeMember(r.offset()-len(name), previousEnd)
		} else {
			break // protojson stops at an unknown field, which may be the cause of errors further on
		}
		previousEnd = r.offset()
	}
	return nil
}

// findZone finds the time zone of the Schedule or Cron object at the start of data. It may come after the values that need it.
func findZone(data []byte, isSchedule bool) (zone string, found bool, err error) {
	c := openCursor(data)
	defer c.close()
	hasUse := !isSchedule
	for name := range c.members() {
		switch key, _ := unquote(name); {
		case key == "at", key == "cron" && c.in.PeekKind() != '{':
			hasUse = hasUse || c.in.PeekKind() != 'n'
		case key == ZoneKey && !found:
			raw := c.value()
			if zone, found = unquote(raw); !found && isSchedule && c.err == nil {
				return "", false, fmt.Errorf(`is %s; it must be a string such as "Europe/Berlin"`, shown(raw))
			}
		}
	}
	if found && !hasUse && c.err == nil {
		return "", false, ErrMisplacedZone
	}
	return zone, found, nil
}

// removeMember deletes the member whose name was read, with one comma. previousEnd is 0 for the first member of an object.
func (r *rewriter) removeMember(start, previousEnd int) {
	r.value()
	if previousEnd > 0 {
		r.replace(span{previousEnd, r.offset()}, "")
		return
	}
	comma := bytes.IndexByte(r.data[r.offset():r.nextOffset()], ',')
	r.replace(span{start, r.offset() + comma + 1}, "")
}

// field rewrites the next value, which is that of a field.
func (r *rewriter) field(field protoreflect.FieldDescriptor, zone string) *FieldError {
	switch kind := r.in.PeekKind(); {
	case field.IsMap() && kind == '{' && field.MapValue().Kind() != protoreflect.StringKind:
		for name := range r.members() {
			if err := r.element(field.MapValue(), zone); err != nil {
				key, _ := unquote(name)
				return err.within(shorten(key))
			}
		}
	case field.IsList() && kind == '[' && field.Kind() != protoreflect.StringKind:
		i := 0
		for range r.members() {
			if err := r.element(field, zone); err != nil {
				return err.within(fmt.Sprintf("[%d]", i))
			}
			i++
		}
	case !field.IsMap() && !field.IsList():
		return r.element(field, zone)
	default:
		r.value()
	}
	return nil
}

// element rewrites the next value, which is that of a singular field or an element of a list or map.
func (r *rewriter) element(field protoreflect.FieldDescriptor, zone string) *FieldError {
	message := field.Message()
	switch kind := r.in.PeekKind(); {
	case message == nil || message.FullName() == durationName || message.FullName() == timestampName:
		return r.scalar(field, zone)
	case kind == '{':
		return r.object(message)
	case r.shorthands && Shorthand(message) != nil && kind != 'n' && kind != jsontext.KindInvalid:
		return r.expand(Shorthand(message), zone)
	}
	r.value()
	return nil
}

func (r *rewriter) scalar(field protoreflect.FieldDescriptor, zone string) *FieldError {
	raw := r.value()
	if syntax, ok := errors.AsType[*jsontext.SyntacticError](r.err); ok && holdsJSON(field) {
		return &FieldError{Err: fmt.Errorf("is not valid JSON: %v", syntax.Err)} // protojson would only ask for a string
	}
	if r.err != nil {
		return nil
	}
	text, err := r.convert(field, raw, zone)
	if err != nil {
		return &FieldError{Err: err}
	}
	if text != "" && text != string(raw) {
		r.replace(span{r.offset() - len(raw), r.offset()}, text)
	}
	return nil
}

// expand turns the next value, a shorthand, into an object that has the value in its field inner.
func (r *rewriter) expand(inner protoreflect.FieldDescriptor, zone string) *FieldError {
	before, after := `{"`+inner.JSONName()+`":`, "}"
	if inner.IsList() && r.in.PeekKind() != '[' {
		before, after = before+"[", "]"+after
	}
	if zone != "" && HasZone(inner.ContainingMessage()) {
		after = after[:len(after)-1] + `,"` + ZoneKey + `":` + quote(zone) + "}"
	}
	r.replace(span{r.nextOffset(), r.nextOffset()}, before)
	err := r.field(inner, zone)
	if r.err == nil {
		r.replace(span{r.offset(), r.offset()}, after)
	}
	return err
}
