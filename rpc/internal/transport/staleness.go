package transport

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/staleness"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// staleRequest is a request that can allow stale reads.
type staleRequest interface {
	proto.Message
	GetStale() bool
	GetMaxStaleness() *durationpb.Duration
}

// WithStaleness wraps a handler so that its stale reads respect the request's max_staleness, and the response reports their age.
// The handler only needs to pass the request's stale field to its query.
func WithStaleness(handle call.Handler) call.Handler {
	return func(ctx context.Context, req proto.Message) (proto.Message, error) {
		r, ok := req.(staleRequest)
		if !ok || !r.GetStale() && r.GetMaxStaleness() == nil {
			return handle(ctx, req)
		}
		var v validate.Violations
		limitMS := v.Duration("max_staleness", r.GetMaxStaleness(), 0, time.Millisecond, limits.LargestMaxStaleness)
		if err := v.Err(); err != nil {
			return nil, err
		}
		m := r.ProtoReflect()
		m.Set(m.Descriptor().Fields().ByName("stale"), protoreflect.ValueOfBool(true)) // max_staleness implies it
		ctx, reads := staleness.Track(ctx, time.Duration(limitMS)*time.Millisecond)
		res, err := handle(ctx, req)
		// A failure such as not_found can be the result of a stale read too.
		if worst, hasRead := reads.Worst(); err == nil || hasRead {
			staleness.Write(call.From(ctx).Header, worst)
		}
		return res, err
	}
}
