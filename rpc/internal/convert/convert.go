// Package convert translates the stored records that several services return into messages of the API.
package convert

import (
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cron"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Time converts Unix milliseconds to a Timestamp.
func Time(ms int64) *timestamppb.Timestamp {
	seconds := ms / 1000
	rest := ms % 1000
	if rest < 0 {
		seconds, rest = seconds-1, rest+1000
	}
	return &timestamppb.Timestamp{Seconds: seconds, Nanos: int32(rest) * int32(time.Millisecond)}
}

// OptionalTime is Time for fields where 0 means unset.
func OptionalTime(ms int64) *timestamppb.Timestamp {
	if ms == 0 {
		return nil
	}
	return Time(ms)
}

// Duration converts milliseconds to a Duration.
func Duration(ms int64) *durationpb.Duration {
	return &durationpb.Duration{Seconds: ms / 1000, Nanos: int32(ms%1000) * int32(time.Millisecond)}
}

// OptionalDuration is Duration for fields where 0 means unset.
func OptionalDuration(ms int64) *durationpb.Duration {
	if ms == 0 {
		return nil
	}
	return Duration(ms)
}

func Map(pairs []*storagev1.KeyValue) map[string]string {
	if len(pairs) == 0 {
		return nil
	}
	m := make(map[string]string, len(pairs))
	for _, kv := range pairs {
		m[kv.Key] = kv.Value
	}
	return m
}

func Schedule(s *storagev1.Schedule) *carillonv1.Schedule {
	if s == nil {
		return nil
	}
	out := &carillonv1.Schedule{Spread: OptionalDuration(s.SpreadMs), MaxFiresPerDay: s.MaxFiresPerDay}
	switch {
	case s.Every != nil:
		e := s.Every
		out.When = &carillonv1.Schedule_Every{Every: &carillonv1.Every{
			Interval: Duration(e.IntervalMs), Anchor: OptionalTime(e.AnchorMs), Start: OptionalTime(e.StartMs),
			End: OptionalTime(e.EndMs), MaxRuns: e.MaxRuns,
		}}
	case s.Cron != nil:
		out.When = &carillonv1.Schedule_Cron{Cron: Cron(s.Cron)}
	default:
		out.When = &carillonv1.Schedule_At{At: Time(s.AtMs)}
	}
	return out
}

func Cron(c *storagev1.Cron) *carillonv1.Cron {
	out := &carillonv1.Cron{
		Lines: readableLines(c.Lines), Zone: c.Zone, Gap: carillonv1.Gap(c.Gap) + carillonv1.Gap_GAP_SHIFT,
		Repeat: carillonv1.Repeat(c.Repeat) + carillonv1.Repeat_REPEAT_FIRST, Start: OptionalTime(c.StartMs), End: OptionalTime(c.EndMs),
		MaxRuns: c.MaxRuns,
	}
	if len(c.ExcludeDates) > 0 || c.ExcludeWeekdays != "" || len(c.ExcludeLines) > 0 {
		out.Exclude = &carillonv1.Exclusions{Dates: c.ExcludeDates, Weekdays: c.ExcludeWeekdays, Lines: readableLines(c.ExcludeLines)}
	}
	return out
}

func Retry(r *storagev1.RetryPolicy) *carillonv1.RetryPolicy {
	if r == nil {
		return nil
	}
	jitter := r.JitterThousandths
	out := &carillonv1.RetryPolicy{
		MaxAttempts: r.MaxAttempts, FirstDelay: Duration(r.FirstDelayMs), FactorThousandths: r.FactorThousandths,
		MaxDelay: Duration(r.MaxDelayMs), JitterThousandths: &jitter, MaxLost: r.MaxLost,
		MaxElapsed: OptionalDuration(r.MaxElapsedMs),
	}
	if r.StrictMaxElapsed || r.MaxElapsedMs != 0 {
		out.StrictMaxElapsed = new(r.StrictMaxElapsed)
	}
	return out
}

// OwnRetry returns the fields of a job's stored retry policy that the job sets itself. Both messages use the same field numbers.
func OwnRetry(r *storagev1.RetryPolicy) *carillonv1.RetryPolicy {
	if r == nil {
		return nil
	}
	own := uint32(spec.OwnRetryFields(r))
	if own == 0 {
		return &carillonv1.RetryPolicy{}
	}
	out := Retry(r)
	out.StrictMaxElapsed = new(r.StrictMaxElapsed)
	m := out.ProtoReflect()
	for field := range m.Range {
		if own&(1<<(field.Number()-1)) == 0 {
			m.Clear(field)
		}
	}
	return out
}

// Execution converts an execution to its API form. The storage and API enums for states, kinds, outcomes and reasons use
// the same numbers, which a test verifies.
func Execution(e *storagev1.Execution, id string, withResult bool) *carillonv1.Execution {
	out := &carillonv1.Execution{
		Id: id, JobId: e.JobId, Tenant: e.Tenant, Queue: e.Template.GetQueue(), Kind: carillonv1.ExecutionKind(e.Kind),
		NominalTime: Time(e.NominalMs), State: carillonv1.ExecutionState(e.State), Attempt: e.Attempt,
		AttemptsTotal: e.AttemptsTotal, StartTime: OptionalTime(e.FirstStartedMs), FinishTime: OptionalTime(e.FinishedMs),
		Error: e.Error, Priority: e.Template.GetPriority(), CancelRequested: e.CancelRequested, JobVersion: e.JobVersion,
		Incarnation: e.Incarnation, MaxAttempts: spec.RetryOf(e).GetMaxAttempts(), Progress: e.Progress, AtMostOnce: e.Template.GetAtMostOnce(),
		Discriminator: e.Discriminator, DeadReason: carillonv1.DeadReason(spec.DeadReason(e)), HasLogs: e.HasLogs,
		ReplacedBy: e.ReplacedBy, SequenceKey: e.Template.GetSequence().GetKey(), BlockedBy: e.BlockedBy,
		HasJournal: e.HasJournal, ParentId: e.Parent.GetExecutionId(), ChildName: e.Parent.GetName(),
	}
	addWorkflow(out, e)
	failed := filters.FailedAttempt(e)
	out.ErrorType, out.ErrorLocation = failed.GetErrorType(), failed.GetErrorLocation()
	if e.Cleanup != nil && e.FinishedMs == 0 && !e.CancelRequested {
		out.CancelRequested, out.CleanupDeadline = true, Time(e.Cleanup.DeadlineMs)
	}
	for _, a := range e.Attempts {
		out.Attempts = append(out.Attempts, attemptOf(e, a))
	}
	if e.FirstStartedMs != 0 {
		out.Lateness = lateness(e, e.FirstStartedMs)
	}
	for _, r := range e.Requeues {
		out.Requeues = append(out.Requeues, requeueOf(r))
	}
	out.RequeuesTotal = e.RequeuesTotal
	if withResult {
		out.Result = e.Result
	}
	switch e.State {
	case storagev1.ExecutionState_EXECUTION_STATE_WAITING:
		out.NextTime = Time(e.NominalMs + e.OffsetMs)
	case storagev1.ExecutionState_EXECUTION_STATE_RETRYING:
		out.NextTime = OptionalTime(e.ReadyMs)
		if s := e.Suspension; s != nil { // without a deadline, its timer is only a placeholder
			out.Suspension, out.NextTime = suspensionOf(s), OptionalTime(s.DeadlineMs)
		}
	case storagev1.ExecutionState_EXECUTION_STATE_LEASED:
		out.Worker, out.Deadline = e.Worker, OptionalTime(e.DeadlineMs)
		out.AttemptDeadline = OptionalTime(e.AttemptDeadlineMs)
		// The running attempt has no record yet: it is written when it ends.
		out.Attempts = append(out.Attempts, &carillonv1.Attempt{
			Number: e.Attempt, FencingNumber: e.Fencing, Worker: e.Worker, StartTime: OptionalTime(e.LeasedMs),
			Lateness: lateness(e, e.LeasedMs),
		})
		out.AttemptsTotal++
	}
	return out
}

// lateness returns how long after its due time e started. It is nil for a step and for a job that has waited in its sequence,
// which were not meant to start then.
func lateness(e *storagev1.Execution, startedMS int64) *durationpb.Duration {
	if e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP || e.WasBlocked {
		return nil
	}
	return Duration(max(0, startedMS-e.NominalMs-e.OffsetMs))
}

func attemptOf(e *storagev1.Execution, a *storagev1.Attempt) *carillonv1.Attempt {
	return &carillonv1.Attempt{
		Number: a.Number, FencingNumber: a.Fencing, Worker: a.Worker, StartTime: OptionalTime(a.StartedMs),
		EndTime: OptionalTime(a.EndedMs), Outcome: carillonv1.Outcome(a.Outcome), Error: a.Error,
		Lateness: lateness(e, a.StartedMs), ErrorType: a.ErrorType, ErrorLocation: a.ErrorLocation, Prefetched: a.Prefetched,
	}
}

func requeueOf(r *storagev1.Requeue) *carillonv1.Requeue {
	return &carillonv1.Requeue{
		Time: Time(r.AtMs), AfterAttempt: r.Attempt, By: r.By, RequestId: r.RequestId, FromQueue: r.FromQueue, ToQueue: r.ToQueue,
		PayloadChanged: r.NewPayload, ContentTypeChanged: r.NewContentType, JobVersion: r.JobVersion, RepeatedSteps: r.RepeatedSteps,
		Forgotten: r.Forgotten, KeptSteps: r.KeptSteps,
	}
}

func verdictOf(r *storagev1.RangeVerdict) *carillonv1.RangeVerdict {
	return &carillonv1.RangeVerdict{
		From: Time(r.FromMs), To: Time(r.ToMs), Count: r.Count, Why: r.Why, RecordTime: OptionalTime(r.RecordedMs),
	}
}

// History converts a page of a job's history to its API form.
func History(h *query.History, next string) *carillonv1.GetJobHistoryResponse {
	out := &carillonv1.GetJobHistoryResponse{NextPageToken: next}
	for _, e := range h.Executions {
		out.Executions = append(out.Executions, Execution(e, keys.ExecutionID(e), false))
	}
	for _, r := range h.Verdicts {
		out.Verdicts = append(out.Verdicts, verdictOf(r))
	}
	for _, late := range h.Late {
		out.LateAttempts = append(out.LateAttempts, lateOf(late))
	}
	return out
}

// lateOf converts the row of a late attempt, which holds an execution's identity and the one rejected attempt.
func lateOf(e *storagev1.Execution) *carillonv1.LateAttempt {
	out := &carillonv1.LateAttempt{ExecutionId: keys.ExecutionID(e)}
	for _, a := range e.Attempts {
		out.FencingNumber, out.Worker, out.Outcome, out.Error = a.Fencing, a.Worker, carillonv1.Outcome(a.Outcome), a.Error
		out.RecordTime = OptionalTime(a.EndedMs)
	}
	return out
}

func GrantMessages(grants []access.Grant) (messages []*carillonv1.Grant) {
	for _, g := range grants {
		messages = append(messages, &carillonv1.Grant{Role: carillonv1.Role(g.Role), Tenants: g.Tenants, Queues: g.Queues, ReadPayloads: g.ReadPayloads})
	}
	return messages
}

// JobStates maps stored job states to API states.
var JobStates = map[storagev1.JobState]carillonv1.JobState{
	storagev1.JobState_JOB_STATE_ACTIVE:    carillonv1.JobState_JOB_STATE_ACTIVE,
	storagev1.JobState_JOB_STATE_PAUSED:    carillonv1.JobState_JOB_STATE_PAUSED,
	storagev1.JobState_JOB_STATE_DELETED:   carillonv1.JobState_JOB_STATE_DELETED,
	storagev1.JobState_JOB_STATE_EXHAUSTED: carillonv1.JobState_JOB_STATE_EXHAUSTED,
}

// WithElement returns list with element i set to text. It copies the list if that is a change.
func WithElement(list []string, i int, text string) []string {
	if list[i] != text {
		list = slices.Clone(list)
		list[i] = text
	}
	return list
}

// readableLines returns stored cron expressions in the form in which responses show them. Programs may compare them with what they
// sent, so only two kinds are rewritten: those with a step in the days of the week, because nobody recognizes */6 as SAT,SUN, and
// those like 0 0 */2 * 1, which mean something else in Vixie cron and would get a warning when they are sent back.
func readableLines(stored []string) []string {
	lines := stored
	for i, line := range stored {
		fields := strings.Fields(line)
		if len(fields) < 5 {
			continue
		}
		last := min(len(fields), 6) - 1
		if days, weekdays := fields[last-2], fields[last]; strings.Contains(weekdays, "/") || strings.HasPrefix(days, "*/") && weekdays != "*" {
			lines = WithElement(lines, i, cron.Readable(line))
		}
	}
	return lines
}
