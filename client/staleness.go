package client

import (
	"context"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/staleness"
)

// Staleness collects the age of stale reads: calls whose request sets Stale or
// MaxStaleness. It is safe for concurrent use.
//
//	ctx, staleness := client.TrackStaleness(ctx)
//	job, err := c.GetJob(ctx, &carillonv1.GetJobRequest{Id: "report", Stale: true})
//	age, isKnown := staleness.Age()
type Staleness struct {
	mu    sync.Mutex
	worst staleness.Age
}

type stalenessKey struct{}

// TrackStaleness returns a context whose stale reads report their age to the returned
// [Staleness]. Every page of a list counts, and so does a read that fails with
// [ErrNotFound].
func TrackStaleness(ctx context.Context) (context.Context, *Staleness) {
	s := &Staleness{}
	return context.WithValue(ctx, stalenessKey{}, s), s
}

// Age returns the greatest age of the reads so far, or 0 if there were none. isKnown is
// false if some replica could not tell its age.
func (s *Staleness) Age() (age time.Duration, isKnown bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.worst.Duration, !s.worst.IsUnknown
}

// staleRequest is a request that can allow stale reads.
type staleRequest interface {
	GetStale() bool
	GetMaxStaleness() *durationpb.Duration
}

// noteStaleness records the age in a response's headers, if req is a stale read and ctx
// tracks them.
func noteStaleness(ctx context.Context, req any, h *connect.Header) {
	r, ok := req.(staleRequest)
	if !ok || !r.GetStale() && r.GetMaxStaleness() == nil {
		return
	}
	if s, ok := ctx.Value(stalenessKey{}).(*Staleness); ok {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.worst = s.worst.Worse(staleness.Read(h))
	}
}
