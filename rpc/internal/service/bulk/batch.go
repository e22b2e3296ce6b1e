package bulk

import (
	"context"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"

	"github.com/carillon-scheduler/carillon/internal/api/callspec"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

func (s *Service) BatchCalls(ctx context.Context, req *carillonv1.BatchCallsRequest) (*carillonv1.BatchCallsResponse, error) {
	if n := len(req.Calls); n < 1 || n > limits.MaxBatchCalls {
		return nil, apierror.InvalidField("calls", "has %d calls; 1 to %d are allowed", n, limits.MaxBatchCalls)
	}
	res, end := &carillonv1.BatchCallsResponse{}, time.Now().Add(s.TimeSlice)
	free, largest := limits.MaxPageBytes, 1
	defer func() { s.Reserve(ctx, limits.MaxPageBytes-free, 1) }() // only the response remains
	// The first call runs alone, so that it does not compete with the others for a rate limit, and every response makes progress.
	for desired := 1; ; desired = max(free/largest, 1) {
		left := req.Calls[len(res.Results):]
		width := s.reserveGroup(ctx, limits.MaxPageBytes-free, min(desired, len(left)))
		outcomes := concurrently(left[:width], func(c *carillonv1.BatchCall) call.Outcome { return s.make(ctx, c) })
		for i, outcome := range outcomes {
			isFirst := len(res.Results) == 0
			if isTemporary(outcome.Err) {
				if isFirst {
					return nil, outcome.Err
				}
				return res, nil
			}
			result := resultOf(left[i], outcome)
			size := proto.Size(result)
			if size > free && !isFirst {
				return res, nil
			}
			res.Results, free, largest = append(res.Results, result), free-size, max(largest, size)
		}
		if len(res.Results) == len(req.Calls) || !time.Now().Before(end) {
			return res, nil
		}
	}
}

// requestField returns the field that a call sets, or nil.
func requestField(c *carillonv1.BatchCall) protoreflect.FieldDescriptor {
	m := c.ProtoReflect()
	return m.WhichOneof(m.Descriptor().Oneofs().Get(0))
}

// make makes one call of a batch.
func (s *Service) make(ctx context.Context, c *carillonv1.BatchCall) call.Outcome {
	field := requestField(c)
	if field == nil {
		return call.Outcome{Err: apierror.InvalidField("request", "is required")}
	}
	req := c.ProtoReflect().Get(field).Message().Interface()
	if name := unsupportedField(req); name != "" {
		return call.Outcome{Err: apierror.InvalidField(name, "cannot be used in a batch")}
	}
	if !callspec.ForRequest(req).IsSafeToRetry(req) && !c.GetPutJob().GetValidateOnly() {
		return call.Outcome{Err: apierror.InvalidField("idempotency_key", "is required in a batch, because a call may have to be repeated")}
	}
	return s.Call(ctx, req, call.ForCaller)
}

// unsupportedField returns the name of a field of req that only a single call may set, or "". A wait would delay the other calls, and a
// result has no header for the age of a stale read.
func unsupportedField(req proto.Message) string {
	m := req.ProtoReflect()
	for _, name := range []protoreflect.Name{"wait", "stale", "max_staleness"} {
		if field := m.Descriptor().Fields().ByName(name); field != nil && m.Has(field) {
			return string(name)
		}
	}
	return ""
}

func resultOf(c *carillonv1.BatchCall, outcome call.Outcome) *carillonv1.BatchCallResult {
	result := &carillonv1.BatchCallResult{}
	if outcome.Err == nil {
		m := result.ProtoReflect()
		m.Set(m.Descriptor().Fields().ByNumber(requestField(c).Number()), protoreflect.ValueOfMessage(outcome.Response.ProtoReflect()))
		for _, w := range outcome.Warnings {
			result.Warnings = append(result.Warnings, w.Warning)
		}
		return result
	}
	apiErr, _ := apierror.From(outcome.Err)
	result.Result = &carillonv1.BatchCallResult_Error{Error: apierror.Item(apiErr)}
	for _, detail := range rpcerror.Details(apiErr) {
		switch detail := detail.(type) {
		case *carillonv1.FieldViolation:
			result.Violations = append(result.Violations, detail)
		case *carillonv1.VersionConflict:
			result.CurrentVersion = detail.CurrentVersion
		}
	}
	return result
}
