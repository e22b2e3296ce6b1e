package transport

import (
	"errors"
	"fmt"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/proto/codec"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

const (
	// maxValues limits the values in all lists and maps of a request together. The limits of the fields apply only after decoding, when an
	// empty value of two bytes has already taken up to a hundred. 10,000 jobs with the most labels and headers stay below it.
	maxValues = 2_000_000
	// maxDepth is more than any valid message nests.
	maxDepth = 32

	upgradeAdvice = "which this server does not know; the server may need an upgrade"
)

var (
	errValues  = fmt.Errorf("contains more than %d values", maxValues)
	errDecoded = fmt.Errorf("contains so many nested messages that they would take more than %d MiB of memory", limits.MaxDecodedBytes>>20)
	errDepth   = errors.New("contains messages that are nested too deeply")
)

// checkEncoded checks a request in the binary encoding, before it is decoded into m. It refuses unknown fields and enum values, text that
// is not UTF-8, and a request that would take too much memory.
func checkEncoded(data []byte, m proto.Message) error {
	var c requestCheck
	switch f := c.message(data, layoutOf(m), 0, false); {
	case f == nil:
		return nil
	case f.path == "":
		return apierror.InvalidField("", "the request %s", f.text)
	default:
		return apierror.InvalidField(f.path, "%s", f.text)
	}
}

// checkDecoded is checkEncoded for a request that arrived in another form. JSON can give an enum value as a number, a URL can contain any
// bytes, and a bytes field can hold a message.
func checkDecoded(m proto.Message) error {
	data, err := codec.Append(nil, m)
	if err != nil {
		return err
	}
	return checkEncoded(data, m)
}

// fault is a problem with a request. Its path is empty if it concerns the message itself.
type fault struct {
	path, text string
	// ofRequest keeps the path empty, for a limit on the whole request.
	ofRequest bool
}

func faultf(format string, args ...any) *fault { return &fault{text: fmt.Sprintf(format, args...)} }

func exceeded(limit error) *fault { return &fault{text: limit.Error(), ofRequest: true} }

// within prefixes the path with a field, given the encoding of the fields that precede it in its message.
func (f *fault) within(field protoreflect.FieldDescriptor, preceding []byte) *fault {
	if f.ofRequest || field.ContainingMessage().IsMapEntry() {
		return f
	}
	name := string(field.Name())
	if field.IsList() && field.Kind() != protoreflect.EnumKind {
		index := 0
		for len(preceding) > 0 {
			number, _, _, size := nextField(preceding)
			if number == field.Number() {
				index++
			}
			preceding = preceding[size:]
		}
		name = fmt.Sprintf("%s[%d]", name, index)
	}
	if f.path != "" {
		name += "." + f.path
	}
	f.path = name
	return f
}

// requestCheck counts what decoding a request would allocate.
type requestCheck struct {
	// values counts list items and map entries, and bytes the memory of the messages.
	values, bytes int
}

// message checks an encoded message and its contents, and stops at the first fault. With anyText, its strings are not checked.
func (c *requestCheck) message(data []byte, l *layout, depth int, anyText bool) *fault {
	switch c.bytes += l.structBytes; {
	case c.bytes > limits.MaxDecodedBytes:
		return exceeded(errDecoded)
	case depth > maxDepth:
		return exceeded(errDepth)
	}
	anyText = anyText || l.anyText
	for at, count := 0, 0; at < len(data); count++ {
		number, wireType, content, size := nextField(data[at:])
		field := l.field(number)
		switch {
		case size < 0: // the generated decoder accepts some of these, and the rest of the message would go unchecked
			return faultf("is not a protobuf message")
		case depth == 0 && count == limits.MaxParts:
			return exceeded(errParts)
		case field == nil:
			return faultf("has the field number %d, %s", number, upgradeAdvice)
		}
		if f := c.value(content, wireType, field, depth, anyText); f != nil {
			return f.within(field.desc, data[:at])
		}
		at += size
	}
	return nil
}

// value checks one occurrence of a field.
func (c *requestCheck) value(content []byte, wireType protowire.Type, field *fieldLayout, depth int, anyText bool) *fault {
	switch {
	case wireType == field.wireType && field.isRepeated:
		c.values++
	case wireType == protowire.BytesType && field.isRepeated: // packed numbers
		c.values += max(1, len(content))
	case wireType != field.wireType: // the reflective decoder would take it for an unknown field
		return faultf("has the wire type %d instead of %d", wireType, field.wireType)
	}
	switch {
	case c.values > maxValues:
		return exceeded(errValues)
	case field.message != nil:
		return c.message(content, field.message, depth+1, anyText)
	case field.isString && !anyText && !utf8.Valid(content):
		return faultf("is not valid UTF-8")
	case field.enum != nil:
		return checkEnum(content, field.enum)
	}
	return nil
}

// checkEnum checks a sequence of varints. It leaves a malformed one for the decoder to report.
func checkEnum(content []byte, known protoreflect.EnumValueDescriptors) *fault {
	for {
		value, size := protowire.ConsumeVarint(content)
		if size < 0 {
			return nil
		}
		if known.ByNumber(protoreflect.EnumNumber(value)) == nil {
			return faultf("has the value %d, %s", int32(value), upgradeAdvice)
		}
		content = content[size:]
	}
}

// appendResponse encodes a response. It replaces invalid UTF-8, for which most clients would refuse the whole response.
func appendResponse(dst []byte, m proto.Message) ([]byte, error) {
	data, err := codec.Append(dst, m)
	if err == nil && hasInvalidText(data[len(dst):], layoutOf(m)) {
		return codec.AppendRepaired(dst, m), nil
	}
	return data, err
}

// appendJSONResponse is appendResponse for JSON.
func appendJSONResponse(dst []byte, m proto.Message) ([]byte, error) {
	if data, err := (protojson.MarshalOptions{}).MarshalAppend(dst, m); err == nil {
		return data, nil
	}
	repaired := m.ProtoReflect().New().Interface()
	if err := codec.Unmarshal(codec.AppendRepaired(nil, m), repaired); err != nil {
		return nil, err
	}
	return protojson.MarshalOptions{}.MarshalAppend(dst, repaired)
}

// hasInvalidText reports whether a string in an encoded response is not UTF-8.
func hasInvalidText(data []byte, l *layout) bool {
	for len(data) > 0 {
		number, _, content, size := nextField(data)
		switch field := l.field(number); {
		case size < 0:
			return false
		case field == nil:
		case field.isString && !utf8.Valid(content), field.message != nil && hasInvalidText(content, field.message):
			return true
		}
		data = data[size:]
	}
	return false
}

// boundJSONValues enforces maxValues on JSON, in which the fields of messages count too.
func boundJSONValues(data []byte) error {
	if hasMoreThan(data, ',', maxValues-1) {
		return errValues
	}
	return nil
}
