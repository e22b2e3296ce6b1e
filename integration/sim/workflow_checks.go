package sim

import (
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// workflowRun is the model's record of a run of workflowSteps.
type workflowRun struct {
	// shard and term say where it began.
	shard uint32
	term  uint64
	// running is unset once it has ended or is being cancelled.
	running bool
	// items holds the items of each step, by its name.
	items map[string][]stepItem
}

type stepItem struct {
	state progress
	// id is that of its execution, once it has one.
	id keys.Identity
}

// progress is the state of a step or an item.
type progress int

const (
	stepPending progress = iota
	stepActive
	stepSucceeded
	stepFailed
	stepSkipped
)

// runKey returns the part of their identities that the steps of a run share. ev is an event of the run or of a step.
func runKey(ev *storagev1.Event) keys.Identity {
	id := identityOf(ev)
	if !isStep(ev.Kind) {
		run := query.RunView{Execution: &storagev1.Execution{
			Tenant: id.Tenant, JobId: id.JobID, Incarnation: id.Incarnation, Kind: id.Kind, NominalMs: id.NominalMS, Discriminator: id.Discriminator,
		}}
		id, _ = keys.ParseExecutionID(run.ItemID(&storagev1.StepProgress{Name: "any"}, 0)) // it has just been formatted
	}
	id.Discriminator, _, _ = strings.Cut(id.Discriminator, ".")
	return id
}

func isCleanup(id keys.Identity) bool {
	return strings.HasSuffix(id.JobID, timedSuffix) && isStep(id.Kind) && keys.ParseStep(id.Discriminator).Name == "unlock"
}

func stepNamed(name string) *storagev1.Step {
	return workflowSteps[slices.IndexFunc(workflowSteps, func(s *storagev1.Step) bool { return s.Name == name })]
}

func newWorkflowRun(shard uint32, term uint64) *workflowRun {
	r := &workflowRun{shard: shard, term: term, items: map[string][]stepItem{}}
	for _, s := range workflowSteps {
		if r.items[s.Name] = make([]stepItem, 1); s.ForEach != "" {
			r.items[s.Name] = make([]stepItem, fanOutItems)
		}
	}
	return r
}

func (r *workflowRun) count(step string, state progress) int {
	return len(itemsWith(r.items[step], func(item stepItem) bool { return item.state == state }))
}

// stateOf derives the state of a step from its items and those of its ancestors.
func (r *workflowRun) stateOf(step string) progress {
	s, allSucceeded := stepNamed(step), true
	for _, parent := range s.After {
		state := r.stateOf(parent)
		if state <= stepActive {
			return stepPending
		}
		allSucceeded = allSucceeded && state == stepSucceeded
	}
	switch {
	case s.When == storagev1.StepCondition_STEP_CONDITION_UNSPECIFIED && !allSucceeded,
		s.When == storagev1.StepCondition_STEP_CONDITION_FAILED && !r.hasFailedAncestor(s):
		return stepSkipped
	case r.count(step, stepPending)+r.count(step, stepActive) > 0:
		return stepActive
	case r.count(step, stepFailed) > 0:
		return stepFailed
	}
	return stepSucceeded
}

func (r *workflowRun) hasFailedAncestor(s *storagev1.Step) bool {
	return slices.ContainsFunc(s.After, func(parent string) bool {
		return r.count(parent, stepFailed) > 0 || r.hasFailedAncestor(stepNamed(parent))
	})
}

// workflowEvent updates the run that an event concerns, if any.
func (in *entry) workflowEvent(ev *storagev1.Event) {
	if !in.c.cfg.Workflows || ev.Kind == storagev1.ExecutionKind_EXECUTION_KIND_UNSPECIFIED || ev.Count > 0 {
		return
	}
	runs, key := in.c.model.runs, runKey(ev)
	if runs[key] == nil && (isStep(ev.Kind) || ev.Type == storagev1.EventType_EVENT_TYPE_RUNNING) {
		runs[key] = newWorkflowRun(in.shard, in.term)
	}
	if r := runs[key]; isStep(ev.Kind) {
		in.stepEvent(r, ev)
	} else if r != nil {
		in.runEvent(r, ev)
	}
}

func (in *entry) runEvent(r *workflowRun, ev *storagev1.Event) {
	switch ev.Type {
	case storagev1.EventType_EVENT_TYPE_RUNNING:
		r.running = true
	case storagev1.EventType_EVENT_TYPE_READY, storagev1.EventType_EVENT_TYPE_HELD:
		if r.running { // a put has removed the steps of an unclaimed run
			delete(in.c.model.runs, runKey(ev))
		}
	case storagev1.EventType_EVENT_TYPE_CANCEL_REQUESTED, storagev1.EventType_EVENT_TYPE_SKIPPED:
		r.running = false
	case storagev1.EventType_EVENT_TYPE_REQUEUED:
		isDecided := slices.Contains(ev.Changed, "repeat_steps") || slices.Contains(ev.Changed, "keep_steps")
		if r.count("alert", stepSucceeded) > 0 && !isDecided && in.s.level >= bound.SafeDefaultsLevel {
			in.c.fail("F4: shard %d: %s was requeued after its compensation, without a decision about its steps", in.shard, identityOf(ev))
		}
		in.runRequeued(r)
		if slices.Contains(ev.Changed, "repeat_steps") {
			r.repeat(repeatedStep)
		}
	case storagev1.EventType_EVENT_TYPE_SUCCEEDED:
		in.c.count(RunSucceeded)
		in.runEnded(r, ev)
	case storagev1.EventType_EVENT_TYPE_CANCELLED:
		in.c.count(RunCancelled)
		in.runEnded(r, ev)
	case storagev1.EventType_EVENT_TYPE_DEAD:
		in.c.model.resumable = append(in.c.model.resumable, identityOf(ev))
		in.runEnded(r, ev)
	default:
	}
}

// runEnded checks F4: no item is unfinished. Unless the run was cancelled or may have timed out, neither is a step, and it is dead if
// one has failed.
func (in *entry) runEnded(r *workflowRun, ev *storagev1.Event) {
	if r.running = false; in.s.quarantined {
		return // a release ends runs and steps separately
	}
	wasStopped, hasFailed := ev.Type == storagev1.EventType_EVENT_TYPE_CANCELLED, false
	wasStopped = wasStopped || ev.Type == storagev1.EventType_EVENT_TYPE_DEAD && strings.HasSuffix(ev.JobId, timedSuffix)
	for _, s := range workflowSteps {
		state := r.stateOf(s.Name)
		if r.count(s.Name, stepActive) > 0 || !wasStopped && state <= stepActive {
			in.c.fail("F4: shard %d: %s of %s, whose step %s is unfinished", in.shard, ev.Type, identityOf(ev), s.Name)
		}
		hasFailed = hasFailed || state == stepFailed
	}
	if !wasStopped && hasFailed != (ev.Type == storagev1.EventType_EVENT_TYPE_DEAD) {
		in.c.fail("F4: shard %d: %s of %s; a step has failed: %t", in.shard, ev.Type, identityOf(ev), hasFailed)
	}
	if r.shard != in.shard {
		in.c.count(RunCrossedSplit)
	} else if r.term != in.term {
		in.c.count(RunCrossedElection)
	}
}

// runRequeued lets the descendants of failed steps start over, and the other failed items start again under their ids.
func (in *entry) runRequeued(r *workflowRun) {
	for _, s := range itemsWith(workflowSteps, r.hasFailedAncestor) {
		clear(r.items[s.Name])
	}
	for step, items := range r.items {
		isRetried := r.count(step, stepFailed) > 0
		for i, item := range items {
			if item.state == stepFailed {
				items[i].state = stepPending
			} else if item.state == stepSucceeded && isRetried {
				in.c.count(ItemKept)
			}
		}
	}
}

// repeat lets a step and its descendants start over.
func (r *workflowRun) repeat(step string) {
	clear(r.items[step])
	for _, s := range workflowSteps {
		if slices.Contains(s.After, step) {
			r.repeat(s.Name)
		}
	}
}

// stepEvent checks F3: an item has one execution, which ends once unless a requeue retries its failure.
func (in *entry) stepEvent(r *workflowRun, ev *storagev1.Event) {
	if ev.Type == storagev1.EventType_EVENT_TYPE_LATE_ATTEMPT {
		return
	}
	id, ref := identityOf(ev), keys.ParseStep(ev.Discriminator)
	item := &r.items[ref.Name][ref.Item]
	if item.state > stepActive || item.id != id && item.id != (keys.Identity{}) {
		in.c.fail("F3: shard %d: %s of %s, but that item has already run as %s", in.shard, ev.Type, id, item.id)
	}
	if item.state == stepPending || ev.Type == storagev1.EventType_EVENT_TYPE_LEASED {
		if x := in.s.executions[item.id]; x != nil && item.state == stepPending {
			in.c.count(ItemRetried)
			x.ended, x.cancelRequested = 0, false
		}
		*item = stepItem{stepActive, id}
		in.itemStarted(r, stepNamed(ref.Name), id)
	}
	switch ev.Type {
	case storagev1.EventType_EVENT_TYPE_SUCCEEDED:
		item.state = stepSucceeded
	case storagev1.EventType_EVENT_TYPE_STEP_FAILED, storagev1.EventType_EVENT_TYPE_CANCELLED, storagev1.EventType_EVENT_TYPE_SKIPPED:
		item.state = stepFailed
	default:
	}
}

// itemStarted checks an item that is created, retried or leased. F1: its run is running, its ancestors have finished and its
// condition is met. F2: its step stays within its parallelism.
func (in *entry) itemStarted(r *workflowRun, s *storagev1.Step, id keys.Identity) {
	switch active := uint32(r.count(s.Name, stepActive)); {
	case !r.running && !isCleanup(id):
		in.c.fail("F1: shard %d: %s has started, but its run is stopped", in.shard, id)
	case r.stateOf(s.Name) != stepActive:
		in.c.fail("F1: shard %d: %s has started before its ancestors finished, or against its condition", in.shard, id)
	case active > max(s.Parallelism, 1):
		in.c.fail("F2: shard %d: %s is one of %d unfinished items, but the parallelism is %d", in.shard, id, active, s.Parallelism)
	case active == s.Parallelism:
		in.c.count(ParallelismReached)
	}
}
