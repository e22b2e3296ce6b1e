package call

import (
	"net/http"

	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Purpose says why a handler makes a nested call.
type Purpose int

const (
	// ForCaller is for a call that the request lists, and whose response the caller receives.
	ForCaller Purpose = iota
	// ForServer is for a step of the handler's own work. It does not count in the rate limits, and reads no payload that would be audited.
	ForServer
)

// Outcome is the result of a nested call. Response and Warnings are nil if Err is not.
type Outcome struct {
	Response proto.Message
	Warnings []Warning
	Err      error
}

// Nested returns the state of a call that the handler of c makes. It may be used on another goroutine, and its headers are discarded.
func (c *Call) Nested(name string, facts *carillonv1.CallFacts) *Call {
	return &Call{
		Name: name, Facts: facts, RequestID: c.RequestID, TraceID: c.TraceID, Actor: c.Actor, Header: http.Header{}, ReleaseBody: func() {},
	}
}
