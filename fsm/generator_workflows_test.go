package fsm

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// stepResults are what steps return: lists of items, numbers of items, and results that are neither.
var stepResults = []string{`[1,"two",{"n":[3]}]`, ` [ [], null ] `, `[]`, `2`, `5`, `3`, `0`, `100001`, `{"n":1}`, `[1,`, "\xff", ``}

func (r *recorder) hasWorkflows() bool { return r.m.Meta().Level >= bound.WorkflowLevel }

// sequenceJob draws the id of a job that may be in a sequence.
func (r *recorder) sequenceJob() string {
	return fmt.Sprintf("{s%d}job-%d", r.rng.IntN(2), r.rng.IntN(12))
}

// createInSequence draws a batch of jobs, of which most are in the same few sequences.
func (r *recorder) createInSequence() *storagev1.Command {
	batch, tenant := &storagev1.CreateJobs{}, r.tenant()
	for range 3 {
		c := r.create()
		c.Template.Queue = "q0"
		c.Template.Sequence = &storagev1.Sequence{Key: pick(r, "a", "a", "a", "b"), ContinueOnFailure: r.oneIn(2)}
		batch.Items = append(batch.Items, &storagev1.CreateJob{
			Tenant: tenant, JobId: r.sequenceJob(), Hash: c.Hash, Labels: c.Labels, Template: c.Template, CatchUp: c.CatchUp, Paused: c.Paused,
			Schedule: &storagev1.Schedule{DelayMs: r.rng.Int64N(10_000)}, AfterRefusal: r.oneIn(30),
		})
	}
	return &storagev1.Command{CreateJobs: batch}
}

// workflow draws valid steps, in any order.
func (r *recorder) workflow() []*storagev1.Step {
	steps := make([]*storagev1.Step, 1+r.rng.IntN(4))
	for i := range steps {
		s := &storagev1.Step{Name: fmt.Sprint("s", i), Queue: pick(r, "", "", "q0", "q1")}
		if r.oneIn(4) {
			s.HasPriority, s.Priority, s.LeaseMs, s.AttemptTimeoutMs = true, r.rng.Uint32N(10), 20_000, 30_000
			s.Retry, s.Headers = &storagev1.RetryPolicy{MaxAttempts: 1}, []*storagev1.KeyValue{{Key: "h", Value: "step"}}
		}
		if steps[i] = s; i > 0 && !r.oneIn(5) {
			r.addParents(s, pick(r, steps[:i]...), pick(r, steps[:i]...))
		} else if r.oneIn(2) {
			s.HasPayload, s.Payload, s.ContentType = true, []byte("own"), "text/plain"
		}
	}
	r.rng.Shuffle(len(steps), func(i, k int) { steps[i], steps[k] = steps[k], steps[i] })
	return steps
}

func (r *recorder) addParents(s, first, second *storagev1.Step) {
	s.After, s.When = slices.Compact([]string{first.Name, second.Name}), storagev1.StepCondition(r.rng.IntN(4))
	if first.ForEach == "" && !r.oneIn(3) {
		s.ForEach, s.Parallelism = first.Name, r.rng.Uint32N(3)
	} else if !r.oneIn(3) {
		s.PayloadFrom = s.After
	}
}

// addCleanup gives some workflows a time limit, and makes their unconditional steps cleanup steps.
func (r *recorder) addCleanup(t *storagev1.Template) {
	if r.m.Meta().Level < bound.CleanupLevel || r.n%2 == 0 {
		return
	}
	t.RunTimeoutMs = int64(r.n%3) * bound.MinuteMS
	for _, s := range t.Steps {
		if s.When == storagev1.StepCondition_STEP_CONDITION_ALWAYS {
			s.When = whenCleanup
		}
	}
}

// addWorkflows gives steps to some of the jobs that a command defines, and results to the steps that it completes.
func (r *recorder) addWorkflows(cmd *storagev1.Command) {
	for _, c := range definitionsOf(cmd) {
		if r.oneIn(5) {
			c.Template.Steps = r.workflow()
			r.addCleanup(c.Template)
		}
	}
	if u := cmd.UpdateJob; u.GetTemplate() != nil && r.oneIn(3) {
		u.Fields, u.Template.Steps = append(u.Fields, "steps"), pick(r, nil, r.workflow())
	}
	r.addRedefinition(cmd)
	for _, c := range cmd.GetCompletions().GetItems() {
		if id, _ := keys.ParseExecutionID(c.ExecutionId); id.IsStep() {
			c.Result = []byte(pick(r, stepResults...))
		}
	}
}

// addRedefinition makes some requeues adopt their jobs' definitions or repeat a step, and directs some updates to dead letters.
func (r *recorder) addRedefinition(cmd *storagev1.Command) {
	if r.m.Meta().Level < bound.RedefineLevel {
		return
	}
	if c := cmd.RequeueDead; c != nil && c.Order == nil && r.oneIn(2) {
		c.Order = &storagev1.DeadLetterOrder{}
	}
	if o := cmp.Or(cmd.RequeueDead.GetOrder(), cmd.StartTask.GetOrder()); o != nil {
		o.UseCurrentDefinition, o.RepeatSteps = r.oneIn(2), pick(r, nil, nil, nil, nil, []string{"s0"})
		if r.m.Meta().Level >= bound.SafeDefaultsLevel {
			o.Detach, o.KeepSteps = r.oneIn(2), pick(r, nil, nil, []string{"s0"}, []string{"s0", "s1"})
		}
	}
	if u := cmd.UpdateJob; u.GetTemplate() != nil && r.oneIn(4) {
		if dead, _ := query.ListExecutions(r.s, selectState("", storagev1.ExecutionState_EXECUTION_STATE_DEAD), nil, 1, bound.MaxBatch); len(dead) > 0 {
			u.Tenant, u.JobId = dead[0].Tenant, dead[0].JobId
		}
	}
}

// dependents draws up to limit of the runs, steps and jobs in sequences that are stored in a kind of row.
func (r *recorder) dependents(kind byte, limit int) (found []*storagev1.Execution) {
	rows.ScanKind(r.s, kind, func(key, value []byte) bool {
		if e := rows.ExecutionIn(key, value); rows.IsRun(e) || rows.IsStep(e) || e.GetTemplate().GetSequence() != nil {
			found = append(found, e)
		}
		return true
	})
	r.rng.Shuffle(len(found), func(i, k int) { found[i], found[k] = found[k], found[i] })
	return found[:min(len(found), limit)]
}

// workOnDependents is a worker that serves only steps and sequences, and usually succeeds. Without it, few runs would get past
// their first step.
func (r *recorder) workOnDependents() *storagev1.Command {
	done := &storagev1.Completions{}
	for _, e := range r.dependents(keys.KindLeased, 6) {
		c := &storagev1.Completion{ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Outcome: storagev1.Outcome_OUTCOME_SUCCEEDED, Worker: "w3"}
		if r.oneIn(4) {
			c.Outcome, c.Error = pick(r, storagev1.Outcome_OUTCOME_FAILED, storagev1.Outcome_OUTCOME_FAILED_FINAL), "error"
		}
		done.Items = append(done.Items, c)
	}
	if len(done.Items) > 0 {
		return &storagev1.Command{Completions: done}
	}
	claim := &storagev1.Claim{ClaimId: fmt.Sprint("c", r.n), Worker: "w3", LeaseMs: bound.MinuteMS}
	for _, e := range r.dependents(keys.KindReady, 6) {
		claim.Picks = append(claim.Picks, keys.Ready(e))
	}
	return &storagev1.Command{Claim: claim}
}

// operateOnDependent requeues, cancels, deletes, pauses or resumes a run, a step or a job in a sequence.
func (r *recorder) operateOnDependent() *storagev1.Command {
	kind := pick[byte](r, keys.KindDead, keys.KindDead, keys.KindHeld, keys.KindHeld, keys.KindReady, keys.KindLeased)
	found := r.dependents(kind, 1)
	if len(found) == 0 {
		return r.advance()
	}
	e, id := found[0], keys.ExecutionID(found[0])
	switch choice := r.rng.IntN(5); {
	case choice == 0:
		hints, _ := query.LiveExecutionKeys(r.s, e.Tenant, e.JobId, 1+r.rng.IntN(5))
		return &storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: e.Tenant, JobId: e.JobId, Hints: hints}}
	case choice == 1:
		return &storagev1.Command{UpdateJob: &storagev1.UpdateJob{
			Tenant: e.Tenant, JobId: e.JobId, Fields: []string{"state", "pause"}, State: storagev1.JobState_JOB_STATE_PAUSED,
			Pause: &storagev1.Pause{UntilMs: r.now + bound.MinuteMS},
		}}
	case kind == keys.KindDead:
		return &storagev1.Command{RequeueDead: &storagev1.RequeueDead{ExecutionIds: []string{id}}}
	default:
		_, hint, _ := query.Find(r.s, id)
		skips := choice == 2 && r.m.Meta().Level >= bound.CleanupLevel
		return &storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: id, Hint: hint, SkipCleanup: skips}}
	}
}

// fullEntry applies commands in an entry that has no capacity for wakes, which get timers instead. It fills the entry with the
// events of stale heartbeats, and then trims those, because they would slow down every later check.
func (r *recorder) fullEntry(cmds ...*storagev1.Command) {
	stale := slices.Repeat([]*storagev1.Heartbeat{{ExecutionId: "t~gone~1~s~1", Fencing: 1}}, bound.MaxBatch)
	r.entry(append(cmds, &storagev1.Command{Heartbeats: &storagev1.Heartbeats{Items: stale}})...)
	r.entry(&storagev1.Command{Housekeep: &storagev1.Housekeep{Limit: 1, TrimEventsBelow: r.m.Meta().EventOffset}})
}

// driveRun creates a workflow with a fan-out and serves it promptly, with a requeue if it fails. Random traffic alone seldom takes a
// run that far. It stops after a random number of entries, and leaves the rest to that traffic.
func (r *recorder) driveRun() {
	r.n++
	c := &storagev1.CreateJob{Tenant: r.tenant(), JobId: r.job(), Hash: rows.EncodeU64(uint64(r.n)), Schedule: &storagev1.Schedule{}}
	c.Template = &storagev1.Template{Queue: "steps", Retry: &storagev1.RetryPolicy{MaxAttempts: 1}}
	withFanOut(c)
	r.addCleanup(c.Template)
	r.entry(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{c}}}, &storagev1.Command{Advance: &storagev1.Advance{}})
	for range 4 + r.rng.IntN(16) {
		cmd := r.workOnDependents()
		for _, done := range cmd.GetCompletions().GetItems() {
			done.Result = []byte(pick(r, `["a","b","c"]`, `3`))
		}
		switch run, _ := query.FindOneShot(r.s, c.Tenant, c.JobId); run.Execution.GetState() {
		case storagev1.ExecutionState_EXECUTION_STATE_DEAD:
			r.entry(&storagev1.Command{RequeueDead: &storagev1.RequeueDead{ExecutionIds: []string{run.ID.String()}}})
		case storagev1.ExecutionState_EXECUTION_STATE_RUNNING:
			r.entry(cmd)
		default:
			return
		}
	}
}

// deferSequenceWake ends the head of a new sequence in a full entry, which random traffic seldom does.
func (r *recorder) deferSequenceWake() {
	const tenant, head = "ordered", "{late}head"
	create := &storagev1.CreateJobs{}
	for i, id := range []string{head, "{late}next"} {
		create.Items = append(create.Items, &storagev1.CreateJob{
			Tenant: tenant, JobId: id, Hash: rows.EncodeU64(1), Schedule: &storagev1.Schedule{}, Paused: i == 0,
			Template: &storagev1.Template{Queue: "steps", Sequence: &storagev1.Sequence{Key: "late"}},
		})
	}
	r.entry(&storagev1.Command{CreateJobs: create}, &storagev1.Command{Advance: &storagev1.Advance{}})
	r.fullEntry(&storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: tenant, JobId: head}})
	r.entry(&storagev1.Command{Advance: &storagev1.Advance{}})
}
