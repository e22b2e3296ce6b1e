package filters

import (
	"bytes"
	"slices"
	"sort"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A filter task cancels or retries the executions, or deletes the jobs, of one tenant that match a
// filter. It scans one kind of row after another. Its cursor is the key at which the
// scan continues, so the cursor's first byte is the current kind.
//
// When it starts, the task takes an incarnation number of its own. Everything created
// later has a higher one, in Job.incarnation or Execution.created_after. Unlike a time,
// that also orders what happens within one millisecond.

// JobsOf translates a stored filter, which may be nil, into the selection of jobs that it stands for.
func JobsOf(f *storagev1.Filter) *storagev1.Selection {
	return &storagev1.Selection{Tenant: f.GetTenant(), Queue: f.GetQueue(), IdPrefix: f.GetIdPrefix(), Labels: f.GetLabels()}
}

// DeadLettersOf translates the filter of a requeue or a purge, which may be nil. It leaves out the fields that a replica at the shard's
// level may not know.
func DeadLettersOf(f *storagev1.Filter, level uint32) *storagev1.Selection {
	s := &storagev1.Selection{
		Tenant: f.GetTenant(), Queue: f.GetQueue(), JobId: f.GetJobId(), BeforeMs: f.GetBeforeMs(), DeadReason: f.GetReason(),
		ErrorContains: f.GetErrorContains(),
	}
	if level >= bound.JobFeaturesLevel {
		s.Group = f.GetDeadGroup()
	}
	if level >= bound.OrderedRequeueLevel {
		s.SequenceKey = f.GetSequenceKey()
	}
	return s
}

func IsFilterTask(kind storagev1.TaskKind) bool {
	return kind == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS || kind == storagev1.TaskKind_TASK_KIND_DELETE_JOBS ||
		kind == storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS
}

var (
	// cancelOrder starts with running executions, so that their workers stop soonest.
	// Waiting executions are found through their jobs, because the timer index is not
	// ordered by tenant.
	cancelOrder = []byte{keys.KindLeased, keys.KindRetrying, keys.KindHeld, keys.KindReady, keys.KindJob}
	// deleteOrder deletes the jobs and then cancels the executions that they left.
	deleteOrder = []byte{keys.KindJob, keys.KindLeased, keys.KindRetrying, keys.KindHeld, keys.KindReady}
	// moveOrder ends with ready executions, because the end of a pause makes held ones ready.
	moveOrder = []byte{keys.KindHeld, keys.KindReady}
)

// ScanOrder returns the kinds of rows that t scans.
func ScanOrder(t *storagev1.Task) []byte {
	switch {
	case t.Kind == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS:
		return cancelKinds(t.Filter.GetSelection())
	case t.Kind == storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS:
		return []byte{keys.KindRetrying}
	case t.Kind == storagev1.TaskKind_TASK_KIND_MOVE_EXECUTIONS:
		return moveOrder
	case !HasDeletedJobs(t):
		return deleteOrder[:1]
	default:
		return deleteOrder
	}
}

// cancelKinds returns the part of cancelOrder that can hold a match, so that cancelling the retries does not scan a tenant's backlog. s may
// be nil. The result is never empty.
func cancelKinds(s *storagev1.Selection) []byte {
	if s == nil {
		return cancelOrder
	}
	kinds := slices.DeleteFunc(slices.Clone(cancelOrder), func(kind byte) bool { return !MayHaveState(s, statesIn[kind]...) })
	if len(kinds) == 0 {
		return cancelOrder[:1]
	}
	return kinds
}

// statesIn has the states of the executions that a task finds through each kind of row.
var statesIn = map[byte][]storagev1.ExecutionState{
	keys.KindLeased:   {storagev1.ExecutionState_EXECUTION_STATE_LEASED},
	keys.KindRetrying: {storagev1.ExecutionState_EXECUTION_STATE_RETRYING},
	keys.KindReady:    {storagev1.ExecutionState_EXECUTION_STATE_READY},
	keys.KindJob:      {storagev1.ExecutionState_EXECUTION_STATE_WAITING},
	keys.KindHeld: {
		storagev1.ExecutionState_EXECUTION_STATE_READY, storagev1.ExecutionState_EXECUTION_STATE_BLOCKED,
		storagev1.ExecutionState_EXECUTION_STATE_RUNNING,
	},
}

// HasDeletedJobs reports whether t has deleted jobs by filter, whose executions it must then cancel.
func HasDeletedJobs(t *storagev1.Task) bool {
	return t.Kind == storagev1.TaskKind_TASK_KIND_DELETE_JOBS && !t.DryRun && (t.DoneCount > 0 || t.DeletedEarlier)
}

// ScanPrefix returns the key prefix of the rows of a kind that t scans.
func ScanPrefix(t *storagev1.Task, kind byte) []byte {
	switch f := t.Filter; {
	case kind == keys.KindReady && f.Queue != "" && t.Kind != storagev1.TaskKind_TASK_KIND_DELETE_JOBS:
		return keys.ReadyQueuePrefix(f.Queue)
	case t.Kind == storagev1.TaskKind_TASK_KIND_MOVE_EXECUTIONS:
		return keys.OfJob(kind, f.Tenant, f.JobId)
	case kind == keys.KindReady || kind == keys.KindLeased:
		return []byte{kind}
	default:
		return append(keys.TenantPrefix(kind, f.Tenant), f.IdPrefix...)
	}
}

// CoversJob reports whether an incarnation of a job is older than t, and has the tenant
// and the id prefix of its filter.
func CoversJob(t *storagev1.Task, tenant, jobID string, incarnation uint64) bool {
	return tenant == t.Filter.Tenant && strings.HasPrefix(jobID, t.Filter.IdPrefix) && incarnation <= lastIncarnation(t, tenant, jobID)
}

// CoversExecution is CoversJob for an execution, which must be older than t itself.
func CoversExecution(t *storagev1.Task, e *storagev1.Execution) bool {
	return CoversJob(t, e.Tenant, e.JobId, e.Incarnation) && e.CreatedAfter < lastIncarnation(t, e.Tenant, e.JobId)
}

// HasScanned reports whether a key is behind the cursor of a task that cancels
// executions.
func HasScanned(t *storagev1.Task, key []byte) bool {
	if key[0] == t.Cursor[0] {
		return bytes.Compare(key, t.Cursor) < 0
	}
	return bytes.IndexByte(cancelOrder, key[0]) < bytes.IndexByte(cancelOrder, t.Cursor[0])
}

// lastIncarnation returns the number that separates a job's incarnations and executions that
// are older than a filter task from newer ones.
func lastIncarnation(t *storagev1.Task, tenant, jobID string) uint64 {
	if len(t.SlotIncarnations) == 0 {
		return t.LastIncarnation
	}
	return LastIncarnationAt(t, keys.Slot(tenant, jobID))
}

func LastIncarnationAt(t *storagev1.Task, slot uint16) uint64 {
	after := sort.Search(len(t.SlotIncarnations), func(i int) bool { return t.SlotIncarnations[i].FirstSlot > uint32(slot) })
	if after == 0 {
		return t.LastIncarnation
	}
	return t.SlotIncarnations[after-1].LastIncarnation
}

// ReleaseCovers reports whether a release task covers a job. Its filter has no id prefix.
func ReleaseCovers(t *storagev1.Task, tenant string, j *storagev1.Job) bool {
	return SelectsJob(JobsOf(t.Filter), keys.JobRef{Tenant: tenant}, j.Template.GetQueue(), j.Labels)
}

// IsRelease reports whether t is an unfinished release task of a queue, tenant or rule
// pause.
func IsRelease(t *storagev1.Task) bool {
	return t.Kind == storagev1.TaskKind_TASK_KIND_RELEASE && t.Filter.GetJobId() == "" && !t.Finished
}
