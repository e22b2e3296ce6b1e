package codec

import (
	"errors"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/dynamicpb"
)

// The protobuf library refuses a string that is not valid UTF-8, and has no option to accept it. The functions in this file take over when
// it has refused one. They handle strings and the messages that contain them, and leave all other fields to the library.

// isInvalidUTF8 reports whether err is the library's refusal of a string.
func isInvalidUTF8(err error) bool {
	_, ok := errors.AsType[interface {
		error
		InvalidUTF8() bool
	}](err)
	return ok
}

// hasStrings reports whether a field can contain strings. The entries of a map are messages.
func hasStrings(field protoreflect.FieldDescriptor) bool {
	return field.Kind() == protoreflect.StringKind || field.Kind() == protoreflect.MessageKind
}

// appendFields encodes m, and passes each of its strings through text.
func appendFields(dst []byte, m protoreflect.Message, text func(string) string) []byte {
	add := func(field protoreflect.FieldDescriptor, value protoreflect.Value) {
		dst = protowire.AppendTag(dst, field.Number(), protowire.BytesType)
		if field.Kind() == protoreflect.StringKind {
			dst = protowire.AppendString(dst, text(value.String()))
		} else {
			dst = protowire.AppendBytes(dst, appendFields(nil, value.Message(), text))
		}
	}
	rest := m.New()
	for field, value := range m.Range {
		switch {
		case !hasStrings(field):
			rest.Set(field, value)
		case field.IsMap():
			for key, value := range value.Map().Range {
				entry := dynamicpb.NewMessage(field.Message())
				entry.Set(field.MapKey(), key.Value())
				entry.Set(field.MapValue(), value)
				add(field, protoreflect.ValueOfMessage(entry))
			}
		case field.IsList():
			for i := range value.List().Len() {
				add(field, value.List().Get(i))
			}
		default:
			add(field, value)
		}
	}
	dst, _ = proto.MarshalOptions{}.MarshalAppend(dst, rest.Interface()) // only a string can fail
	return append(dst, m.GetUnknown()...)
}

// mergeFields decodes data into m.
func mergeFields(data []byte, m protoreflect.Message) (err error) {
	for len(data) > 0 && err == nil {
		number, wireType, size := protowire.ConsumeField(data)
		if size < 0 {
			return protowire.ParseError(size)
		}
		if field := m.Descriptor().Fields().ByNumber(number); field != nil && hasStrings(field) && wireType == protowire.BytesType {
			_, _, tagSize := protowire.ConsumeTag(data)
			content, _ := protowire.ConsumeBytes(data[tagSize:])
			err = mergeField(content, m, field)
		} else {
			err = proto.UnmarshalOptions{Merge: true}.Unmarshal(data[:size], m.Interface())
		}
		data = data[size:]
	}
	return err
}

// mergeField decodes one string, message or map entry into a field of m.
func mergeField(content []byte, m protoreflect.Message, field protoreflect.FieldDescriptor) (err error) {
	switch isString := field.Kind() == protoreflect.StringKind; {
	case field.IsMap():
		entries, entry := m.Mutable(field).Map(), dynamicpb.NewMessage(field.Message())
		entry.Set(field.MapValue(), entries.NewValue())
		err = mergeFields(content, entry)
		entries.Set(entry.Get(field.MapKey()).MapKey(), entry.Get(field.MapValue()))
	case isString && field.IsList():
		m.Mutable(field).List().Append(protoreflect.ValueOfString(string(content)))
	case isString:
		m.Set(field, protoreflect.ValueOfString(string(content)))
	case field.IsList():
		err = mergeFields(content, m.Mutable(field).List().AppendMutable().Message())
	default:
		err = mergeFields(content, m.Mutable(field).Message())
	}
	return err
}
