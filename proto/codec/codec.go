// Package codec provides the Connect codec that the server and its clients share. It uses generated marshaling code, which
// takes about half the time of reflection. The package also locates unpaired surrogates in JSON, which decoders do not
// report clearly. It has no state and is safe for concurrent use.
package codec

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"
)

// Proto is Connect's "proto" codec: on the wire nothing differs from the standard one, except that strings are not checked for
// UTF-8. Messages without generated code, such as the health service's, go through the ordinary encoding.
type Proto struct{}

type vtMessage interface {
	SizeVT() int
	MarshalToSizedBufferVT([]byte) (int, error)
	UnmarshalVT([]byte) error
}

// Name returns "proto", the name of the standard codec that this one replaces.
func (Proto) Name() string { return "proto" }

// Marshal encodes a message.
func (c Proto) Marshal(message any) ([]byte, error) { return c.MarshalAppend(nil, message) }

// MarshalAppend lets Connect encode into its pooled buffers.
func (Proto) MarshalAppend(dst []byte, message any) ([]byte, error) {
	switch m := message.(type) {
	case vtMessage:
		size, at := m.SizeVT(), len(dst)
		dst = slices.Grow(dst, size)[:at+size]
		n, err := m.MarshalToSizedBufferVT(dst[at:])
		if err == nil && n != size {
			err = fmt.Errorf("wrote %d of %d bytes", n, size)
		}
		if err != nil {
			return nil, fmt.Errorf("marshal %T: %w", message, err)
		}
		return dst, nil
	case proto.Message:
		return proto.MarshalOptions{}.MarshalAppend(dst, m)
	}
	return nil, fmt.Errorf("marshal %T: not a protobuf message", message)
}

// Unmarshal copies what it keeps: data is one of Connect's pooled buffers.
func (Proto) Unmarshal(data []byte, message any) error {
	switch m := message.(type) {
	case vtMessage:
		return m.UnmarshalVT(data)
	case proto.Message:
		return proto.Unmarshal(data, m)
	}
	return fmt.Errorf("unmarshal %T: not a protobuf message", message)
}
