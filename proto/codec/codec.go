// Package codec provides the Connect codec that the server and its clients share. It uses generated marshaling code, which
// takes about half the time of reflection. The package also locates unpaired surrogates in JSON, which decoders do not
// report clearly. It has no state and is safe for concurrent use.
package codec

import (
	"bytes"
	"context"
	"fmt"
	"io"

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
func (Proto) Marshal(message any) ([]byte, error) { return marshal(new(bytes.Buffer), message) }

// MarshalWrite encodes a message directly into dst if that is a buffer, as Connect's pooled ones are.
func (Proto) MarshalWrite(_ context.Context, dst io.Writer, message any) error {
	buffer, ok := dst.(*bytes.Buffer)
	if !ok {
		buffer = new(bytes.Buffer)
	}
	data, err := marshal(buffer, message)
	if err == nil {
		_, err = dst.Write(data)
	}
	return err
}

// marshal encodes a message into the spare capacity of buffer.
func marshal(buffer *bytes.Buffer, message any) ([]byte, error) {
	switch m := message.(type) {
	case vtMessage:
		size := m.SizeVT()
		buffer.Grow(size)
		data := buffer.AvailableBuffer()[:size]
		n, err := m.MarshalToSizedBufferVT(data)
		if err == nil && n != size {
			err = fmt.Errorf("wrote %d of %d bytes", n, size)
		}
		if err != nil {
			return nil, fmt.Errorf("marshal %T: %w", message, err)
		}
		return data, nil
	case proto.Message:
		return proto.MarshalOptions{}.MarshalAppend(buffer.AvailableBuffer(), m)
	}
	return nil, fmt.Errorf("marshal %T: not a protobuf message", message)
}

// UnmarshalRead decodes the message in src.
func (c Proto) UnmarshalRead(_ context.Context, src io.Reader, message any) error {
	return Decode(src, message, c.Unmarshal)
}

// Decode calls unmarshal with the contents of src. It does not copy a buffer, so unmarshal must copy what it keeps.
func Decode(src io.Reader, message any, unmarshal func(data []byte, message any) error) error {
	if buffer, ok := src.(*bytes.Buffer); ok {
		return unmarshal(buffer.Next(buffer.Len()), message)
	}
	data, err := io.ReadAll(src)
	if err != nil {
		return err
	}
	return unmarshal(data, message)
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
