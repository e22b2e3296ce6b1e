// Package bulk implements the calls that consist of other calls: BatchCalls and SyncSchedules. Each nested call passes through the guard
// and its own handler, so it obeys the same rules as a request. A handler makes several at a time, and waits for all that it has started.
package bulk

import (
	"context"
	"sync"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// maxConcurrent limits the nested calls that one request has in flight. Concurrent changes share the log's disk syncs.
const maxConcurrent = 64

// DefaultTimeSlice is well below the time that the SDKs allow for one try.
const DefaultTimeSlice = 2 * time.Second

// Service has a method for each call. It is safe for concurrent use.
type Service struct {
	// Call makes a nested call for the caller of ctx. It is safe for concurrent use.
	Call func(ctx context.Context, req proto.Message, purpose call.Purpose) call.Outcome
	// Reserve charges the node's memory budget for a response of this size and for this many concurrent nested calls, instead of the
	// request's earlier reservation. It reports whether the budget allowed it.
	Reserve func(ctx context.Context, responseBytes, calls int) bool
	// TimeSlice is how long a request continues with work that a further request can resume.
	TimeSlice time.Duration
}

// reserveGroup reserves memory for a group of concurrent calls, and returns its width: at most desired, and fewer if memory is short. One
// call is always allowed, because it takes no more memory than a request of its own.
func (s *Service) reserveGroup(ctx context.Context, responseBytes, desired int) int {
	width := min(desired, maxConcurrent)
	for !s.Reserve(ctx, responseBytes, width) && width > 1 {
		width /= 2
	}
	return width
}

// concurrently calls do for each item, and returns the results in the same order.
func concurrently[T, R any](items []T, do func(T) R) []R {
	results := make([]R, len(items))
	var running sync.WaitGroup
	for i, item := range items {
		running.Go(func() { results[i] = do(item) })
	}
	running.Wait()
	return results
}

// isTemporary reports whether a call that failed with err may succeed if it is repeated.
func isTemporary(err error) bool {
	switch codeOf(err) {
	case connect.CodeUnavailable, connect.CodeDeadlineExceeded, connect.CodeCanceled:
		return true
	case connect.CodeResourceExhausted:
		return apierror.Item(err).RetryAfter != nil
	}
	return false
}

// codeOf returns the API's code for err, or 0 if it is nil.
func codeOf(err error) connect.Code {
	if err == nil {
		return 0
	}
	apiErr, _ := apierror.From(err)
	return apiErr.Code()
}
