// Package codec provides the binary encoding that the server and its clients share. It uses generated code for the messages that have it,
// and reflection for the others, with the same result. It has no state and is safe for concurrent use.
//
// The package is not stable: any release may change it.
package codec

import (
	"bytes"
	"context"
	"fmt"
	"io"

	"google.golang.org/protobuf/proto"
)

// Proto is Connect's "proto" codec: on the wire nothing differs from the standard one, except that strings are not checked for UTF-8.
type Proto struct{}

// Name returns "proto", the name of the standard codec that this one replaces.
func (Proto) Name() string { return "proto" }

// Marshal encodes a message.
func (Proto) Marshal(message any) ([]byte, error) {
	if m, ok := message.(proto.Message); ok {
		return Append(nil, m)
	}
	return nil, fmt.Errorf("marshal %T: not a protobuf message", message)
}

// MarshalWrite encodes a message into dst.
func (Proto) MarshalWrite(_ context.Context, dst io.Writer, message any) error {
	return Encode(dst, message, Append)
}

// Encode writes to dst what appendTo makes of a message. If dst is a buffer, as Connect's pooled ones are, it uses its spare capacity.
func Encode(dst io.Writer, message any, appendTo func([]byte, proto.Message) ([]byte, error)) error {
	m, ok := message.(proto.Message)
	if !ok {
		return fmt.Errorf("marshal %T: not a protobuf message", message)
	}
	var spare []byte
	if buffer, ok := dst.(*bytes.Buffer); ok {
		spare = buffer.AvailableBuffer()
	}
	data, err := appendTo(spare, m)
	if err == nil {
		_, err = dst.Write(data)
	}
	return err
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
	if m, ok := message.(proto.Message); ok {
		return Unmarshal(data, m)
	}
	return fmt.Errorf("unmarshal %T: not a protobuf message", message)
}
