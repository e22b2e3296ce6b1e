package transport

import (
	"fmt"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// maxValues limits the values in all lists and maps of a request together. The limits of the fields apply only after decoding, when an
// empty value of two bytes has already taken up to a hundred. 10,000 jobs with the most labels and headers stay below it.
const maxValues = 2_000_000

var errValues = fmt.Errorf("contains more than %d values", maxValues)

// boundBinaryValues enforces maxValues on an encoded message.
func boundBinaryValues(data []byte, m proto.Message) error {
	if len(data) > maxValues && countRepeated(data, m.ProtoReflect().Descriptor()) > maxValues {
		return errValues
	}
	return nil
}

// countRepeated counts list items and map entries at any depth, and stops above maxValues. Malformed input is left for the decoder to
// report. No request type contains itself, so the schema bounds the recursion.
func countRepeated(data []byte, message protoreflect.MessageDescriptor) (count int) {
	for fields := message.Fields(); len(data) > 0 && count <= maxValues; {
		number, wireType, size := protowire.ConsumeField(data)
		if size < 0 {
			break
		}
		var content []byte
		if wireType == protowire.BytesType {
			_, _, tag := protowire.ConsumeTag(data)
			content, _ = protowire.ConsumeBytes(data[tag:])
		}
		data = data[size:]
		switch field := fields.ByNumber(number); {
		case field == nil:
		case field.IsPacked():
			count += max(1, len(content))
		case field.IsList() && field.Message() != nil:
			count += 1 + countRepeated(content, field.Message())
		case field.IsList() || field.IsMap():
			count++
		case field.Message() != nil:
			count += countRepeated(content, field.Message())
		}
	}
	return count
}

// boundJSONValues enforces maxValues on JSON, in which the fields of messages count too.
func boundJSONValues(data []byte) error {
	if hasMoreThan(data, ',', maxValues-1) {
		return errValues
	}
	return nil
}
