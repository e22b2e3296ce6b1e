// Package values converts payloads and results as client.Handle describes. Packages client and durable call it. It keeps no state.
package values

import (
	"encoding/json"
	"fmt"
	"mime"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protopath"
	"google.golang.org/protobuf/reflect/protorange"
)

// Decode returns in unknown the first field that it has ignored.
func Decode[T any](data []byte, contentType string) (payload T, unknown, err error) {
	switch p := any(&payload).(type) {
	case *[]byte:
		*p = data
		return payload, nil, nil
	case *struct{}:
		if len(data) == 0 {
			return payload, nil, nil
		}
	case *proto.Message:
		return payload, nil, fmt.Errorf("the payload type must be a concrete message type, not proto.Message")
	}
	if message, ok := any(payload).(proto.Message); ok {
		message = message.ProtoReflect().New().Interface()
		unknown, err = decodeMessage(data, contentType, message)
		return message.(T), unknown, err
	}
	if IsProtobuf(contentType) {
		return payload, nil, fmt.Errorf("content type is %s", contentType)
	}
	return unmarshalChecked[T](data)
}

func decodeMessage(data []byte, contentType string, message proto.Message) (unknown, err error) {
	if IsProtobuf(contentType) {
		if err := proto.Unmarshal(data, message); err != nil {
			return nil, err
		}
		return findUnknownField(message), nil
	}
	if unknown = protojson.Unmarshal(data, message); unknown == nil {
		return nil, nil
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, message); err != nil {
		return nil, err
	}
	return unknown, nil
}

func findUnknownField(message proto.Message) error {
	return protorange.Range(message.ProtoReflect(), func(path protopath.Values) error {
		if last := path.Index(-1); last.Step.Kind() == protopath.UnknownAccessStep {
			number, _, _ := protowire.ConsumeTag(last.Value.Bytes())
			return fmt.Errorf("unknown field %d in %s", number, path.Path[:path.Len()-1])
		}
		return nil
	})
}

// Check returns an error that names the fix if a value would differ after it was encoded and then decoded as a T.
func Check[T any](value T) error {
	if !isJSON[T]() {
		return nil
	}
	return checkUnchanged(value)
}

// Rounding returns an error that names the fix if decoding data as a T rounds an integer.
func Rounding[T any](data []byte) error {
	if !isJSON[T]() {
		return nil
	}
	return checkRounding[T](data)
}

// isJSON reports whether T is converted by encoding/json.
func isJSON[T any]() bool {
	switch any(*new(T)).(type) {
	case []byte, proto.Message:
		return false
	default:
		return true
	}
}

// Encode encodes a result of a job that has the given content type.
func Encode(result any, contentType string) ([]byte, error) {
	switch r := result.(type) {
	case []byte:
		return r, nil
	case struct{}:
		return nil, nil
	case proto.Message:
		if IsProtobuf(contentType) {
			return proto.Marshal(r)
		}
		return protojson.Marshal(r)
	default:
		return json.Marshal(r)
	}
}

// IsProtobuf reports whether a content type denotes the protobuf binary format.
func IsProtobuf(contentType string) bool {
	media, _, err := mime.ParseMediaType(contentType)
	if err != nil {
		media = strings.ToLower(contentType)
	}
	return media == "application/protobuf" || media == "application/x-protobuf"
}
