// Package values converts payloads and results as client.Handle describes. Packages client and durable call it. It keeps no state.
package values

import (
	"encoding/json"
	"fmt"
	"mime"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client/internal/jsoncheck"
)

// Decode returns in unknown the first JSON field that it has ignored.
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
		if IsProtobuf(contentType) {
			err = proto.Unmarshal(data, message)
		} else {
			err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(data, message)
		}
		return message.(T), nil, err
	}
	if IsProtobuf(contentType) {
		return payload, nil, fmt.Errorf("content type is %s", contentType)
	}
	return jsoncheck.Unmarshal[T](data)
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
