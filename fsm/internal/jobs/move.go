package jobs

import (
	"slices"
	"strconv"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/executions"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Mover makes the unstarted executions of a recurring job follow a change of its queue, or of the queues of its steps.
//
// A task's filter has the queues before the change: that of the job and, as labels, those of the changed steps. The destinations are
// read from the job at each step, so the tasks of successive changes can run in any order.
type Mover struct {
	Tx         *txn.Tx
	Settings   *settings.Cache
	Tasks      *tasks.Registry
	Executions *executions.Store
}

// Start moves up to bound.MaxMovedExecutions now, and leaves the rest to a task. old is j's template before the update.
func (mv *Mover) Start(tenant, jobID string, j *storagev1.Job, old *storagev1.Template) {
	from := &storagev1.Filter{Tenant: tenant, JobId: jobID, Queue: old.GetQueue()}
	for _, was := range old.GetSteps() {
		if step := spec.StepNamed(j.Template, was.Name); step != nil && step.Queue != was.Queue {
			from.Labels = append(from.Labels, &storagev1.LabelSelector{Key: was.Name, Value: was.Queue})
		}
	}
	if from.Queue == j.Template.GetQueue() && len(from.Labels) == 0 {
		return
	}
	t := &storagev1.Task{
		Id:   keys.MoveTaskPrefix(tenant, jobID, j.Incarnation) + strconv.FormatUint(j.Version, 10),
		Kind: storagev1.TaskKind_TASK_KIND_MOVE_EXECUTIONS, Filter: from, LastIncarnation: j.Incarnation,
		CreatedMs: mv.Tx.Meta.ClockMs, UpdatedMs: mv.Tx.Meta.ClockMs,
	}
	t.Cursor = filters.ScanPrefix(t, filters.ScanOrder(t)[0])
	if mv.advance(t, j.Template, bound.MaxMovedExecutions); !t.Finished {
		mv.Tasks.Start(t)
	}
}

// Step examines up to limit of the job's executions. The task ends early if its job is gone.
func (mv *Mover) Step(t *storagev1.Task, limit int) {
	j := rows.ReadJob(mv.Tx, t.Filter.Tenant, t.Filter.JobId)
	if j.GetIncarnation() != t.LastIncarnation || j.State == storagev1.JobState_JOB_STATE_DELETED {
		t.Cursor, t.Finished = nil, true
		return
	}
	mv.advance(t, j.Template, limit)
}

func (mv *Mover) advance(t *storagev1.Task, to *storagev1.Template, limit int) {
	m := &move{Mover: mv, task: t, to: to}
	mv.Tasks.Scan(t, limit, m)
	mv.Tx.Searched += m.scanned // only now, so that a long scan leaves a budget for the executions that it finds
	if !t.Finished && t.Cursor[0] == keys.KindReady && t.Filter.Queue == to.Queue {
		t.Cursor, t.Finished = nil, true // only runs need a change, and they are never ready
	}
}

// move is one step of a task. It implements tasks.Visitor.
type move struct {
	*Mover
	task    *storagev1.Task
	to      *storagev1.Template
	scanned int
}

func (m *move) Wants(key, _ []byte) bool {
	m.scanned++
	id, from := keys.MustIdentity(key), m.task.Filter
	return id.Tenant == from.Tenant && id.JobID == from.JobId && id.Incarnation == m.task.LastIncarnation && !id.IsStep()
}

func (m *move) Visit(key []byte) {
	e := rows.ExecutionAt(m.Tx, key)
	m.task.SeenCount++
	if m.Executions.ChargeRewrite(e); !m.Executions.IsUnstarted(e) {
		return
	}
	if t := m.inNewQueues(e.Template); !hasSameQueues(t, e.Template) && m.fitsExactKeys(e, t) {
		m.Executions.ReplaceTemplate(key, e, t)
		m.task.DoneCount++
	}
}

// inNewQueues returns a copy of old in which the job's current queues replace those of the task's filter.
func (m *move) inNewQueues(old *storagev1.Template) *storagev1.Template {
	t := old.CloneVT()
	if t.Queue == m.task.Filter.Queue {
		t.Queue = m.to.Queue
	}
	for _, was := range m.task.Filter.Labels {
		step, current := spec.StepNamed(t, was.Key), spec.StepNamed(m.to, was.Key)
		// A step without a queue is in that of its run, which may be an even earlier one of the job.
		if step != nil && current != nil && step.Queue == was.Value && (step.Queue != "" && current.Queue != "" || t.Queue == m.to.Queue) {
			step.Queue = current.Queue
		}
	}
	return t
}

// fitsExactKeys returns false if e has an earlier fairness key of the job, which a queue of t does not accept. Backfills are exempt.
func (m *move) fitsExactKeys(e *storagev1.Execution, t *storagev1.Template) bool {
	return e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL || m.Settings.ExactKeys(m.Tx.Meta.Level).ChangeRefusal(e.JobId, e.Template, t) == nil
}

func hasSameQueues(a, b *storagev1.Template) bool {
	return a.Queue == b.Queue && slices.EqualFunc(a.Steps, b.Steps, func(x, y *storagev1.Step) bool { return x.Queue == y.Queue })
}
