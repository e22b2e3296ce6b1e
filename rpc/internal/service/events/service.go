// Package events implements EventService: it reads the event log and manages named consumers.
package events

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"connectrpc.com/connect/v2"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

// Service implements ReadEvents.
type Service struct {
	Log   *eventlog.Reader
	Clock backend.Clock
	// Stopping is closed when the node begins to shut down.
	Stopping <-chan struct{}
}

func (s *Service) ReadEvents(ctx context.Context, req *carillonv1.ReadEventsRequest) (*carillonv1.ReadEventsResponse, error) {
	c := guard.CallerOf(ctx)
	var v validate.Violations
	filter := parseFilter(&v, req.Filter)
	query := s.queryOf(c, filter)
	query.Limit, query.Wait = v.PageSize(req.PageSize), v.ResultWait(req.Wait, 0)
	start, isResuming := parseStart(&v, req.Start, s.Clock.NowMS()), req.Cursor != ""
	if isResuming {
		if query.Cursor = parseCursor(&v, req.Cursor); start != (eventlog.Start{}) {
			v.Add("start", "cannot be combined with cursor")
		}
	}
	err := v.Err()
	if err != nil {
		return nil, err
	}
	call.From(ctx).ReleaseBody()
	if !isResuming {
		if query.Cursor, err = s.Log.Seek(ctx, start); err != nil {
			return nil, eventLogError(err)
		}
	}
	page, err := s.Log.Read(ctx, query)
	if isResuming { // otherwise the cursor is new, and the caller needs it in order not to miss events
		err = cmp.Or(err, page.Stalled)
	}
	if err != nil {
		return nil, eventLogError(err)
	}
	if query.Wait > 0 {
		if err := c.MayDeliverEvents(ctx, filter); err != nil {
			return nil, err
		}
	}
	res := &carillonv1.ReadEventsResponse{Cursor: page.Cursor.String(), CaughtUp: page.CaughtUp}
	res.Events = make([]*carillonv1.Event, 0, len(page.Events))
	for i := range page.Events {
		if ev := &page.Events[i]; c.MayReadEvent(ev.Event) { // the grants may have changed during the wait
			res.Events = append(res.Events, eventOf(ev))
		}
	}
	return res, nil
}

// queryOf returns a query for the events that match f and that the caller may read.
func (s *Service) queryOf(c *guard.Caller, f *carillonv1.EventFilter) eventlog.Query {
	q := eventlog.Query{Stop: s.Stopping, Match: func(ev *storagev1.Event) bool {
		return (f.Tenant == "" || f.Tenant == ev.Tenant) && (f.Queue == "" || f.Queue == ev.Queue) &&
			(f.JobId == "" || f.JobId == ev.JobId) && c.MayReadEvent(ev)
	}}
	for _, t := range f.Types {
		q.Types = append(q.Types, storagev1.EventType(t))
	}
	if f.Tenant != "" && f.JobId != "" {
		q.OnlyJob = keys.JobRef{Tenant: f.Tenant, JobID: f.JobId}
	}
	return q
}

// parseFilter checks a filter, which may be nil. It returns a copy whose types are sorted and distinct.
func parseFilter(v *validate.Violations, f *carillonv1.EventFilter) *carillonv1.EventFilter {
	v.OptionalName("filter.tenant", f.GetTenant())
	v.OptionalName("filter.queue", f.GetQueue())
	v.OptionalName("filter.job_id", f.GetJobId())
	var types []carillonv1.EventType
	for _, t := range f.GetTypes() {
		if t == carillonv1.EventType_EVENT_TYPE_UNSPECIFIED {
			v.Add("filter.types", "has %d, which is not an event type", t)
		} else if !slices.Contains(types, t) {
			types = append(types, t)
		}
	}
	slices.Sort(types)
	return &carillonv1.EventFilter{Tenant: f.GetTenant(), Queue: f.GetQueue(), JobId: f.GetJobId(), Types: types}
}

// parseStart checks a start, which may be nil.
func parseStart(v *validate.Violations, start *carillonv1.EventStart, nowMS int64) eventlog.Start {
	if start.GetOldest() && start.GetTime() != nil {
		v.Add("start.time", "cannot be combined with start.oldest")
	}
	return eventlog.Start{Oldest: start.GetOldest(), AtMS: v.Instant("start.time", start.GetTime(), nowMS)}
}

func parseCursor(v *validate.Violations, text string) eventlog.Cursor {
	cursor, err := eventlog.ParseCursor(text)
	if err != nil {
		v.Add("cursor", "is not a cursor that ReadEvents returned")
	}
	return cursor
}

// eventLogError converts an error of package eventlog to an API error.
func eventLogError(err error) error {
	switch {
	case errors.Is(err, eventlog.ErrTrimmed), errors.Is(err, eventlog.ErrOtherHistory):
		return rpcerror.Wrap(connect.CodeOutOfRange, fmt.Errorf(
			"%w; start again from the oldest event or from a time (for a named consumer, use `carillon events consumers reset`)", err))
	case errors.As(err, new(*eventlog.TooEarlyError)):
		return rpcerror.Wrap(connect.CodeOutOfRange, fmt.Errorf("%w; start at a later time, or from the oldest event", err))
	}
	return err
}

func eventOf(ev *eventlog.Event) *carillonv1.Event {
	out := &carillonv1.Event{
		Id: ev.ID(), Type: carillonv1.EventType(ev.Type), SchemaVersion: ev.Schema, Time: convert.Time(ev.Position.AtMS),
		Tenant: ev.Tenant, JobId: ev.JobId, Queue: ev.Queue, RequestId: ev.RequestId, TraceId: ev.TraceId, Actor: ev.Actor,
		Incarnation: ev.Incarnation, JobVersion: ev.JobVersion, ScheduledTime: convert.OptionalTime(ev.NominalMs),
		Attempt: ev.Attempt, Fencing: ev.Fencing, Worker: ev.Worker,
		SkippedUntil: convert.OptionalTime(ev.ToMs), SkippedCount: ev.Count, Reason: ev.Reason, Subject: ev.Subject,
		JobState: convert.JobStates[ev.JobState],
	}
	if ev.Kind != storagev1.ExecutionKind_EXECUTION_KIND_UNSPECIFIED {
		out.ExecutionId = keys.Identity{
			Tenant: ev.Tenant, JobID: ev.JobId, Incarnation: ev.Incarnation, Kind: ev.Kind, NominalMS: ev.NominalMs, Discriminator: ev.Discriminator,
		}.String()
	}
	if ev.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP {
		out.Step = keys.ParseStep(ev.Discriminator).Name
	}
	return out
}
