package codec

import (
	"fmt"
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
)

// fastMessage is a message with generated code. buf.gen.yaml lists them.
type fastMessage interface {
	SizeVT() int
	MarshalToSizedBufferVT([]byte) (int, error)
	UnmarshalVT([]byte) error
}

// Size returns the length of m's encoding.
func Size(m proto.Message) int {
	if fast, ok := m.(fastMessage); ok {
		return fast.SizeVT()
	}
	return proto.Size(m)
}

// Append appends m's encoding to dst. Strings are written as they are, even if they are not valid UTF-8.
func Append(dst []byte, m proto.Message) ([]byte, error) {
	fast, ok := m.(fastMessage)
	if !ok {
		encoded, err := proto.MarshalOptions{}.MarshalAppend(dst, m)
		if isInvalidUTF8(err) {
			return appendFields(dst, m.ProtoReflect(), func(s string) string { return s }), nil
		}
		return encoded, err
	}
	size, at := fast.SizeVT(), len(dst)
	dst = slices.Grow(dst, size)[:at+size]
	n, err := fast.MarshalToSizedBufferVT(dst[at:])
	if err == nil && n != size {
		err = fmt.Errorf("wrote %d of %d bytes", n, size)
	}
	if err != nil {
		return nil, fmt.Errorf("marshal %T: %w", m, err)
	}
	return dst, nil
}

// AppendRepaired is like Append, but replaces invalid UTF-8 in strings with U+FFFD. It is much slower.
func AppendRepaired(dst []byte, m proto.Message) []byte {
	return appendFields(dst, m.ProtoReflect(), func(s string) string { return strings.ToValidUTF8(s, "\uFFFD") })
}

// Unmarshal decodes data into the empty message m, which shares no memory with it. Strings are read as they are, even if they are not
// valid UTF-8.
func Unmarshal(data []byte, m proto.Message) error {
	if fast, ok := m.(fastMessage); ok {
		return fast.UnmarshalVT(data)
	}
	err := proto.Unmarshal(data, m)
	if isInvalidUTF8(err) {
		proto.Reset(m)
		return mergeFields(data, m.ProtoReflect())
	}
	return err
}
