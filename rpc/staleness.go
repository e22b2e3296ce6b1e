package rpc

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/staleness"
)

// staleRequest is a request that can allow stale reads.
type staleRequest interface {
	proto.Message
	GetStale() bool
	GetMaxStaleness() *durationpb.Duration
}

// withStaleness wraps a handler so that its stale reads respect the request's max_staleness, and the response reports their age.
// The handler only needs to pass the request's stale field to its query.
func withStaleness(handle handler) handler {
	return func(ctx context.Context, req proto.Message) (proto.Message, error) {
		r, ok := req.(staleRequest)
		if !ok || !r.GetStale() && r.GetMaxStaleness() == nil {
			return handle(ctx, req)
		}
		var v violations
		limitMS := v.duration("max_staleness", r.GetMaxStaleness(), 0, time.Millisecond, largestMaxStaleness)
		if err := v.err(); err != nil {
			return nil, err
		}
		m := r.ProtoReflect()
		m.Set(m.Descriptor().Fields().ByName("stale"), protoreflect.ValueOfBool(true)) // max_staleness implies it
		ctx, reads := staleness.Track(ctx, time.Duration(limitMS)*time.Millisecond)
		res, err := handle(ctx, req)
		// A failure such as not_found can be the result of a stale read too.
		if worst, hasRead := reads.Worst(); err == nil || hasRead {
			staleness.Write(callOf(ctx).header, worst)
		}
		return res, err
	}
}
