package transport

import (
	"reflect"
	"slices"
	"sync"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
)

// handlersCheckText lists the messages in which invalid UTF-8, at any depth, does not fail the whole request. Their handlers check it.
var handlersCheckText = []protoreflect.FullName{
	// Each item of a batch fails on its own.
	"carillon.v1.CreateJobRequest", "carillon.v1.HeartbeatItem", "carillon.v1.CompleteItem", "carillon.v1.RecordJournalItem",
	// A worker's error and log are repaired, because refusing them would lose its report.
	"carillon.v1.Failed", "carillon.v1.LogLine",
	// A job from a backup is restored as it was stored.
	"carillon.storage.v1.SavedJob",
}

// layout is what a scan of an encoded message needs from its descriptor, whose methods are too slow to call for each field.
type layout struct {
	// fields is indexed by field number.
	fields []*fieldLayout
	// structBytes is the size of the Go value of an empty message.
	structBytes int
	// anyText is set for the messages in handlersCheckText.
	anyText bool
}

type fieldLayout struct {
	desc protoreflect.FieldDescriptor
	// wireType is that of a single value.
	wireType             protowire.Type
	isRepeated, isString bool
	// message is set for a message, a map, and bytes with the option encoded_message.
	message *layout
	enum    protoreflect.EnumValueDescriptors
}

// field returns nil for an unknown number.
func (l *layout) field(number protowire.Number) *fieldLayout {
	if uint(number) < uint(len(l.fields)) {
		return l.fields[number]
	}
	return nil
}

// layouts caches layoutOf by Go type.
var layouts sync.Map

func layoutOf(m proto.Message) *layout {
	l, ok := layouts.Load(reflect.TypeOf(m))
	if !ok {
		l = newLayout(m.ProtoReflect().Descriptor(), map[protoreflect.FullName]*layout{})
		layouts.Store(reflect.TypeOf(m), l)
	}
	return l.(*layout)
}

// newLayout describes a message and those that it contains. known holds the ones that it has begun.
func newLayout(message protoreflect.MessageDescriptor, known map[protoreflect.FullName]*layout) *layout {
	name := message.FullName()
	if known[name] != nil {
		return known[name]
	}
	l := &layout{anyText: slices.Contains(handlersCheckText, name)}
	known[name] = l
	if kind, err := protoregistry.GlobalTypes.FindMessageByName(name); err == nil { // a map entry has no Go type
		l.structBytes = int(reflect.TypeOf(kind.Zero().Interface()).Elem().Size())
	}
	for i := range message.Fields().Len() {
		desc := message.Fields().Get(i)
		field := &fieldLayout{
			desc: desc, wireType: wireTypeOf(desc.Kind()),
			isRepeated: desc.Cardinality() == protoreflect.Repeated, isString: desc.Kind() == protoreflect.StringKind,
		}
		switch encoded, err := protoregistry.GlobalTypes.FindMessageByName(callspec.EncodedMessage(desc)); {
		case err == nil:
			field.message = newLayout(encoded.Descriptor(), known)
		case desc.Message() != nil:
			field.message = newLayout(desc.Message(), known)
		case desc.Enum() != nil:
			field.enum = desc.Enum().Values()
		}
		for len(l.fields) <= int(desc.Number()) {
			l.fields = append(l.fields, nil)
		}
		l.fields[desc.Number()] = field
	}
	return l
}

func wireTypeOf(kind protoreflect.Kind) protowire.Type {
	switch kind {
	case protoreflect.StringKind, protoreflect.BytesKind, protoreflect.MessageKind:
		return protowire.BytesType
	case protoreflect.Fixed64Kind, protoreflect.Sfixed64Kind, protoreflect.DoubleKind:
		return protowire.Fixed64Type
	case protoreflect.Fixed32Kind, protoreflect.Sfixed32Kind, protoreflect.FloatKind:
		return protowire.Fixed32Type
	}
	return protowire.VarintType
}

// nextField splits the first field of an encoded message. content is its value, without a length. size is negative if it is malformed.
func nextField(data []byte) (number protowire.Number, wireType protowire.Type, content []byte, size int) {
	// Most fields have a tag of one byte, and a length or value of one byte.
	if len(data) >= 2 && data[0]|data[1] < 0x80 && data[0] >= 1<<3 {
		number, wireType = protowire.DecodeTag(uint64(data[0]))
		switch end := 2 + int(data[1]); {
		case wireType == protowire.VarintType:
			return number, wireType, data[1:2], 2
		case wireType == protowire.BytesType && end <= len(data):
			return number, wireType, data[2:end], end
		}
	}
	number, wireType, tagSize := protowire.ConsumeTag(data)
	if tagSize < 0 {
		return 0, 0, nil, tagSize
	}
	if data = data[tagSize:]; wireType == protowire.BytesType {
		content, size = protowire.ConsumeBytes(data)
	} else if size = protowire.ConsumeFieldValue(number, wireType, data); size >= 0 {
		content = data[:size]
	}
	if size < 0 {
		return 0, 0, nil, size
	}
	return number, wireType, content, tagSize + size
}
