package sim

import (
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// startFilterTask starts a task in all shards that cancels or retries the executions, or deletes the jobs, that match a random filter.
func (w *crew) startFilterTask() {
	c := w.c
	id, _ := w.key()
	task := &storagev1.StartTask{
		Id: id, Origin: &storagev1.Origin{RequestId: id}, DryRun: c.rng.IntN(4) == 0,
		Kind: oneOf(c, storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS, storagev1.TaskKind_TASK_KIND_DELETE_JOBS),
		// No prefix matches the jobs of the final check of the concurrency limit.
		Filter: &storagev1.Filter{
			Tenant: oneOf(c, tenants[:]...), Queue: oneOf(c, "", "", "q1", limitedQueue), IdPrefix: oneOf(c, "job-", "job-1", "burst-", "{"),
		},
	}
	if c.rng.IntN(3) == 0 {
		task.Filter.Labels = []*storagev1.LabelSelector{{Key: "team", Value: "a"}}
	}
	if f := task.Filter; task.Kind == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS && w.asked%2 == 0 {
		f.Selection = &storagev1.Selection{Tenant: f.Tenant, Queue: f.Queue, IdPrefix: f.IdPrefix, Labels: f.Labels}
		if w.asked%4 == 0 {
			task.Kind = storagev1.TaskKind_TASK_KIND_RETRY_EXECUTIONS
		}
	}
	for _, shard := range c.shardIDs() {
		w.send(shard, &storagev1.Command{StartTask: task}, ignore)
	}
}

// filterTask is the model's record of a task that cancels executions or deletes jobs.
type filterTask struct {
	*storagev1.StartTask
	// started is the number of the entry that started the task.
	started int
	// jobs are the ids of the jobs that it must delete, and executions those that it must cancel. A job that changes after the
	// start is exempt, because it may no longer match.
	jobs       []string
	executions []keys.Identity
	// spared are the ids of the jobs that it must leave alone.
	spared []string
}

// taskStarted records what a new filter task has to do, from the rows after its entry.
func (in *entry) taskStarted(cmd *storagev1.StartTask, r rows.Reader) {
	deletes := cmd.GetKind() == storagev1.TaskKind_TASK_KIND_DELETE_JOBS
	if !deletes && cmd.GetKind() != storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS || in.s.tasks[cmd.Id] != nil {
		return
	}
	t, f := &filterTask{StartTask: cmd.CloneVT(), started: in.number}, cmd.Filter
	in.s.tasks[t.Id] = t
	if t.DryRun {
		return
	}
	for _, id := range slices.Sorted(maps.Keys(in.s.jobs)) {
		switch j := rows.ReadJob(r, f.Tenant, id); {
		case !t.matches(id, j), deletes && f.Queue != "" && f.Queue != cmp.Or(j.Template.GetQueue(), j.Queue):
			t.spared = append(t.spared, id)
		case deletes:
			t.jobs = append(t.jobs, id)
		}
	}
	if !deletes {
		found, _ := query.ListExecutions(r, &storagev1.Selection{Tenant: f.Tenant, Queue: f.Queue}, nil, math.MaxInt32, math.MaxInt32)
		for _, e := range found {
			id, j := keys.IdentityOf(e), rows.ReadJob(r, e.Tenant, e.JobId)
			x := in.s.executions[id]
			if (x == nil || x.ended == 0 && x.createdIn < in.number) && t.matches(e.JobId, j) && j.Incarnation == e.Incarnation && !isCleanup(id) {
				t.executions = append(t.executions, id)
			}
		}
	}
}

// matches reports whether a job exists and has the id prefix and the labels of the task's filter.
func (t *filterTask) matches(id string, j *storagev1.Job) bool {
	for _, want := range t.Filter.Labels {
		if !slices.ContainsFunc(j.GetLabels(), func(l *storagev1.KeyValue) bool { return l.Key == want.Key && l.Value == want.Value }) {
			return false
		}
	}
	return j != nil && strings.HasPrefix(id, t.Filter.IdPrefix)
}

// taskEvent checks B1: a task changes only older jobs that match its filter, and a dry run changes nothing.
func (in *entry) taskEvent(ev *storagev1.Event) {
	t, j := in.s.tasks[ev.RequestId], in.s.jobs[ev.JobId]
	if t == nil {
		return
	}
	// A task that deletes jobs also cancels what any deleted job has left behind.
	isLive := j.incarnation == ev.Incarnation && !j.deleted
	isSpared := isLive && (j.created > t.started || j.changed < t.started && slices.Contains(t.spared, ev.JobId))
	if t.DryRun || ev.Tenant != t.Filter.Tenant || !strings.HasPrefix(ev.JobId, t.Filter.IdPrefix) || isSpared {
		in.c.fail("B1: shard %d: task {%v} caused {%v}", in.shard, t.StartTask, ev)
	}
}

// taskStepped checks B2: a finished task has dealt with everything that matched when it started, and none of the executions
// that it cancels was leased in between.
func (in *entry) taskStepped(state *storagev1.Task) {
	t := in.s.tasks[state.GetId()]
	if t == nil || !state.Finished {
		return
	}
	for _, id := range t.jobs {
		if j := in.s.jobs[id]; j.deleted {
			in.c.count(BulkDeleted)
		} else if j.changed < t.started {
			in.c.fail("B2: shard %d: task %s has finished without deleting %s", in.shard, t.Id, id)
		}
	}
	for _, id := range t.executions {
		switch x := in.s.executions[id]; {
		case in.s.jobs[id.JobID].changed >= t.started:
		case x == nil || x.ended == 0 && !x.cancelRequested || x.leasedIn > t.started && !in.c.model.isCleaningUp(id):
			in.c.fail("B2: shard %d: task %s has finished, and did not stop %s: %+v", in.shard, t.Id, id, x)
		default:
			in.c.count(BulkCancelled)
		}
	}
	t.jobs, t.executions = nil, nil
}
