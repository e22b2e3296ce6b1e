package client

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Aliases for the protobuf messages that producers use most. Their fields and limits
// are documented in package carillonv1.
type (
	// RetryPolicy sets the number of attempts and the backoff between them, for a job
	// or as the default of a queue. The built-in default is 20 attempts, with a delay
	// that starts at 1 second and doubles up to 10 minutes.
	RetryPolicy = carillonv1.RetryPolicy
	// Schedule determines when a job fires. Build one with [At], [After], [Every] or
	// [Cron].
	Schedule = carillonv1.Schedule
)

// Job describes a job for [Client.Create]. Fields left at zero take the server's defaults.
type Job struct {
	// ID identifies the job within its tenant. If empty, it is derived from
	// IdempotencyKey, or generated if that is empty too.
	ID string
	// Tenant owns the job, and Queue is where workers claim its executions. Both
	// default to "default".
	Tenant, Queue string
	// Schedule determines when the job fires. Nil means once, immediately.
	Schedule *Schedule
	// CatchUp is the policy for occurrences that were missed, for example during an
	// outage. By default a recurring job runs only the latest, and a one-shot job runs
	// late. Missed occurrences older than CatchUpWindow are skipped; 0 means no limit.
	CatchUp       carillonv1.CatchUp
	CatchUpWindow time.Duration
	// CatchUpPerMinute limits how fast missed occurrences start when all of them are
	// caught up; the default is 60. PauseAfterFailures pauses the job after that many
	// consecutive dead letters; 0 means never. Both apply only to recurring jobs.
	CatchUpPerMinute, PauseAfterFailures uint32
	// Overlap is the policy for an occurrence of a recurring job that falls due while
	// an earlier one is unfinished. By default both run.
	Overlap carillonv1.Overlap
	// Payload is passed to the worker unchanged. It may be at most 256 KiB.
	Payload []byte
	// ContentType is the payload's media type. PayloadRef, an alternative to Payload,
	// tells the worker where to find the data, such as a URL.
	ContentType, PayloadRef string
	// Labels are for filtering jobs and for pause rules. Headers are passed to the
	// worker.
	Labels, Headers map[string]string
	// Priority ranges from 0 to 9, where 9 is the most urgent. Nil means 5.
	Priority *uint32
	// FairnessKey groups jobs, for example by customer. Within a queue, priority and
	// tenant, each key gets an equal share of the deliveries.
	FairnessKey string
	// Retry is the retry policy. Its unset fields follow the queue's [RetryPolicy].
	Retry *RetryPolicy
	// Lease is how long a worker may go without a heartbeat before it loses the
	// execution. The default is 30 seconds.
	Lease time.Duration
	// StartDeadline expires an execution that has not started this long after its
	// scheduled time; 0 means never. Retention is how long finished executions are
	// kept; 0 means the queue's, tenant's or server's setting.
	StartDeadline, Retention time.Duration
	// IdempotencyKey makes the create safe to repeat, even from another process; see
	// [WithIdempotencyKey]. If it is empty, each call of Create generates a random key
	// and uses it for its own retries.
	IdempotencyKey string
	// AttemptTimeout ends an attempt as timed out and cancels its handler's context,
	// even while heartbeats arrive. 0 means the queue's setting, or no limit.
	AttemptTimeout time.Duration
	// UniqueKey creates the job only if no unfinished job of the same tenant and queue
	// has that key. DebounceKey replaces and reschedules the job with that key if it
	// has not started. Each is for a one-shot job without an ID. The receipt's Outcome
	// says what happened. The key is readable in the job's id, so keep secrets and
	// personal data out of it.
	UniqueKey, DebounceKey string
	// TagID begins the job's id with a {tag} derived from FairnessKey, which makes a
	// queue's per-key limits exact. The receipt has the whole id.
	TagID bool
	// DebounceMaxWait limits how long a job with a DebounceKey can be postponed after it
	// was first created; 0 means no limit.
	DebounceMaxWait time.Duration
	// SupersedeRetries cancels the previous job with the same DebounceKey even if that is
	// a workflow or has durable steps, instead of waiting for it to finish.
	SupersedeRetries bool
	// StartPaused creates the job in the paused state, so that nothing runs until it is resumed.
	// It cannot be combined with UniqueKey or DebounceKey.
	StartPaused bool
	// CreateBefore is a deadline for the create, on the server's clock; see
	// [WithCreateBefore]. The zero time means none.
	CreateBefore time.Time
	// SequenceKey makes the one-shot jobs of a tenant and queue that share it run one at
	// a time, in the order in which they were accepted. Concurrent calls of Create have
	// no defined order. The job's id begins with a {tag} in which the key is readable;
	// the receipt has the whole id.
	SequenceKey string
	// SequenceOnFailure says what the later jobs do if this one becomes a dead letter:
	// [SequenceBlock], the default, or [SequenceContinue].
	SequenceOnFailure carillonv1.SequenceOnFailure
	// Steps makes the job a workflow. Each of its executions is then a run, and workers
	// receive the run's steps. See docs/guides/workflows.md.
	Steps []Step
	// RunTimeout is the time limit for a run of Steps, which then stops them and becomes a
	// dead letter. 0 means no limit.
	RunTimeout time.Duration
	// CleanupTimeout lets a handler with durable steps undo its work for this long, 1 second to
	// 30 days, when its execution is cancelled; see ErrCancelled in package durable. 0 means
	// no cleanup.
	CleanupTimeout time.Duration
	// AtMostOnce never delivers an execution again once its handler may have started, unless it
	// is requeued. It becomes a dead letter after a failure, a timeout, a crash, a shutdown, a
	// snooze or a suspension. It overrides Retry, and applies to all Steps.
	AtMostOnce bool
}

// Request converts the job to an item for [Client.BatchCreateJobs].
func (j Job) Request() *carillonv1.CreateJobRequest {
	req := &carillonv1.CreateJobRequest{Job: j.Spec(), IdempotencyKey: j.IdempotencyKey}
	WithCreateBefore(j.CreateBefore)(req)
	return req
}

// Spec converts the job to its protobuf message. IdempotencyKey and CreateBefore are
// not part of it.
func (j Job) Spec() *carillonv1.JobSpec {
	return &carillonv1.JobSpec{
		Id: j.ID, Tenant: j.Tenant, Queue: j.Queue, Schedule: j.Schedule, CatchUp: j.CatchUp,
		CatchUpWindow: duration(j.CatchUpWindow), Payload: j.Payload, ContentType: j.ContentType,
		PayloadRef: j.PayloadRef, Labels: j.Labels, Headers: j.Headers, Priority: j.Priority,
		FairnessKey: j.FairnessKey, Retry: j.Retry, Lease: duration(j.Lease),
		StartDeadline: duration(j.StartDeadline), Retention: duration(j.Retention), Overlap: j.Overlap,
		CatchUpPerMinute: j.CatchUpPerMinute, PauseAfterFailures: j.PauseAfterFailures,
		AttemptTimeout: duration(j.AttemptTimeout), UniqueKey: j.UniqueKey, DebounceKey: j.DebounceKey,
		TagId:           j.TagID,
		DebounceMaxWait: duration(j.DebounceMaxWait), SupersedeRetries: j.SupersedeRetries, StartPaused: j.StartPaused,
		SequenceKey: j.SequenceKey, SequenceOnFailure: j.SequenceOnFailure, Steps: stepSpecs(j.Steps), RunTimeout: duration(j.RunTimeout),
		CleanupTimeout: duration(j.CleanupTimeout), AtMostOnce: j.AtMostOnce,
	}
}

// duration converts d to its protobuf message, or to nil if d is zero.
func duration(d time.Duration) *durationpb.Duration {
	if d == 0 {
		return nil
	}
	return durationpb.New(d)
}

// Receipt confirms that a job was created. Every repetition of the create returns the
// same receipt, whatever has happened to the job since.
type Receipt struct {
	ID, Tenant string
	// Incarnation distinguishes jobs that have had the same id at different times.
	// Version increases with each update of the job.
	Incarnation, Version uint64
	// CreateTime is when the job was accepted.
	CreateTime time.Time
	// NextTime is the job's first scheduled time, or zero if it has none.
	NextTime time.Time
	// Outcome says whether a create with a unique or debounce key created a job, found
	// an unfinished one or replaced a pending one. It is unspecified for other creates.
	Outcome carillonv1.CreateOutcome
}

func newReceipt(r *carillonv1.JobReceipt) Receipt {
	receipt := Receipt{
		ID: r.GetId(), Tenant: r.GetTenant(), Incarnation: r.GetIncarnation(), Version: r.GetVersion(),
		CreateTime: r.GetCreateTime().AsTime(), Outcome: r.GetOutcome(),
	}
	if r.GetNextTime() != nil {
		receipt.NextTime = r.GetNextTime().AsTime()
	}
	return receipt
}

// At returns a schedule that fires once, at t. A time in the past fires immediately.
func At(t time.Time) *Schedule {
	return &Schedule{When: &carillonv1.Schedule_At{At: timestamppb.New(t)}}
}

// After returns a schedule that fires once, d after the server accepts the job.
// After(0) enqueues the job immediately.
func After(d time.Duration) *Schedule {
	return &Schedule{When: &carillonv1.Schedule_Delay{Delay: durationpb.New(d)}}
}

// Every returns a schedule that fires at a fixed interval, counted from when the
// server accepts the job. To set an anchor, a start or end time or a maximum number of
// runs, modify the returned message.
func Every(interval time.Duration) *Schedule {
	return &Schedule{When: &carillonv1.Schedule_Every{Every: &carillonv1.Every{Interval: durationpb.New(interval)}}}
}

// Cron returns a schedule that fires whenever one of the cron expressions matches. The
// expressions are evaluated in zone, an IANA time zone such as "Europe/Berlin"; an
// empty zone means UTC.
//
// To set daylight saving time rules, exclusions, a start or end time, a maximum number
// of runs or jitter (the spread field), modify the returned message. See
// docs/guides/schedules.md for the syntax and the rules.
func Cron(zone string, lines ...string) *Schedule {
	return &Schedule{When: &carillonv1.Schedule_Cron{Cron: &carillonv1.Cron{Zone: zone, Lines: lines}}}
}
