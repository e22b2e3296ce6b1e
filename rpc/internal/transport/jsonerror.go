package transport

import (
	"encoding/json"
	"encoding/json/jsontext"
	"fmt"
	"strings"

	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
)

// These examples appear in error messages to show the expected format.
const (
	exampleInstant  = `"2030-01-01T08:00:00Z"`
	exampleDuration = `"300s"`
	exampleInterval = `"10s"`
	exampleBytes    = `"aGVsbG8="`
)

// maxShapeDepth limits the nesting of messages in an example.
const maxShapeDepth = 3

// maxShownBytes limits how much of an invalid value is quoted in an error.
const maxShownBytes = 60

var (
	durationName  = (&durationpb.Duration{}).ProtoReflect().Descriptor().FullName()
	timestampName = (&timestamppb.Timestamp{}).ProtoReflect().Descriptor().FullName()
)

// describeJSONError describes the invalid value at a position in a JSON document and what was expected there. It returns ""
// if protojson's own message is better: the document is not valid JSON, or the value has the right type.
func describeJSONError(data []byte, at jsonPosition, pos schemaPosition) string {
	switch {
	case at.badCharacter != "":
		return at.badCharacter
	case !json.Valid(data), pos.in == nil:
		return ""
	case pos.field == nil:
		if at.pointer == "" {
			return "" // the document itself is not an object
		}
		return "is an unknown field; " + knownFields(pos.in)
	case at.value.Kind() == jsontext.KindInvalid || isOfKind(at.value.Kind(), pos):
		return ""
	}
	wanted := expectedAt(pos)
	if wanted == "" {
		return ""
	}
	return fmt.Sprintf("is %s; it must be %s", shown(at.value), wanted)
}

// knownFields lists a message's fields as JSON spells them.
func knownFields(md protoreflect.MessageDescriptor) string {
	fields := md.Fields()
	if fields.Len() == 0 {
		return "this object has no fields"
	}
	names := make([]string, fields.Len())
	for i := range names {
		names[i] = fields.Get(i).JSONName()
	}
	return "valid fields: " + strings.Join(names, ", ")
}

// shown formats a value for an error message, truncating long ones.
func shown(value jsontext.Token) string {
	switch text := value.String(); {
	case value.Kind() == '[':
		return "a list"
	case value.Kind() == '{':
		return "an object"
	case value.Kind() != '"':
		return apierror.CutText(text, maxShownBytes)
	case len(text) > maxShownBytes:
		return fmt.Sprintf("%q", apierror.CutText(text, maxShownBytes)+"…")
	}
	return fmt.Sprintf("%q", value.String())
}

// isOfKind reports whether value has the JSON type that the position requires, in which case the error is in its content.
func isOfKind(value jsontext.Kind, pos schemaPosition) bool {
	switch {
	case pos.isWhole() && pos.field.IsList():
		return value == '['
	case pos.isWhole() && pos.field.IsMap():
		return value == '{'
	}
	switch kind := pos.elementField(); kind.Kind() {
	case protoreflect.StringKind:
		return value == '"'
	case protoreflect.MessageKind:
		return value == '{' && !isText(kind.Message())
	}
	return false
}

// isWhole reports whether the position refers to an entire list or map rather than to an element.
func (p schemaPosition) isWhole() bool { return !p.element && (p.field.IsList() || p.field.IsMap()) }

// elementField returns the descriptor of the value at the position: the field itself, or a map's value field.
func (p schemaPosition) elementField() protoreflect.FieldDescriptor {
	if p.field.IsMap() {
		return p.field.MapValue()
	}
	return p.field
}

// isText reports whether a message is encoded as a JSON string.
func isText(md protoreflect.MessageDescriptor) bool {
	switch md.FullName() {
	case durationName, timestampName, fieldMaskName:
		return true
	}
	return false
}

// expectedAt describes the value that a position requires, with an example. It returns "" for kinds that the API does not
// use.
func expectedAt(pos schemaPosition) string {
	field := pos.elementField()
	switch {
	case pos.isWhole() && pos.field.IsList():
		return "a list such as [" + exampleOf(field, 0) + "]"
	case pos.isWhole():
		return `an object such as {"key": ` + exampleOf(field, 0) + `}`
	}
	switch field.Kind() {
	case protoreflect.StringKind:
		return "a string"
	case protoreflect.BytesKind:
		return "base64, such as " + exampleBytes + ` for "hello"`
	case protoreflect.BoolKind:
		return "true or false"
	case protoreflect.EnumKind:
		return "one of " + strings.Join(enumNames(field.Enum()), ", ")
	case protoreflect.Int32Kind, protoreflect.Int64Kind:
		return "an integer"
	case protoreflect.Uint32Kind, protoreflect.Uint64Kind:
		return "a non-negative integer"
	case protoreflect.MessageKind:
		return expectedMessage(field.Message())
	}
	return ""
}

func expectedMessage(md protoreflect.MessageDescriptor) string {
	switch md.FullName() {
	case durationName:
		return "a duration in seconds, such as " + exampleDuration
	case timestampName:
		return "an RFC 3339 timestamp, such as " + exampleInstant
	case fieldMaskName:
		return `a comma-separated list of field names, such as "queue,priority"`
	}
	return "an object such as " + strings.Join(shapesOf(md, 0), " or ")
}

// enumNames returns the names of an enum's values, except the first, which means unspecified.
func enumNames(enum protoreflect.EnumDescriptor) []string {
	var names []string
	for i := 1; i < enum.Values().Len(); i++ {
		names = append(names, string(enum.Values().Get(i).Name()))
	}
	return names
}

// shapesOf returns JSON examples of a message: one with its first field or, if that field is in a oneof, one per
// alternative.
func shapesOf(md protoreflect.MessageDescriptor, depth int) []string {
	fields := md.Fields()
	if fields.Len() == 0 || depth == maxShapeDepth {
		return []string{"{}"}
	}
	one := func(field protoreflect.FieldDescriptor) string {
		value := exampleOf(field, depth+1)
		switch {
		case field.IsMap():
			value = `{"key": ` + exampleOf(field.MapValue(), depth+1) + "}"
		case field.IsList():
			value = "[" + value + "]"
		}
		return fmt.Sprintf(`{"%s": %s}`, field.JSONName(), value)
	}
	first := fields.Get(0)
	choice := first.ContainingOneof()
	if choice == nil || choice.IsSynthetic() {
		return []string{one(first)}
	}
	shapes := make([]string, choice.Fields().Len())
	for i := range shapes {
		shapes[i] = one(choice.Fields().Get(i))
	}
	return shapes
}

// exampleOf is an example of a field's value, or of its elements'.
func exampleOf(field protoreflect.FieldDescriptor, depth int) string {
	switch field.Kind() {
	case protoreflect.BoolKind:
		return "true"
	case protoreflect.BytesKind:
		return exampleBytes
	case protoreflect.EnumKind:
		return fmt.Sprintf("%q", field.Enum().Values().Get(1).Name())
	case protoreflect.MessageKind:
		switch field.Message().FullName() {
		case durationName:
			return exampleInterval
		case timestampName:
			return exampleInstant
		}
		return shapesOf(field.Message(), depth)[0]
	case protoreflect.StringKind:
		return `"text"`
	}
	return "1"
}
