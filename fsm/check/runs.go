package check

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxCachedRuns is how many runs a checker keeps decoded, because the items of a run tend to be close together.
const maxCachedRuns = 64

// decodeRun returns the keys.RunIdentity and the progress in a run's row. The progress is nil if it cannot be decoded or does not
// match its key.
func decodeRun(key, value []byte) (keys.Identity, *storagev1.Run) {
	id, ok := keys.ParseExecution(key, keys.KindRun)
	run := &storagev1.Run{}
	if !ok || run.UnmarshalVT(value) != nil || keys.RunIdentity(rows.OwnerOf(run, id)) != id {
		return id, nil
	}
	return id, run
}

// readRun returns the progress of a keys.RunIdentity, or nil if that is missing or damaged.
func readRun(r rows.Reader, id keys.Identity) (run *storagev1.Run) {
	key := keys.Run(id)
	if value, ok := r.Get(key); ok {
		_, run = decodeRun(key, value)
	}
	return run
}

func (c *checker) cachedRun(id keys.Identity) *storagev1.Run {
	run, ok := c.runs[id]
	if !ok {
		if len(c.runs) == maxCachedRuns {
			clear(c.runs)
		}
		run = readRun(c.r, id)
		c.runs[id] = run
	}
	return run
}

func eachLiveItem(id keys.Identity, run *storagev1.Run, fn func(item *keys.Identity)) {
	for _, p := range run.GetSteps() {
		for _, item := range p.Live {
			fn(new(keys.ItemIdentity(id, p, item)))
		}
	}
}

func isRunning(e *storagev1.Execution) bool {
	return e.State == storagev1.ExecutionState_EXECUTION_STATE_RUNNING
}

// mayContinue reports whether the execution of a run is unfinished or can be requeued.
func mayContinue(r rows.Reader, owner keys.Identity) bool {
	_, isHeld := r.Get(keys.OfExecution(keys.KindHeld, &owner))
	_, isDead := r.Get(keys.OfExecution(keys.KindDead, &owner))
	return isHeld || isDead
}

// isProgressOf reports whether run has the steps and the state of e, which is unfinished or a dead letter.
func isProgressOf(run *storagev1.Run, e *storagev1.Execution) bool {
	return run != nil && run.ExpiresMs == 0 && run.Stopped == (!isRunning(e) || e.CancelRequested || run.TimedOut) &&
		(!run.CleaningUp || run.Stopped && isRunning(e)) && spec.IsProgressOf(run, e.Template)
}

// isIdle reports whether nothing is going to wake a run.
func isIdle(run *storagev1.Run) bool { return run.WakeMs == 0 && !rows.HasLiveItems(run) }

// startDeadlineOf is rows.StartDeadline, which also applies to a run until one of its steps has been leased.
func startDeadlineOf(r rows.Reader, e *storagev1.Execution) (atMS int64, ok bool) {
	atMS, ok = rows.StartDeadline(e)
	if isRunning(e) && rows.HasStartDeadline(e) {
		run := readRun(r, keys.RunIdentity(keys.IdentityOf(e)))
		ok = run != nil && !run.Stopped && !run.Delivered
	}
	return atMS, ok
}

// inWorkflow checks an unfinished execution or a dead letter against its run, if it is a run or a step.
func (c *checker) inWorkflow(key []byte, e *storagev1.Execution) {
	switch {
	case rows.IsStep(e):
		c.liveItem(keys.IdentityOf(e))
	case !rows.IsRun(e):
	case spec.ValidSteps(e.Template.Steps) != nil:
		c.fail(RuleRow, key, "the run's steps are not a valid workflow")
	case key[0] == keys.KindReady:
		c.fail(RuleWorkflow, key, "the run is in a queue, where only its steps belong")
	case e.FirstStartedMs != 0 || isRunning(e):
		c.startedRun(key, e)
	}
}

func (c *checker) startedRun(key []byte, e *storagev1.Execution) {
	id := keys.RunIdentity(keys.IdentityOf(e))
	switch run := c.cachedRun(id); {
	case run == nil && !c.has(keys.Run(id)):
		c.fail(RuleWorkflow, key, "the progress of the run is lost")
	case run == nil: // runRow reports it
	case !isProgressOf(run, e):
		c.fail(RuleWorkflow, keys.Run(id), "the run's progress does not match the steps or the state of its execution")
	case isRunning(e) && isIdle(run):
		c.fail(RuleWorkflow, key, "the run has neither an unfinished step nor a timer to wake it")
	}
}

// liveItem checks that a run lists an unfinished step. One that has outlived its run or its generation is harmless, because it is
// cancelled instead of being started.
func (c *checker) liveItem(id keys.Identity) {
	runID := keys.RunIdentity(id)
	p, item := rows.ProgressOf(c.cachedRun(runID), &id)
	if _, isListed := slices.BinarySearch(p.GetLive(), item); isListed {
		c.references.match(keys.IdentityHash(&id))
	} else if p != nil {
		c.fail(RuleWorkflow, keys.Run(runID), "the run does not list its unfinished execution %s", id)
	}
}

func (c *checker) runRow(key, value []byte) {
	id, run := decodeRun(key, value)
	if run == nil {
		c.fail(RuleRow, key, "the row cannot be decoded")
		return
	}
	eachLiveItem(id, run, func(item *keys.Identity) { c.references.add(keys.IdentityHash(item)) })
	if atMS := missingWake(c.r, id, run); atMS != 0 {
		c.fail(RuleTimer, key, "there is no timer at %d to wake the run", atMS)
	}
	if run.ExpiresMs != 0 {
		c.requireExpiry(key, run.ExpiresMs, keys.ExpireRun)
	} else if !mayContinue(c.r, rows.OwnerOf(run, id)) {
		c.fail(RuleWorkflow, key, "the run never expires, but its execution is neither unfinished nor a dead letter")
	}
	if mayBeSwept := run.ExpiresMs != 0 && run.ExpiresMs <= c.meta.ClockMs; !mayBeSwept {
		for _, p := range run.Steps {
			c.stepProgress(key, id, p)
		}
	}
}

// missingWake returns the time of a timer that a run lacks, or 0. run may be nil.
func missingWake(r rows.Reader, id keys.Identity, run *storagev1.Run) int64 {
	for _, atMS := range [...]int64{run.GetDeadlineMs(), run.GetWakeMs()} {
		if atMS == 0 {
			continue
		}
		if _, ok := r.Get(wakeTimer(atMS, id)); !ok {
			return atMS
		}
	}
	return 0
}

// stepProgress compares the counters of a step with the rows of its ended items.
func (c *checker) stepProgress(key []byte, run keys.Identity, p *storagev1.StepProgress) {
	if !rows.IsValidProgress(p) {
		c.fail(RuleWorkflow, key, "the state and the counters of step %q contradict each other", p.Name)
		return
	}
	var succeeded, failed uint32
	rows.ScanEndedItems(c.r, run, p, 0, p.Items, func(_, value []byte) bool {
		if rows.StateIn(value) == storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED {
			succeeded++
		} else {
			failed++
		}
		return true
	})
	if succeeded != p.Succeeded || failed != p.Failed {
		c.fail(RuleWorkflow, key, "step %q counts %d successful and %d failed items, but a recount finds %d and %d",
			p.Name, p.Succeeded, p.Failed, succeeded, failed)
	}
}

// stepRow returns the check of ended steps, which are ordered by run.
func (c *checker) stepRow() func(key, value []byte) {
	var lastRun keys.Identity
	return func(key, value []byte) {
		id, ok := keys.ParseExecution(key, keys.KindStep)
		if !ok || !id.IsStep() {
			c.fail(RuleRow, key, "the row cannot be decoded")
			return
		}
		e := c.decode(key, value, &id, storagev1.ExecutionState_EXECUTION_STATE_DEAD)
		c.inJournals(key, e)
		if e == nil || keys.RunIdentity(id) == lastRun {
			return
		}
		lastRun = keys.RunIdentity(id)
		c.numbers(key, e.Incarnation, 0)
		if isAbandoned(c.r, e) {
			c.fail(RuleHousekeeping, key, "the step's run has no row, so nothing removes its steps")
		}
	}
}

// isAbandoned reports whether the run of a step has ended and has no progress.
func isAbandoned(r rows.Reader, step *storagev1.Execution) bool {
	_, hasRow := r.Get(keys.Run(keys.RunIdentity(keys.IdentityOf(step))))
	return !hasRow && !mayContinue(r, ownerOfStep(step))
}

func ownerOfStep(step *storagev1.Execution) keys.Identity {
	id := keys.IdentityOf(step)
	id.Kind, id.Discriminator = step.RunKind, step.RunDiscriminator
	return id
}
