package fsm

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The model applies a task's whole effect when it starts. The shard must arrive at the same state in steps of any size.

func (m *modelTest) startTask(kind storagev1.TaskKind, filter *storagev1.Filter, dryRun bool) *storagev1.Task {
	return m.must(&storagev1.Command{StartTask: &storagev1.StartTask{Id: fmt.Sprint("task", m.next()), Kind: kind, Filter: filter, DryRun: dryRun}}).Task
}

func (m *modelTest) stepTask(task *storagev1.Task, limit uint32) *storagev1.Task {
	if m.oneIn(4) {
		m.restart()
	}
	return m.must(&storagev1.Command{StepTask: &storagev1.StepTask{Id: task.Id, Limit: limit}}).Task
}

// finishTask steps a task, which may be nil, to its end. It returns the number of items done.
func (m *modelTest) finishTask(task *storagev1.Task) int {
	for limit := uint32(1); task != nil && !task.Finished; limit++ {
		if limit > bound.MaxBatch {
			m.t.Fatalf("the task does not end: %v", task)
		}
		task = m.stepTask(task, limit)
	}
	return int(task.GetDoneCount())
}

// filterTask cancels executions or deletes jobs by filter. Work that arrives after its start must be left alone.
func (m *modelTest) filterTask() {
	filter := &storagev1.Filter{Tenant: "t", IdPrefix: choose(m, "", "a", "{"), Queue: choose(m, "", "", "q", "q", "other")}
	label := choose(m, "", "x")
	if label != "" {
		filter.Labels = []*storagev1.LabelSelector{{Key: "k", Value: label}}
	}
	jobs := slices.DeleteFunc(m.existingJobs(), func(j *modelJob) bool {
		return !strings.HasPrefix(j.id, filter.IdPrefix) || filter.Queue == "other" || label != "" && j.label != label
	})
	kind, dryRun, want := choose(m, cancelKind, cancelKind, deleteKind), m.oneIn(3), len(jobs)
	if kind == cancelKind && m.level >= bound.SelectionLevel && m.oneIn(2) { // the same filter in its other form
		filter.Selection = &storagev1.Selection{Tenant: "t", IdPrefix: filter.IdPrefix, Queue: filter.Queue, Labels: filter.Labels}
	}
	task := m.startTask(kind, filter, dryRun)
	m.incarnation++
	if m.oneIn(2) {
		task = m.stepTask(task, 2)
	}
	isOpen := !quarantine.Active(m.s)
	if kind == cancelKind && !isOpen {
		want = m.cancelAll(jobs, dryRun)
	} else if kind == cancelKind {
		ready, matched := m.executionsIn("ready"), m.cancellable(jobs)
		// In a run that has not started, a cleanup step can be leased only until the task reaches the run.
		ready = slices.DeleteFunc(ready, func(e *modelExecution) bool { return e.cleansUp && !e.run.needsCleanup })
		want = m.cancelAll(jobs, dryRun)
		m.claimAtMost(bound.MaxBatch, ready[:min(len(ready), 3)]) // moves executions behind the task's cursor
		if dryRun {
			m.settle()
			want -= len(slices.DeleteFunc(matched, (*modelExecution).isLive)) // the claim found them past their start deadlines
		}
		if i := slices.IndexFunc(jobs, func(j *modelJob) bool { return !j.oneShot }); i >= 0 {
			m.trigger(jobs[i])
		}
	} else if !dryRun {
		for _, j := range jobs {
			m.deleted(j)
		}
	}
	if isOpen {
		m.createJob(m.drawJob(fmt.Sprint("az", m.next()), true))
	}
	expectEqual(m, "items done by the task", m.finishTask(task), want)
}

// cancelAll cancels the unfinished executions of jobs, and returns their number.
func (m *modelTest) cancelAll(jobs []*modelJob, dryRun bool) (n int) {
	for _, j := range jobs {
		if j.waiting && dryRun {
			n++
		} else if j.waiting {
			m.endWait(j)
		}
	}
	for _, e := range m.cancellable(jobs) {
		if n++; !dryRun {
			e.stop()
		}
	}
	return n
}

// cancellable returns the executions of jobs that a cancellation by filter matches.
func (m *modelTest) cancellable(jobs []*modelJob) []*modelExecution {
	return slices.DeleteFunc(slices.Clone(m.executions), func(e *modelExecution) bool {
		return !e.isLive() || e.cancel || e.cleansUp || !slices.Contains(jobs, e.job)
	})
}

// deadLetterTask requeues or purges all dead letters, or those with one reason.
func (m *modelTest) deadLetterTask() {
	kind, reason, want := choose(m, "requeue", "purge"), choose[storagev1.DeadReason](m, 0, 0, 1, 2, 3), 0
	dead := m.executionsIn("dead")
	// A job's scheduled executions go before its triggered ones, which decides whether a one-shot job is removed.
	// The order of the jobs decides which one gets a unique key.
	slices.SortStableFunc(dead, func(a, b *modelExecution) int {
		return cmp.Or(cmp.Compare(a.id.JobID, b.id.JobID), cmp.Compare(a.id.Kind, b.id.Kind))
	})
	if kind == "requeue" && m.level >= bound.OrderedRequeueLevel {
		m.orderRequeue(dead, reason)
		defer clear(m.requeueing)
	}
	for _, e := range dead {
		switch {
		case reason != 0 && e.reason != reason:
		case kind == "purge":
			m.purged(e)
			want++
		case m.requeued(e):
			want++
		}
	}
	expectEqual(m, "dead letters done by the task", m.finishTask(m.startTask(taskKinds[kind], &storagev1.Filter{Reason: reason}, false)), want)
}

// backfill runs the last three occurrences of an interval job, or is cancelled after the first.
func (m *modelTest) backfill(j *modelJob) {
	if j.oneShot || j.cron {
		return
	}
	id, want := fmt.Sprint("b", m.next()), 3
	first := m.now - (m.now-j.anchor)%j.every - 2*j.every
	task := m.stepTask(m.must(&storagev1.Command{StartBackfill: &storagev1.StartBackfill{
		Tenant: "t", JobId: j.id, Id: id, Hash: []byte{1}, FromMs: first, ToMs: m.now, Max: 3,
	}}).Task, 1)
	if m.oneIn(2) {
		m.must(&storagev1.Command{CancelBackfill: &storagev1.CancelBackfill{Tenant: "t", JobId: j.id, Id: id}})
		want = 1
	}
	for i := range int64(want) {
		m.start(j, storagev1.ExecutionKind_EXECUTION_KIND_BACKFILL, first+i*j.every, id)
	}
	expectEqual(m, "backfilled occurrences", m.finishTask(task), want)
}

// deleteTenant deletes the tenant and creates it again. Only tombstones and running executions remain.
func (m *modelTest) deleteTenant() {
	m.metered, m.repeats = false, nil
	for _, j := range m.journals {
		*j = modelJournal{isLost: j.isLost || j.entries != nil}
	}
	m.putTenant(&storagev1.TenantSettings{Deleting: true})
	m.finishTask(m.startTask(storagev1.TaskKind_TASK_KIND_DELETE_TENANT, &storagev1.Filter{Tenant: "t"}, false))
	m.putTenant(&storagev1.TenantSettings{})
	for _, j := range m.existingJobs() {
		m.deleted(j)
	}
	for _, j := range m.jobs {
		maps.DeleteFunc(j.verdicts, func(_ int64, verdict string) bool { return verdict == "skipped" })
	}
	for _, e := range m.executions {
		if e.state != "leased" {
			m.purged(e)
		}
	}
	for _, l := range m.leases {
		l.lines = 0
	}
}
