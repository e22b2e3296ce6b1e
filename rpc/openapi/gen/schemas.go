package main

import (
	"errors"
	"fmt"
	"maps"
	"math"
	"strings"

	"google.golang.org/protobuf/compiler/protogen"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// scalars and wellKnown give the schemas of the types that have no component, following protobuf's JSON mapping.
var (
	scalars = map[protoreflect.Kind]object{
		protoreflect.BoolKind:   {"type": "boolean"},
		protoreflect.StringKind: {"type": "string"},
		protoreflect.BytesKind:  {"type": "string", "format": "byte"},
		protoreflect.Int32Kind:  {"type": "integer", "format": "int32"},
		protoreflect.Uint32Kind: {"type": "integer", "format": "int64", "minimum": 0, "maximum": uint32(math.MaxUint32)},
		protoreflect.Int64Kind:  {"type": "string", "format": "int64", "pattern": `^-?[0-9]+$`},
		protoreflect.Uint64Kind: {"type": "string", "format": "uint64", "pattern": `^[0-9]+$`},
		protoreflect.FloatKind:  {"type": "number", "format": "float"},
		protoreflect.DoubleKind: {"type": "number", "format": "double"},
	}
	wellKnown = map[protoreflect.FullName]object{
		"google.protobuf.Timestamp": {"type": "string", "format": "date-time"},
		"google.protobuf.Duration":  {"type": "string", "pattern": `^-?[0-9]+(\.[0-9]{1,9})?s$`, "example": "90s"},
		"google.protobuf.FieldMask": {"type": "string", "description": "Field paths, separated by commas."},
	}
)

// schemas collects a named schema for each message and enum that the document refers to.
type schemas struct {
	named map[string]object
	// err reports the fields whose types have no schema.
	err error
}

func newSchemas() *schemas { return &schemas{named: map[string]object{}} }

// message returns the schema of a well-known message, or a reference to the schema of any other.
func (s *schemas) message(m *protogen.Message) object {
	if schema, ok := wellKnown[m.Desc.FullName()]; ok {
		return maps.Clone(schema)
	}
	name := m.GoIdent.GoName
	if _, ok := s.named[name]; !ok {
		s.named[name] = nil // ends the recursion if the message contains itself
		s.named[name] = described(object{"type": "object", "properties": s.properties(m)}, comment(m.Comments))
	}
	return ref("schemas", name)
}

func (s *schemas) properties(m *protogen.Message) object {
	properties := object{}
	for _, field := range m.Fields {
		properties[field.Desc.JSONName()] = described(s.field(field), comment(field.Comments), alternatives(field))
	}
	return properties
}

// alternatives names the fields that exclude a member of a oneof. It is prose, because client generators handle the equivalent
// schema badly.
func alternatives(field *protogen.Field) string {
	if field.Oneof == nil || len(field.Oneof.Fields) == 1 {
		return ""
	}
	var names []string
	for _, member := range field.Oneof.Fields {
		names = append(names, "`"+member.Desc.JSONName()+"`")
	}
	return "At most one of " + strings.Join(names, ", ") + " may be set."
}

// field returns the schema of a field's whole value. The caller may modify it.
func (s *schemas) field(field *protogen.Field) object {
	switch {
	case field.Desc.IsMap():
		return object{"type": "object", "additionalProperties": s.element(field.Message.Fields[1])}
	case field.Desc.IsList():
		return object{"type": "array", "items": s.element(field)}
	}
	return s.element(field)
}

// element returns the schema of one value of a field's type.
func (s *schemas) element(field *protogen.Field) object {
	kind := field.Desc.Kind()
	switch {
	case field.Message != nil:
		return s.message(field.Message)
	case field.Enum != nil:
		return s.enum(field.Enum)
	case kind == protoreflect.StringKind && strings.HasSuffix(string(field.Desc.Name()), "_json"):
		// OpenAPI 3.0.3 allows nullable only beside a type, but some validators refuse null for a schema without it.
		anyValue := []object{{"type": "object", "nullable": true}, {"not": object{"type": "object"}}}
		return object{"anyOf": anyValue, "description": "In REST, this is any JSON value."}
	case scalars[kind] == nil:
		s.err = errors.Join(s.err, fmt.Errorf("describe %s: the type %s has no schema", field.Desc.FullName(), kind))
		return object{}
	}
	return maps.Clone(scalars[kind])
}

// enum returns a reference to the schema of an enum. The values' comments become a list in its description.
func (s *schemas) enum(e *protogen.Enum) object {
	var names []protoreflect.Name
	var meanings []string
	for _, value := range e.Values {
		names = append(names, value.Desc.Name())
		if text := comment(value.Comments); text != "" {
			meanings = append(meanings, fmt.Sprintf("- `%s`: %s", value.Desc.Name(), strings.Join(strings.Fields(text), " ")))
		}
	}
	s.named[e.GoIdent.GoName] = described(object{"type": "string", "enum": names}, comment(e.Comments), strings.Join(meanings, "\n"))
	return ref("schemas", e.GoIdent.GoName)
}
