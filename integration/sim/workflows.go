package sim

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// workflowSteps is the graph of every simulated workflow. Its fan-out has fanOutItems items.
var workflowSteps = []*storagev1.Step{
	{Name: "list"},
	{Name: "rates"},
	{Name: "charge", After: []string{"list"}, ForEach: "list", Parallelism: 2},
	{Name: "report", After: []string{"rates", "charge"}, PayloadFrom: []string{"rates", "charge"}},
	{Name: "alert", After: []string{"report"}, When: storagev1.StepCondition_STEP_CONDITION_FAILED},
	{Name: "unlock", After: []string{"rates"}, When: storagev1.StepCondition_STEP_CONDITION_ALWAYS},
}

const fanOutItems = 4

// timedSuffix ends the ids of the workflows that have a run timeout, and whose step "unlock" is a cleanup step.
const timedSuffix = "-timed"

func isStep(kind storagev1.ExecutionKind) bool {
	return kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP
}

// stepResult returns either form of a fan-out's input. The last element of the array is too large for an inline payload.
func stepResult(e *storagev1.Execution) []byte {
	if e.Fencing%2 == 0 {
		return []byte(strconv.Itoa(fanOutItems))
	}
	return fmt.Appendf(nil, "[%s%q]", strings.Repeat("0,", fanOutItems-1), strings.Repeat("x", 1100))
}

// operateWorkflows sends requests about sequences and workflows, and schedules itself again. It keeps requeuing after the producers
// have stopped, because a sequence with a dead head would never finish.
func (w *crew) operateWorkflows() {
	c := w.c
	c.after(c.between(100*millisecond, 700*millisecond), w.operateWorkflows)
	if w.waiting > maxWaiting {
		return
	}
	if c.busy {
		w.requeueSequences()
	}
	for _, id := range c.model.resumable {
		w.resume(id)
	}
	if c.model.resumable = nil; c.busy {
		oneOf(c, w.createInSequence, w.createInSequence, w.createWorkflow, w.createWorkflow, w.cancelRunOrFollower)()
	}
}

// repeatedStep is the step that some requeues repeat.
const repeatedStep = "rates"

// resume requeues a dead letter. For some runs it also moves the job's steps to other queues, adopts that definition and repeats a step.
// Most requeues of runs name the steps that they keep, and the others are sent again if a compensation has run.
func (w *crew) resume(id keys.Identity) {
	c := w.c
	key, hash := w.key()
	shard, requeue := c.shardOf(id.Tenant, id.JobID), &storagev1.RequeueDead{ExecutionIds: []string{id.String()}, RequestId: key}
	run := c.model.runs[runKey(&storagev1.Event{
		Tenant: id.Tenant, JobId: id.JobID, Incarnation: id.Incarnation, Kind: id.Kind, NominalMs: id.NominalMS, Discriminator: id.Discriminator,
	})]
	if run != nil && c.busy && c.rng.IntN(2) == 0 {
		w.send(shard, &storagev1.Command{UpdateJob: &storagev1.UpdateJob{
			Tenant: id.Tenant, JobId: id.JobID, IdempotencyKey: key, Hash: hash, Fields: []string{"steps"}, Template: &storagev1.Template{Steps: w.steps()},
		}}, ignore)
		requeue.Order = &storagev1.DeadLetterOrder{UseCurrentDefinition: true, RepeatSteps: oneOf(c, nil, []string{repeatedStep})}
	}
	if run != nil && c.atLevel(bound.SafeDefaultsLevel) && c.rng.IntN(4) > 0 {
		requeue.Order = cmp.Or(requeue.Order, &storagev1.DeadLetterOrder{})
		requeue.Order.KeepSteps, requeue.Order.RepeatSteps = []string{"charge", "list"}, []string{repeatedStep}
		if c.rng.IntN(3) > 0 {
			requeue.Order.KeepSteps, requeue.Order.RepeatSteps = []string{"charge", "list", repeatedStep}, nil
		}
	}
	w.send(shard, &storagev1.Command{RequeueDead: requeue}, func(r result.Result) {
		if len(r.Items) == 0 || r.Items[0].Refusal == nil {
			return
		}
		if message := r.Items[0].Refusal.Message; strings.Contains(message, "try again") || strings.Contains(message, "keep_steps") {
			c.model.resumable = append(c.model.resumable, id)
		}
	})
}

// requeueSequences starts a task for each sequence that has continued after a dead letter.
func (w *crew) requeueSequences() {
	c := w.c
	for _, m := range c.model.passed {
		key, _ := w.key()
		w.send(c.shardOf(m.sequence.tenant, m.jobID), &storagev1.Command{StartTask: &storagev1.StartTask{
			Id: key, Kind: storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, Filter: &storagev1.Filter{Tenant: m.sequence.tenant, SequenceKey: m.sequence.key},
		}}, ignore)
	}
	c.model.passed = nil
}

// createInSequence adds a batch of jobs to one of three sequences. A few of them are workflows.
func (w *crew) createInSequence() {
	c, n := w.c, w.c.rng.IntN(3)
	var items []*storagev1.CreateJob
	for range c.between(1, 3) {
		item := w.dueSoon(tenants[n], fmt.Sprintf("{sequence%d}", n))
		item.Template.Queue = [...]string{"q0", "q1", limitedQueue}[n]
		item.Template.Sequence = &storagev1.Sequence{Key: "account", ContinueOnFailure: c.rng.IntN(2) == 0}
		if c.rng.IntN(10) == 0 {
			item.Template.Steps = w.steps()
		}
		items = append(items, item)
	}
	w.createAll(items...)
}

func (w *crew) createWorkflow() {
	c := w.c
	item := w.dueSoon(oneOf(c, tenants[:]...), "job-")
	if item.Template.Steps = w.steps(); c.rng.IntN(5) == 0 {
		item.Schedule = &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: c.between(500, 1500), MaxRuns: 2}}
		item.Overlap = oneOf(c, storagev1.Overlap_OVERLAP_ALLOW, storagev1.Overlap_OVERLAP_SKIP)
	}
	if w.asked%4 == 0 {
		t := item.Template
		item.JobId, t.RunTimeoutMs, t.Steps[len(t.Steps)-1].When = item.JobId+timedSuffix, 3000, storagev1.StepCondition_STEP_CONDITION_CLEANUP
	}
	w.createAll(item)
}

// dueSoon returns a new one-shot job. It has few attempts, so that dead letters are common.
func (w *crew) dueSoon(tenant, idPrefix string) *storagev1.CreateJob {
	_, hash := w.key()
	t := w.template()
	t.Retry.MaxAttempts = oneOf[uint32](w.c, 1, 1, 2)
	return &storagev1.CreateJob{
		Tenant: tenant, JobId: idPrefix + strconv.Itoa(w.asked), Hash: hash, KeyHash: uint64(w.asked), Labels: w.labels(), Template: t,
		Schedule: &storagev1.Schedule{DelayMs: max(0, w.c.between(-1000, 500))},
	}
}

// steps returns workflowSteps in random queues.
func (w *crew) steps() (steps []*storagev1.Step) {
	for _, s := range workflowSteps {
		s = s.CloneVT()
		s.Queue = oneOf(w.c, "", "q0", "q1")
		steps = append(steps, s)
	}
	return steps
}

// createAll creates jobs of one slot in one command.
func (w *crew) createAll(items ...*storagev1.CreateJob) {
	shard := w.c.shardOf(items[0].Tenant, items[0].JobId)
	w.send(shard, &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: items}}, func(r result.Result) {
		for i, item := range items {
			if refusal := r.Items[i].Refusal; refusal != nil {
				w.c.fail("create of %s refused: %+v", item.JobId, refusal)
			}
			w.acknowledge(acceptedJob{job{shard, item.Tenant, item.JobId}, r.Items[i].Incarnation})
		}
	})
}

func (w *crew) cancelRunOrFollower() {
	shard, ids := w.findExecutions(oneOf(w.c, storagev1.ExecutionState_EXECUTION_STATE_RUNNING, storagev1.ExecutionState_EXECUTION_STATE_BLOCKED))
	if len(ids) == 0 {
		return
	}
	w.ask(shard, func(n *node) *storagev1.Command {
		return withHint(n, shard, ids[0], func(hint []byte) *storagev1.Command {
			return &storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: ids[0], Hint: hint}}
		})
	}, ignore)
}
