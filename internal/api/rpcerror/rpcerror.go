// Package rpcerror builds and classifies Connect errors, for the server and its clients. It has no state.
package rpcerror

import (
	"errors"
	"strings"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/protobuf/proto"
)

// Wrap returns an error that sends the text of cause to the caller, and that errors.Is and errors.As match with cause.
func Wrap(code connect.Code, cause error) *connect.Error {
	return connect.NewError(code, cause.Error()).WithCause(cause)
}

// PassOn returns err in a form that a handler can return. Connect replaces the error of another call with an empty internal error.
func PassOn(err *connect.Error) *connect.Error {
	if !err.IsRemote() {
		return err
	}
	own := connect.NewError(err.Code(), err.Message()).WithCause(err)
	for _, detail := range err.Details() {
		own = own.WithDetail(detail)
	}
	return own
}

// Details returns the details of err. It leaves out those of unknown types, which a newer server may add.
func Details(err *connect.Error) (details []proto.Message) {
	for _, detail := range err.Details() {
		if message, err := connectproto.UnmarshalErrorDetail(detail); err == nil {
			details = append(details, message)
		}
	}
	return details
}

// IsResponse reports whether a call failed because the other side responded with an error. [connect.Error.IsRemote] cannot tell,
// because it is also true for a broken connection or an expired context. Those have a cause, which a response never has.
//
// The error for a message that is too large does not count: it may be about the response to a call that has succeeded.
func IsResponse(err error) bool {
	failed, ok := errors.AsType[*connect.Error](err)
	return ok && failed.IsRemote() && failed.Unwrap() == nil && !strings.Contains(failed.Message(), "is larger than configured max")
}
