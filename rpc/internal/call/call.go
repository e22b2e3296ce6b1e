// Package call holds what a handler knows about its request apart from the message, and what it adds to the response: the request id, the
// caller's name and warnings. The transport puts a Call into the context, and only the request's goroutine may use it. The package also
// divides a node's memory and slots among the calls.
package call

import (
	"context"
	"net/http"

	"google.golang.org/protobuf/proto"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Call is what a handler knows about its request apart from the message, and what it adds to the response.
type Call struct {
	// Name is the name of the API call, or empty if the path is not that of one.
	Name string
	// Facts are those that the call declares. They are nil if a handler is called directly.
	Facts *carillonv1.CallFacts
	// IsREST is set if the call came by its REST route.
	IsREST bool
	// HasTakenQuota is set once the handler has asked for quota for new work.
	HasTakenQuota bool
	// RequestID is the caller's X-Request-Id or a generated one. It appears in the log, the response and the call's events.
	RequestID string
	TraceID   string
	// Actor is the caller's identity.
	Actor string
	// Header is that of the response.
	Header http.Header
	// Warnings are sent with a successful response.
	Warnings []Warning
	// ReleaseBody returns the request's share of the node's memory budget. A handler calls it before it waits, once it has validated a
	// request whose fields are all small.
	ReleaseBody func()
	// Undelivered, if set, releases what the handler granted when the response cannot be delivered.
	Undelivered func()
}

// Handler serves one procedure. The response is nil if the error is not.
type Handler func(ctx context.Context, req proto.Message) (proto.Message, error)

type callKey struct{}

// NewContext returns a context that belongs to c.
func NewContext(ctx context.Context, c *Call) context.Context {
	return context.WithValue(ctx, callKey{}, c)
}

// From returns the call that ctx belongs to. A handler that is called directly gets an empty one.
func From(ctx context.Context) *Call {
	if c, ok := ctx.Value(callKey{}).(*Call); ok {
		return c
	}
	return &Call{Header: http.Header{}, ReleaseBody: func() {}}
}

// NewCommand returns an empty command that carries the call's request id, trace id and caller into the event log.
func NewCommand(ctx context.Context) *storagev1.Command {
	c := From(ctx)
	return &storagev1.Command{RequestId: c.RequestID, TraceId: c.TraceID, Actor: c.Actor}
}

// Origin returns the same as NewCommand for a task, whose events are written after the call has returned.
func Origin(ctx context.Context) *storagev1.Origin {
	c := From(ctx)
	return &storagev1.Origin{RequestId: c.RequestID, TraceId: c.TraceID, Actor: c.Actor}
}
