package client

import (
	"cmp"
	"context"

	"connectrpc.com/connect"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/warning"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A server of the first release silently ignores the fields that it does not know. For
// most of them that would be harmless, but a job without its unique key or its cron
// dialect is a different job. Before the client first sends such a field, it therefore
// checks that the server is newer.

// checkSupport returns an error if req sets a field that the server would ignore.
func (c *Client) checkSupport(ctx context.Context, req any) error {
	if c.serverIsNewer.Load() {
		return nil
	}
	field := laterField(req)
	if field == "" {
		return nil
	}
	getClock := func(ctx context.Context, req *connect.Request[carillonv1.GetClockRequest]) (*connect.Response[carillonv1.GetClockResponse], error) {
		res, err := c.cluster.GetClock(ctx, req)
		if err == nil && res.Header().Get(warning.FeaturesHeader) != "" {
			c.serverIsNewer.Store(true)
		}
		return res, err
	}
	if _, err := unary(ctx, c, idempotent, getClock, &carillonv1.GetClockRequest{}); err != nil || c.serverIsNewer.Load() {
		return err
	}
	return &Error{
		Code: connect.CodeFailedPrecondition, NotApplied: true,
		Message: "the server is too old to support " + field + ", and would ignore it; upgrade the server first",
	}
}

// laterField returns the name of a field that req sets and the first release lacks, or
// "" if there is none.
func laterField(req any) string {
	switch r := req.(type) {
	case *carillonv1.BatchCreateJobsRequest:
		for _, item := range r.GetItems() {
			if field := laterField(item); field != "" {
				return field
			}
		}
	case interface{ GetJob() *JobSpec }:
		if j := r.GetJob(); j != nil {
			return cmp.Or(
				laterJobField(j), nameIf(j.PayloadText != nil || j.PayloadJson != nil, textPayloads),
				nameIf(j.UniqueKey != "", "unique_key"), nameIf(j.DebounceKey != "", "debounce_key"), nameIf(j.TagId, "tag_id"),
			)
		}
	case *carillonv1.UpdateJobRequest:
		if j := r.GetJob(); j != nil {
			return cmp.Or(laterJobField(j), nameIf(j.PayloadText != nil || j.PayloadJson != nil, textPayloads))
		}
	case *carillonv1.RequeueDeadLettersRequest:
		return nameIf(r != nil && (r.PayloadText != nil || r.PayloadJson != nil), textPayloads)
	case staleRequest: // without stale, an old server does an up-to-date read, which meets any limit
		return nameIf(r.GetStale() && r.GetMaxStaleness() != nil, "max_staleness")
	case *carillonv1.PreviewScheduleRequest:
		return laterScheduleField(r.GetSchedule())
	case *carillonv1.CreateQueueRequest:
		return nameIf(r.GetQueue().GetAttemptTimeout() != nil, "attempt_timeout")
	case *carillonv1.UpdateQueueRequest:
		return nameIf(r.GetQueue().GetAttemptTimeout() != nil, "attempt_timeout")
	}
	return ""
}

const textPayloads = "payload_text or payload_json"

// jobFields is what a JobSpec and a JobPatch have in common.
type jobFields interface {
	GetSchedule() *Schedule
	GetRetry() *RetryPolicy
	GetAttemptTimeout() *durationpb.Duration
	GetStrictOverlap() bool
}

func laterJobField(j jobFields) string {
	return cmp.Or(
		laterScheduleField(j.GetSchedule()), nameIf(j.GetRetry().GetMaxElapsed() != nil, "retry.max_elapsed"),
		nameIf(j.GetAttemptTimeout() != nil, "attempt_timeout"), nameIf(j.GetStrictOverlap(), "strict_overlap"),
	)
}

func laterScheduleField(s *Schedule) string {
	return nameIf(s.GetCron().GetDialect() > carillonv1.CronDialect_CRON_DIALECT_STANDARD, "cron dialects")
}

func nameIf(isSet bool, name string) string {
	if isSet {
		return name
	}
	return ""
}
