package transport

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json/jsontext"
	"errors"
	"fmt"
	"io"
	"strings"

	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	"github.com/carillon-scheduler/carillon/proto/codec"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// BinaryCodec is Connect's "proto" codec for the public API. It checks requests before decoding them.
type BinaryCodec struct{ codec.Proto }

// MarshalWrite encodes a response into dst.
func (BinaryCodec) MarshalWrite(_ context.Context, dst io.Writer, message any) error {
	return codec.Encode(dst, message, appendResponse)
}

// UnmarshalRead decodes the message in src.
func (c BinaryCodec) UnmarshalRead(_ context.Context, src io.Reader, message any) error {
	return codec.Decode(src, message, c.Unmarshal)
}

// Unmarshal copies what it keeps: data is one of Connect's pooled buffers.
func (c BinaryCodec) Unmarshal(data []byte, message any) error {
	if m, ok := message.(proto.Message); ok {
		if err := checkEncoded(data, m); err != nil {
			return err
		}
	}
	return c.Proto.Unmarshal(data, message)
}

var byteOrderMark = []byte("\uFEFF")

// wholeBody is the subject of an error that concerns no field.
const wholeBody = "the request body"

// jsonCodec is Connect's "json" codec. It rejects unknown fields, so that a misspelled field is not mistaken for an unset
// one.
type jsonCodec struct{ *connectproto.JSONCodec }

func (jsonCodec) MarshalWrite(_ context.Context, dst io.Writer, message any) error {
	return codec.Encode(dst, message, appendJSONResponse)
}

func (c jsonCodec) UnmarshalRead(_ context.Context, src io.Reader, message any) error {
	return codec.Decode(src, message, c.Unmarshal)
}

func (jsonCodec) Unmarshal(data []byte, message any) error {
	m, ok := message.(proto.Message)
	if !ok {
		return fmt.Errorf("unmarshal %T: not a message", message)
	}
	if len(data) == 0 {
		return errors.New("an empty body is not a JSON object; send {}")
	}
	data = repairReport(bytes.TrimPrefix(data, byteOrderMark))
	if field, text := decodeJSON(data, m); text != "" {
		// Connect puts no details into this error: the text has to name the field.
		return errors.New(cmp.Or(field, wholeBody) + " " + text)
	}
	if err := userinput.CheckBase64(data, m.ProtoReflect().Descriptor()); err != nil {
		return err
	}
	return checkDecoded(m)
}

// decodeREST is decodeJSON for a REST body, which may also use the forms of package userinput and begin with a byte order mark.
func decodeREST(data []byte, m proto.Message) (field, text string) {
	data = bytes.TrimPrefix(data, byteOrderMark)
	if err := boundObjects(data); err != nil {
		return "", err.Error()
	}
	doc, err := userinput.Canonical(data, m.ProtoReflect().Descriptor())
	if err != nil {
		return err.Path, err.Err.Error()
	}
	field, text = decodeJSON(doc.JSON, m)
	return field, doc.Relocate(text)
}

// decodeJSON decodes data strictly into m. On failure, text describes the problem and field is its path, if known.
func decodeJSON(data []byte, m proto.Message) (field, text string) {
	if err := cmp.Or(boundObjects(data), boundJSONValues(data)); err != nil {
		return "", err.Error()
	}
	err := protojson.Unmarshal(data, m)
	if err == nil {
		return "", ""
	}
	// protojson randomizes the kind of space in its messages to discourage parsing them.
	text = strings.ReplaceAll(err.Error(), "\u00a0", " ")
	text = strings.TrimSpace(strings.TrimPrefix(text, "proto:"))
	at := errorPosition(data, text)
	pos := schemaPositionOf(m.ProtoReflect().Descriptor(), at.pointer)
	if fault := describeJSONError(data, at, pos); fault != "" {
		return pos.path, fault
	}
	return pos.path, "cannot be read: " + text
}

var errParts = fmt.Errorf("contains more than %d nested messages", limits.MaxParts)

// boundObjects refuses JSON of more than limits.MaxParts objects.
func boundObjects(data []byte) error {
	if hasMoreThan(data, '{', limits.MaxParts) {
		return errParts
	}
	return nil
}

// hasMoreThan reports whether JSON has a delimiter more than limit times outside its strings. After a syntax error, every one counts.
func hasMoreThan(data []byte, delimiter byte, limit int) bool {
	count := bytes.Count(data, []byte{delimiter})
	if count <= limit {
		return false
	}
	in := jsontext.NewDecoder(bytes.NewBuffer(data), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	for err := error(nil); err == nil && count > limit; {
		var text []byte
		if in.PeekKind() == '"' {
			text, err = in.ReadValue()
		} else {
			_, err = in.ReadToken()
		}
		count -= bytes.Count(text, []byte{delimiter})
	}
	return count > limit
}
