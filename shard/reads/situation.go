package reads

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// leaderTimeout is how long ReadSituation waits for the leader of a job's shard.
const leaderTimeout = 3 * time.Second

// maxScannedLeases limits the search for the leases of a job's fairness keys.
const maxScannedLeases = 10_000

// ErrNoLeader means that this node cannot reach a leader of a job's shard.
var ErrNoLeader = errors.New("the shard has no reachable leader")

// Situation is everything in a job's shard that decides whether the job runs.
type Situation struct {
	Ref keys.JobRef
	// Job is nil if only an execution was asked about, and its job is gone.
	Job *storagev1.Job
	// State is the job's effective state.
	State storagev1.JobState
	// Queue is that of the job, or of the execution that was asked about. It is empty for a deleted recurring job.
	Queue string
	// OfExecution means that CurrentRuns holds only the execution that was asked about.
	OfExecution bool
	// CurrentRuns.Pending is extended by the query.WaitingSteps of its workflow runs.
	query.CurrentRuns
	// Workflows has the progress of each workflow run in CurrentRuns.
	Workflows map[*storagev1.Execution]query.RunView
	// Outdated lists, for each dead letter in CurrentRuns, the settings that its job has changed since.
	Outdated map[*storagev1.Execution][]string
	// Journals covers the first few executions in CurrentRuns that have a journal.
	Journals map[*storagev1.Execution]JournalSummary
	// CanReportAgain is set for the failed children in CurrentRuns whose result would still reach their parents.
	CanReportAgain map[*storagev1.Execution]bool
	// Head is the job that the job's execution is blocked by, if any.
	Head query.OneShot

	// IsDeferring means that the due jobs of the shard are a backlog; see rows.IsDeferring.
	IsDeferring bool
	// Quarantine and Tenant may be nil, as may the values of Queues, which has an entry for each queue in use.
	Quarantine *storagev1.Quarantine
	Tenant     *storagev1.TenantSettings
	Queues     map[string]*storagev1.QueueSettings
	// Rules are the pause rules that apply to the job.
	Rules []*storagev1.PauseRule
	// Keys has the usage of each pending execution's fairness key. More is set if the numbers of running executions are lower bounds.
	Keys map[*storagev1.Execution]KeyUsage
}

// KeyUsage is how much of its limits a fairness key is using in a shard.
type KeyUsage struct {
	Running     uint32
	NextStartMS int64
}

// ReadSituation reads the situation of a job or, unless executionID is empty, of one of its executions. It fails with ErrNoLeader.
func ReadSituation(ctx context.Context, s shard.Source, job keys.JobRef, executionID string, nowMS int64) (*Situation, error) {
	reading, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	timeout := time.AfterFunc(leaderTimeout, func() { cancel(ErrNoLeader) })
	defer timeout.Stop()
	found, err := OfJob(reading, s, job, false, func(r rows.Reader) (*Situation, error) {
		timeout.Stop()
		return situationOf(r, job, executionID, nowMS)
	})
	_, isUnavailable := errors.AsType[*shard.Unavailable](err)
	if isUnavailable && !shard.IsRetired(err) || err != nil && errors.Is(context.Cause(reading), ErrNoLeader) {
		return nil, ErrNoLeader
	}
	return found, err
}

func situationOf(r rows.Reader, job keys.JobRef, executionID string, nowMS int64) (*Situation, error) {
	view, exists := query.GetJob(r, job.Tenant, job.JobID)
	s := &Situation{Ref: job, Job: view.Job, State: view.State, OfExecution: executionID != ""}
	switch {
	case s.OfExecution:
		e, _, ok := query.Find(r, executionID)
		if !ok {
			return nil, refuse(result.NotFound, "no execution %q", executionID)
		}
		s.narrowTo(e)
	case !exists:
		return nil, noJob(job)
	default:
		s.Queue = cmp.Or(view.Job.Template.GetQueue(), view.Job.Queue)
		if view.State != storagev1.JobState_JOB_STATE_DELETED {
			s.CurrentRuns = query.ReadCurrentRuns(r, &view, nowMS)
		}
	}
	s.readDependencies(r)
	s.readJournals(r)
	s.readSettings(r, nowMS)
	return s, nil
}

func (s *Situation) narrowTo(e *storagev1.Execution) {
	s.Queue = e.Template.GetQueue()
	if s.Job.GetIncarnation() != e.Incarnation || s.State == storagev1.JobState_JOB_STATE_DELETED {
		s.Job, s.State = nil, storagev1.JobState_JOB_STATE_DELETED
	}
	if HasEnded(e) {
		s.Finished = append(s.Finished, e)
	} else {
		s.Pending = append(s.Pending, e)
	}
}

// readDependencies reads the heads and the steps that the executions depend on.
func (s *Situation) readDependencies(r rows.Reader) {
	s.Workflows = map[*storagev1.Execution]query.RunView{}
	s.Outdated = map[*storagev1.Execution][]string{}
	for _, e := range slices.Concat(s.Pending, s.Finished) {
		if e.BlockedBy != "" {
			s.Head = query.FindHead(r, e)
		}
		if e.State == storagev1.ExecutionState_EXECUTION_STATE_DEAD && e.Kind != storagev1.ExecutionKind_EXECUTION_KIND_STEP {
			_, s.Outdated[e] = query.CurrentDefinition(r, e)
		}
		if run := query.ReadRun(r, e); run != nil {
			s.Workflows[run.Execution] = *run
		}
		if e.State == storagev1.ExecutionState_EXECUTION_STATE_RUNNING && (!e.CancelRequested || s.Workflows[e].CleaningUp) {
			steps, complete := query.WaitingSteps(r, e)
			s.Pending, s.More = append(s.Pending, steps...), s.More || !complete
		}
	}
}

func (s *Situation) readSettings(r rows.Reader, nowMS int64) {
	meta := rows.ReadMeta(r)
	s.IsDeferring, s.Quarantine, s.Tenant = rows.IsDeferring(meta, nowMS), meta.GetQuarantine(), settings.ReadTenant(r, s.Ref.Tenant)
	s.Queues, s.Keys = map[string]*storagev1.QueueSettings{s.Queue: settings.ReadQueue(r, s.Queue)}, map[*storagev1.Execution]KeyUsage{}
	running := map[fairnessKey]uint32{}
	for _, e := range s.Pending {
		query.ReadNextRetry(r, e)
		queue := e.Template.GetQueue()
		s.Queues[queue] = settings.ReadQueue(r, queue)
		if l := settings.QueueLimits(s.Queues[queue]); l != nil && e.Template.GetFairnessKey() != "" && e.State != storagev1.ExecutionState_EXECUTION_STATE_LEASED {
			if l.KeyRate != nil {
				s.Keys[e] = KeyUsage{NextStartMS: permits.NextKeyStartMS(r, e, l.KeyRate, nowMS)}
			}
			if l.KeyConcurrency > 0 {
				running[fairnessKeyOf(e)] = 0
			}
		}
	}
	if len(running) > 0 {
		isComplete := countLeases(func(yield func(*storagev1.Execution) bool) { search.ScanLeases(r, yield) }, running)
		s.More = s.More || !isComplete
		for _, e := range s.Pending {
			s.Keys[e] = KeyUsage{Running: running[fairnessKeyOf(e)], NextStartMS: s.Keys[e].NextStartMS}
		}
	}
	if s.Job != nil {
		s.Rules = query.NewStops(r, s.Ref.Tenant).Rules(s.Job)
	}
}

type fairnessKey struct{ tenant, queue, key string }

func fairnessKeyOf(e *storagev1.Execution) fairnessKey {
	return fairnessKey{e.Tenant, e.Template.GetQueue(), e.Template.GetFairnessKey()}
}

// countLeases adds the first maxScannedLeases leases to the keys that running already has, and reports whether those were all.
func countLeases(leases iter.Seq[*storagev1.Execution], running map[fairnessKey]uint32) (isComplete bool) {
	scanned := 0
	for e := range leases {
		if scanned++; scanned > maxScannedLeases {
			return false
		}
		if n, ok := running[fairnessKeyOf(e)]; ok {
			running[fairnessKeyOf(e)] = n + 1
		}
	}
	return true
}
