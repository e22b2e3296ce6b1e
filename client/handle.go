package client

import (
	"context"
	"encoding/json"
	"fmt"
	"mime"
	"reflect"
	"strings"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// Handle makes a Handler of a function that gets its payload decoded and returns a result to be encoded. Both types are
// taken from the function: Handle(func(ctx context.Context, e *Execution, mail Mail) (Receipt, error) { … }).
//
//   - []byte is passed on as it is.
//   - A generated protobuf message, as a pointer, is protobuf's JSON, or its binary form where the payload's content type
//     says protobuf (application/protobuf, application/x-protobuf). A result has the form that the payload has. Unknown
//     fields are ignored.
//   - struct{} as the result's type: none. As the payload's: there need be none.
//   - Every other type is JSON, as encoding/json has it.
//
// A payload that cannot be decoded is NonRetryable, as no further attempt can help, and so is a result that cannot be
// encoded: the handler would do its work again for nothing. Of a nil function it makes a nil Handler, which no worker takes.
func Handle[T, R any](f func(ctx context.Context, e *Execution, payload T) (R, error)) Handler {
	if f == nil {
		return nil
	}
	return func(ctx context.Context, e *Execution) ([]byte, error) {
		payload, err := decodePayload[T](e)
		if err != nil {
			return nil, NonRetryable(fmt.Errorf("decode payload as %s: %w", reflect.TypeFor[T](), err))
		}
		result, err := f(ctx, e, payload)
		if err != nil {
			return nil, err
		}
		encoded, err := encodeResult(e, result)
		if err != nil {
			return nil, NonRetryable(fmt.Errorf("encode result of %s: %w", reflect.TypeFor[R](), err))
		}
		return encoded, nil
	}
}

func decodePayload[T any](e *Execution) (payload T, err error) {
	switch p := any(&payload).(type) {
	case *[]byte:
		*p = e.Payload
		return payload, nil
	case *struct{}:
		if len(e.Payload) == 0 {
			return payload, nil
		}
	case *proto.Message:
		return payload, fmt.Errorf("the function's type must be a message's, not proto.Message")
	}
	if message, ok := any(payload).(proto.Message); ok {
		message = message.ProtoReflect().New().Interface()
		if isProtobuf(e.ContentType) {
			err = proto.Unmarshal(e.Payload, message)
		} else {
			err = protojson.UnmarshalOptions{DiscardUnknown: true}.Unmarshal(e.Payload, message)
		}
		return message.(T), err
	}
	if isProtobuf(e.ContentType) {
		return payload, fmt.Errorf("content type is %s", e.ContentType)
	}
	return payload, json.Unmarshal(e.Payload, &payload)
}

func encodeResult(e *Execution, result any) ([]byte, error) {
	switch r := result.(type) {
	case []byte:
		return r, nil
	case struct{}:
		return nil, nil
	case proto.Message:
		if isProtobuf(e.ContentType) {
			return proto.Marshal(r)
		}
		return protojson.Marshal(r)
	default:
		return json.Marshal(r)
	}
}

// isProtobuf reports whether a content type is of protobuf's binary form.
func isProtobuf(contentType string) bool {
	media, _, err := mime.ParseMediaType(contentType)
	if err != nil {
		media = strings.ToLower(contentType)
	}
	return media == "application/protobuf" || media == "application/x-protobuf"
}

// HandlerHeader is the job's header by which Mux chooses.
const HandlerHeader = "handler"

// Mux is for a queue that carries several kinds of work: it calls the handler that the job's header "handler" names. The one
// under "" takes jobs without that header. An execution whose handler is not there fails by its retry policy, so that it
// outlasts a deployment in which only some of the workers know it. The map must not be changed after that.
func Mux(handlers map[string]Handler) Handler {
	return func(ctx context.Context, e *Execution) ([]byte, error) {
		name := e.Headers[HandlerHeader]
		h := handlers[name]
		if h == nil {
			return nil, fmt.Errorf("no handler is named %q (the job's header %q)", name, HandlerHeader)
		}
		return h(ctx, e)
	}
}

// Checkpoint is SetProgress for a value in JSON. It returns what the previous attempt saved last, T's zero value if there is
// nothing, and a function that saves for the next one. It fails, NonRetryable, if what was saved is no T.
func Checkpoint[T any](e *Execution) (last T, save func(T) error, err error) {
	save = func(next T) error {
		encoded, err := json.Marshal(next)
		if err != nil {
			return fmt.Errorf("encode progress of %s: %w", reflect.TypeFor[T](), err)
		}
		return e.SetProgress(encoded)
	}
	if len(e.Progress) == 0 {
		return last, save, nil
	}
	if err := json.Unmarshal(e.Progress, &last); err != nil {
		return last, save, NonRetryable(fmt.Errorf("decode progress as %s: %w", reflect.TypeFor[T](), err))
	}
	return last, save, nil
}
