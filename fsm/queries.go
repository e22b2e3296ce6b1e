package fsm

import (
	"github.com/carillon-scheduler/carillon/fsm/internal/demand"
	"github.com/carillon-scheduler/carillon/fsm/internal/query"
	"github.com/carillon-scheduler/carillon/fsm/internal/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// CountByQueue counts a shard's executions in one state. meta must come from the same
// snapshot. Its total ends the scan at the last row, and avoids it if there is none.
// Retrying executions are found through their own index, not among the other timers.
func CountByQueue(r Reader, meta *storagev1.Meta, state CountedState, limits CountLimits) QueueCounts {
	return query.CountByQueue(r, meta, state, limits)
}

// CountLeft adds a shard's remaining work to the counts of the queues in left. Timers,
// leases and held executions are not indexed by queue, so it scans them, leases first,
// until enough returns true for the number of rows seen.
func CountLeft(r Reader, left map[string]*QueueLeft, enough func(rows int) bool) {
	query.CountLeft(r, left, enough)
}

// Demand counts a queue's executions that are running or could start.
type Demand = demand.Demand

// CountDemand returns a shard's demand in one queue or, if the name is empty, in up to
// maxQueues queues. It examines at most maxRows ready executions of a queue. more means
// that it left out due timers or queues.
func CountDemand(r Reader, queue string, nowMS int64, maxRows, maxQueues int) (byQueue map[string]*Demand, more bool) {
	return demand.Count(r, queue, nowMS, maxRows, maxQueues)
}

// CountTenants counts jobs by tenant, in name order from cursor. It reads at most
// budget rows and returns the next cursor, which is nil at the end. A tenant that
// spans two calls appears in both results.
func CountTenants(r Reader, cursor []byte, budget int) (counts []TenantJobs, next []byte) {
	return query.CountTenants(r, cursor, budget)
}

// OlderHorizons returns up to limit jobs for which IsOlder is true, starting at
// cursor, and the next cursor, which is nil at the end. It reads at most budget rows.
func OlderHorizons(r Reader, version string, cursor []byte, limit, budget int) (older []JobRef, next []byte) {
	return query.OlderHorizons(r, version, cursor, limit, budget)
}

// ScanCron calls fn for the cron jobs with their rows' keys, until it returns false.
func ScanCron(r Reader, fn func(key []byte, ref JobRef, j *storagev1.Job) bool) {
	query.ScanCron(r, fn)
}

// ZoneChanges returns up to limit of a tenant's jobs whose occurrences were moved by
// newer time zone data, in id order from cursor. An empty tenant means all tenants. It
// reads at most budget rows, so a page may be short or empty and still have a next
// cursor.
func ZoneChanges(r Reader, tenant string, cursor []byte, limit, budget int) (jobs []JobView, next []byte) {
	return query.ZoneChanges(r, tenant, cursor, limit, budget)
}

// OldestReady returns the earliest time at which a queue's ready executions in this
// shard became ready; ok is false if there are none. It samples the first execution of
// up to streams streams, lowest priority first, since those wait longest. Tenants that
// are paused or rate limited are skipped, at the cost of one stream each, because
// their executions are not waiting for workers.
func OldestReady(r Reader, queue string, streams int) (sinceMS int64, ok bool) {
	return query.OldestReady(r, queue, streams)
}

// DecodeReady reads a ready row's key. The fields that come from the value are left 0.
func DecodeReady(key []byte) (ReadyRef, error) { return query.DecodeReady(key) }

// ScanTimers calls fn for the timers in [fromMS, toMS) in their order, until it returns false.
func ScanTimers(r Reader, fromMS, toMS int64, fn func(TimerRef) bool) {
	query.ScanTimers(r, fromMS, toMS, fn)
}

// FirstTimer is the instant of the earliest timer; ok is false if there is none.
func FirstTimer(r Reader) (atMS int64, ok bool) { return query.FirstTimer(r) }

// ScanReady calls fn for the ready rows with keys in [start, end) until it returns
// false. A nil start or end means no bound. fn may keep its argument.
func ScanReady(r Reader, start, end []byte, fn func(ReadyRef) bool) {
	query.ScanReady(r, start, end, fn)
}

// HasExecutionElsewhere reports whether a job that matches filter has a live execution in a
// queue that isElsewhere selects. That happens when a job is moved after an execution has
// started, a dead letter is requeued to another queue, or a workflow has a step there.
// isElsewhere must be false for filter.Queue, the queue of the jobs.
//
// If one of the jobs may have moved, the search reads the leases and then the tenant's
// backlog in the selected queues. It gives up, and returns false, after 100,000 rows.
func HasExecutionElsewhere(r Reader, filter *storagev1.Selection, isElsewhere func(queue string) bool) bool {
	return query.HasExecutionElsewhere(r, filter, isElsewhere)
}

// Find returns the execution with the given id, in any state, and its row's key. It
// serves reads and lets the leader make hints. It scans all leases but only a bounded
// part of the backlog.
func Find(r Reader, executionID string) (e *storagev1.Execution, key []byte, ok bool) {
	return query.Find(r, executionID)
}

// FindAll is like Find for several executions, but scans the leases at most once. It
// calls fn with the index of each id; e is nil if it was not found.
func FindAll(r Reader, executionIDs []string, fn func(i int, e *storagev1.Execution, key []byte)) {
	query.FindAll(r, executionIDs, fn)
}

// FindFinished calls fn for the executions of events that ended them, with the index of the
// event. It reads only dead letters and history, so it leaves out those that are live again.
func FindFinished(r Reader, events []*FailureEvent, fn func(i int, e *storagev1.Execution)) {
	query.FindFinished(r, events, fn)
}

// FindOneShot returns the scheduled execution of a job, even a deleted one. ok is false
// if there is neither a job nor a tombstone.
func FindOneShot(r Reader, tenant, jobID string) (found OneShot, ok bool) {
	return query.FindOneShot(r, tenant, jobID)
}

// LiveExecutionKeys returns the row keys of up to limit held, retrying, ready or
// leased executions of a job, of any incarnation. A one-shot job that has not fired is
// not included. complete reports that there are no more. It can be false even with few
// keys, because the search of the tenant's backlog is bounded.
func LiveExecutionKeys(r Reader, tenant, jobID string, limit int) (keys [][]byte, complete bool) {
	return query.LiveExecutionKeys(r, tenant, jobID, limit)
}

// RetryResult returns the execution as the RetryExecution with this idempotency key
// left it, or nil if the key has not been used for that execution.
func RetryResult(r Reader, id Identity, idempotencyKey string) *storagev1.Execution {
	return query.RetryResult(r, id, idempotencyKey)
}

// ReadLogIndex returns the list of an execution's attempt logs, or nil if it has none.
func ReadLogIndex(r Reader, id Identity) *storagev1.LogIndex { return query.ReadLogIndex(r, id) }

// ReadLogLines returns the stored lines of a log in the index whose numbers exceed after, in order.
func ReadLogLines(r Reader, id Identity, log *storagev1.AttemptLog, after uint64) []*storagev1.LogLine {
	return query.ReadLogLines(r, id, log, after)
}

// LeftBehind returns pending executions of a recurring job that are not in the job's
// queue. If any blocks the next occurrence, the first does. The search is bounded, so there
// may be more. A workflow run stands for its steps.
func LeftBehind(r Reader, tenant, jobID string) (left []*storagev1.Execution) {
	return query.LeftBehind(r, tenant, jobID)
}

// ReadFinished reports whether a job is deleted, is recurring and exhausted, or is a
// one-shot job whose execution has ended or is a dead letter. It does not scan the
// backlog.
func ReadFinished(r Reader, tenant, jobID string) (FinishedJob, bool) {
	return query.ReadFinished(r, tenant, jobID)
}

// MonitoredJobs returns the monitored jobs among a shard's first limit monitor rows, ordered by tenant and id. It leaves out
// jobs whose schedule has ended.
func MonitoredJobs(r Reader, limit int) []MonitoredJob { return query.MonitoredJobs(r, limit) }

// GetJob returns a job or its tombstone. ok is false if there is neither.
func GetJob(r Reader, tenant, jobID string) (view JobView, ok bool) {
	return query.GetJob(r, tenant, jobID)
}

// RecordedUpdate returns the result of the update with an idempotency key and hash, or nil
// if there was none.
func RecordedUpdate(r Reader, tenant, jobID, key string, hash []byte) *storagev1.Job {
	return query.RecordedUpdate(r, tenant, jobID, key, hash)
}

// TriggerRunsTwice reports whether a trigger is new, and its job is a one-shot job that has yet to fire.
func TriggerRunsTwice(r Reader, tenant, jobID, discriminator string) bool {
	return query.TriggerRunsTwice(r, tenant, jobID, discriminator)
}

// LastRun returns the most recent scheduled execution of a job, in any state. view
// must come from GetJob. It returns nil if the job has never run, or if the execution
// is no longer retained, in which case removed is true. It costs one execution lookup,
// plus a few hundred seeks if the job's latest occurrences were skipped.
func LastRun(r Reader, view *JobView) (e *storagev1.Execution, removed bool) {
	return query.LastRun(r, view)
}

// ReadCurrentRuns returns what a job that is not deleted is doing and did last. view must come from GetJob. It examines up to
// 100 unfinished executions, which it looks for in up to 10,000 rows. The latest scheduled one is always found.
func ReadCurrentRuns(r Reader, view *JobView, nowMS int64) CurrentRuns {
	return query.ReadCurrentRuns(r, view, nowMS)
}

// LastOutcomes returns the nominal times of a recurring job's latest scheduled success and
// dead letter, even if their rows have been removed. Each is 0 if there is none.
func LastOutcomes(r Reader, view *JobView) (successMS, failureMS int64) {
	return query.LastOutcomes(r, view)
}

// LastRuns calls fn with the result of LastRun for each job of a page from ListJobs.
// It stops between two jobs once it has made budget reads, and returns the number of
// jobs that it has covered, which is at least one. In addition, it scans the leases at
// most once.
func LastRuns(r Reader, views []JobView, budget int, fn func(i int, last *storagev1.Execution, removed bool)) int {
	return query.LastRuns(r, views, budget, fn)
}

// ScanDead calls fn for each dead letter that matches the filter. It stops after reading about
// maxRows rows or maxBytes bytes, and reports whether rows were left. The execution shares
// memory with the reader, so fn must copy what it keeps.
func ScanDead(r Reader, filter *storagev1.Selection, maxRows, maxBytes int, fn func(*storagev1.Execution)) (more bool) {
	return query.ScanDead(r, filter, maxRows, maxBytes, fn)
}

// TenantsWithDead returns up to limit of the tenants that have dead letters, in order. It
// reads one row for each.
func TenantsWithDead(r Reader, limit int) (tenants []string) { return query.TenantsWithDead(r, limit) }

// ListJobs returns up to limit of a tenant's jobs by id, from cursor on. It reads about budget rows at most: a page may
// be short, or empty, and still carry the cursor of the next.
func ListJobs(r Reader, q JobQuery, cursor []byte, limit, budget int) (jobs []JobView, next []byte) {
	return query.ListJobs(r, q, cursor, limit, budget)
}

// ListExecutions returns up to limit executions from cursor on, in an arbitrary but
// stable order. It reads at most about budget rows and returns little more than
// 8 MiB, so a page may be short or empty and still have a next cursor.
func ListExecutions(r Reader, filter *storagev1.Selection, cursor []byte, limit, budget int) (found []*storagev1.Execution, next []byte) {
	return query.ListExecutions(r, filter, cursor, limit, budget)
}

// ReadHistory returns a page of up to limit items of a job's history, of all its incarnations that are still kept.
func ReadHistory(r Reader, tenant, jobID string, cursor []byte, limit int) *History {
	return query.ReadSelectedHistory(r, JobRef{Tenant: tenant, JobID: jobID}, nil, false, cursor, limit)
}

// ReadOccurrences returns a page of up to limit occurrences of a job's current
// incarnation; use ReadHistory for earlier ones. ok is false if there is neither a job
// nor a tombstone. It reads about 20,000 rows and the leases, so a page may be
// short or empty and still have a next cursor.
func ReadOccurrences(r Reader, q OccurrenceQuery, cursor []byte, limit int) (page *Occurrences, ok bool) {
	return query.ReadOccurrences(r, q, cursor, limit)
}

// JobRowsFrom returns up to limit job rows and tombstones in order of tenant and id,
// starting at from. The zero JobRef precedes all jobs.
func JobRowsFrom(r Reader, from JobRef, limit int) (rows []JobRow) {
	return query.JobRowsFrom(r, from, limit)
}

// ReplacesDeletedJob reports whether a job's id belonged to another job that was deleted
// within about the last DeletedJobKeptMS.
func ReplacesDeletedJob(r Reader, j JobRow) bool { return query.ReplacesDeletedJob(r, j) }

// RetainedFromMS returns the earliest scheduled time whose history cannot have expired in
// a shard under a retention.
func RetainedFromMS(meta *storagev1.Meta, retentionMS int64) int64 {
	return query.RetainedFromMS(meta, retentionMS)
}

// NewOutcomeReader returns a reader that is valid as long as r is. meta is r's meta row.
func NewOutcomeReader(r Reader, meta *storagev1.Meta) *OutcomeReader {
	return query.NewOutcomeReader(r, meta)
}

// PauseRulesChangedMS returns the last time up to nowMS at which a pause rule for a tenant
// was changed, deleted or expired.
func PauseRulesChangedMS(r Reader, tenant string, nowMS int64) (atMS int64) {
	return query.PauseRulesChangedMS(r, tenant, nowMS)
}

// PreviewResume reports what resuming a job at nowMS with the given catch-up policy
// would do. If rule is unspecified, the pause's policy or else the job's applies. ok
// is false if the job does not exist.
func PreviewResume(
	r Reader, tenant, jobID string, rule storagev1.CatchUp, nowMS int64, count CountInstants,
) (p ResumePreview, ok bool, err error) {
	return query.PreviewResume(r, tenant, jobID, rule, nowMS, count)
}

// PausedExecution reports whether a pause of its job, its queue or its tenant, or a
// pause rule, keeps an execution from starting.
func PausedExecution(r Reader, e *storagev1.Execution) bool { return query.PausedExecution(r, e) }

// NewStops reads the tenant's settings and the rules.
func NewStops(r Reader, tenant string) *Stops { return query.NewStops(r, tenant) }

// PlanPut returns the result that a put would have at nowMS, as a dry run. It changes
// nothing, guarantees nothing about a later put, and ignores idempotency keys.
func PlanPut(r Reader, c *storagev1.PutJob, nowMS int64) Result { return query.PlanPut(r, c, nowMS) }

// ListUpcoming returns up to limit of a shard's upcoming runs in time order, from
// cursor on. It reads at most budget timers. next is the key of the first timer that
// it has not read, or nil if there is none.
func ListUpcoming(r Reader, filter UpcomingFilter, cursor []byte, limit, budget int) (runs []UpcomingRun, next []byte) {
	return query.ListUpcoming(r, filter, cursor, limit, budget)
}

// ScanLeases calls fn for the live leases by fencing number, until it returns false.
func ScanLeases(r Reader, fn func(*storagev1.Execution) bool) { search.ScanLeases(r, fn) }

// ScanAudit calls fn for the audit records with keys in [start, end), newest first, until
// it returns false. fn may keep the record, but not the key.
func ScanAudit(r Reader, start, end []byte, fn func(key []byte, rec *storagev1.AuditRecord) bool) (err error) {
	return query.ScanAudit(r, start, end, fn)
}

// Changes calls fn for each event from fromOffset on that ends an execution, or that
// creates, changes or removes a job. For an event of a job, only the tenant, job id and
// incarnation of id are set, and ended is false.
//
// It returns the offset to continue from. missed means that fn has not seen every such
// event before that offset, because the log was trimmed or had more than maxBytes of
// new records.
func Changes(r Reader, fromOffset uint64, maxBytes int, fn func(id Identity, ended bool)) (next uint64, missed bool) {
	return query.Changes(r, fromOffset, maxBytes, fn)
}

// ScanEvents reads the event log forward. The caller must have checked that q.Offset has
// not been trimmed.
func ScanEvents(r Reader, q EventQuery) EventScan { return query.ScanEvents(r, q) }

// SeekEvents returns the offset of the first record at or after atMS, or the end of the
// log. Events before knownFromMS may have been trimmed; it is 0 if none has.
func SeekEvents(r Reader, atMS int64) (offset uint64, knownFromMS int64) {
	return query.SeekEvents(r, atMS)
}

// Events calls fn for the event records from offset on, until it returns false. Records below meta.event_trimmed are
// gone.
func Events(r Reader, fromOffset uint64, fn func(offset uint64, record *storagev1.EventRecord) bool) {
	query.Events(r, fromOffset, fn)
}

// ScanFailures reads the event log backward and returns the events that may record
// failures.
func ScanFailures(r Reader, q FailureQuery) FailureScan { return query.ScanFailures(r, q) }

// EventTime returns the time of the record at offset, or 0 if there is none.
func EventTime(r Reader, offset uint64) int64 { return query.EventTime(r, offset) }

// RestrictLists returns a reader with which ListJobs, ListExecutions, ListUpcoming and a history in key order skip the rows of the queues
// that mayRead rejects, so that these affect neither a page nor its cursor. A page skips at most five times its budget of rows, and may
// contain such rows after that.
func RestrictLists(r Reader, mayRead func(queue string) bool) Reader {
	return query.Restrict(r, mayRead)
}
