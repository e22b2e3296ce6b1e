package runs

import (
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/internal/jsonscan"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Redefinition is the progress that a dead run would have with another template and with some of its steps repeated. It changes only
// the run's row, however many items there are: a step starts over by beginning a new generation, whose predecessors are removed with
// the run, and a failed item gets its new settings when it is started again.
type Redefinition struct {
	run           *Run
	before, after layout
}

// layout is a template with the progress of its steps.
type layout struct {
	*spec.Graph
	template *storagev1.Template
	progress []*storagev1.StepProgress
	// repeated has the steps that the requeue names, and unsettled those that have yet to succeed or be skipped.
	repeated, unsettled spec.StepSet
}

func newLayout(t *storagev1.Template, progress []*storagev1.StepProgress, repeat []string) layout {
	l := layout{Graph: spec.GraphOf(t.Steps), template: t, progress: progress}
	for i, p := range progress {
		if slices.Contains(repeat, p.Name) {
			l.repeated.Add(i)
		}
	}
	return l
}

// noteState adds step i to unsettled, if it belongs there.
func (l *layout) noteState(i int) {
	if s := l.progress[i].State; s != storagev1.StepState_STEP_STATE_SUCCEEDED && s != storagev1.StepState_STEP_STATE_SKIPPED {
		l.unsettled.Add(i)
	}
}

func (l *layout) isRepeated(i int) bool {
	return l.repeated.Has(i) || l.Ancestors[i].Overlaps(l.repeated)
}

// startsOver reports whether step i is evaluated again even if the definition stays the same.
func (l *layout) startsOver(i int) bool {
	return l.isRepeated(i) || l.Ancestors[i].Overlaps(l.unsettled) || UnusableSource(l.progress[i]) != ""
}

// wouldRun reports whether a step whose ancestors are all settled would run, and not be skipped.
func (l *layout) wouldRun(s *storagev1.Step) bool {
	isSkipped := func(name string) bool {
		return l.progress[l.Index[name]].State == storagev1.StepState_STEP_STATE_SKIPPED
	}
	if s.When == storagev1.StepCondition_STEP_CONDITION_FAILED || s.ForEach != "" && isSkipped(s.ForEach) {
		return false
	}
	return s.When > storagev1.StepCondition_STEP_CONDITION_SUCCEEDED || !slices.ContainsFunc(s.After, isSkipped)
}

// UnusableSource returns the name of the step whose result kept p from starting, or "". Package workflows writes the error.
func UnusableSource(p *storagev1.StepProgress) string {
	rest, ok := strings.CutPrefix(p.Error, "the result of step ")
	if !ok || p.Failed > 0 {
		return ""
	}
	name, _, _ := strings.Cut(rest, " ")
	return name
}

func sameSources(a, b *storagev1.Step) bool {
	return a.ForEach == b.ForEach && slices.Equal(a.PayloadFrom, b.PayloadFrom)
}

// PlanRedefinition fits the progress of the dead run e, which must not be lost, to a template. It refuses to discard or repeat a
// success that a plain requeue would keep, unless repeat names that step or an ancestor. It returns nil if the run has not begun.
func (t *Table) PlanRedefinition(e *storagev1.Execution, template *storagev1.Template, repeat []string) (*Redefinition, *result.Refusal) {
	for _, name := range repeat {
		hasName := func(s *storagev1.Step) bool { return s.Name == name }
		if !slices.ContainsFunc(e.Template.Steps, hasName) && !slices.ContainsFunc(template.Steps, hasName) {
			return nil, result.Refuse(result.FailedPrecondition, "the run has no step %q to repeat; 'carillon executions steps' lists its steps", name)
		}
	}
	if r := spec.ValidSteps(template.Steps); r != nil || e.FirstStartedMs == 0 { // only damage makes them invalid
		return nil, r
	}
	run := t.own(e)
	d := &Redefinition{run, newLayout(e.Template, run.Steps, repeat), newLayout(template, spec.PendingSteps(template), repeat)}
	for _, i := range d.before.Order {
		d.before.noteState(i)
		if _, isKept := d.after.Index[run.Steps[i].Name]; !isKept && run.Steps[i].Succeeded > 0 && !d.before.startsOver(i) {
			return nil, misfit(run.Steps[i], "was removed or renamed")
		}
	}
	for _, i := range d.after.Order {
		if r := d.carryOver(i); r != nil {
			return nil, r
		}
		d.after.noteState(i)
	}
	return d, nil
}

// carryOver decides the progress of step i of the new template, after that of its ancestors.
func (d *Redefinition) carryOver(i int) *result.Refusal {
	pending := d.after.progress[i]
	k, existed := d.before.Index[pending.Name]
	if !existed {
		pending.Generation = d.run.FirstGeneration
		return nil
	}
	old := d.before.progress[k]
	pending.Generation = old.Generation + 1
	switch conflict := d.conflict(k, i); {
	case d.before.isRepeated(k), d.after.isRepeated(i):
	case old.State == storagev1.StepState_STEP_STATE_PENDING:
		pending.Generation = old.Generation // see resume
	case d.before.startsOver(k):
	case conflict == "":
		kept := old.CloneVT()
		kept.Queue, kept.Priority = pending.Queue, pending.Priority
		d.after.progress[i] = kept
	case old.Succeeded > 0:
		return misfit(old, conflict)
	}
	return nil
}

// conflict says why the progress of the old step k is not valid for the new step i, or returns "".
func (d *Redefinition) conflict(k, i int) string {
	step, state := d.after.template.Steps[i], d.before.progress[k].State
	if !sameSources(d.before.template.Steps[k], step) {
		return "now has another for_each or payload_from"
	}
	for _, name := range step.After {
		if d.after.unsettled.Has(d.after.Index[name]) {
			return fmt.Sprintf("now comes after step %q, which has yet to run", name)
		}
	}
	if state != storagev1.StepState_STEP_STATE_SUCCEEDED && d.after.wouldRun(step) == (state == storagev1.StepState_STEP_STATE_SKIPPED) {
		return "now has another condition"
	}
	return ""
}

func misfit(p *storagev1.StepProgress, conflict string) *result.Refusal {
	items := ""
	if p.FansOut {
		items = fmt.Sprintf(" for %d of %d items", p.Succeeded, p.Items)
	}
	return result.Refuse(result.FailedPrecondition, "the job's definition does not fit the run: step %q has succeeded%s, but %s; "+
		"undo that change, or discard the step's result with repeat_steps (--repeat-step %s)", p.Name, items, conflict, p.Name)
}

// IsStopping reports whether the run still has live items, which could not be found under another definition.
func (d *Redefinition) IsStopping() bool { return rows.HasLiveItems(d.run.Run) }

// UnusableResult returns the name of a step whose result is kept and will fail another step again, or "".
func (d *Redefinition) UnusableResult(r rows.Reader) string {
	for k, p := range d.before.progress {
		i, isKept := d.after.Index[p.Name]
		at, hasSource := d.after.Index[UnusableSource(p)]
		if !isKept || !hasSource || !sameSources(d.before.template.Steps[k], d.after.template.Steps[i]) {
			continue
		}
		source := d.after.progress[at]
		if source.State != storagev1.StepState_STEP_STATE_SUCCEEDED {
			continue
		}
		// An empty result was unusable only below bound.EmptyFanOutLevel.
		if e := rows.ExecutionAt(r, keys.EndedItem(d.run.ID, source, 0)); e == nil || !p.FansOut || !jsonscan.IsNullOrEmpty(e.Result) {
			return source.Name
		}
	}
	return ""
}

// EarlyCleanup returns the name of a cleanup step that has run and will run again, while some of its ancestors keep their success. It
// returns "" if there is none, or if the requeue names steps to repeat.
func (d *Redefinition) EarlyCleanup() string {
	var succeeded spec.StepSet
	for _, i := range d.before.Order {
		switch p := d.before.progress[i]; {
		case p.State != storagev1.StepState_STEP_STATE_SUCCEEDED || d.before.repeated != spec.StepSet{}:
		case !d.before.startsOver(i):
			succeeded.Add(i)
		case spec.IsCleanup(d.before.template.Steps[i]) && d.before.Ancestors[i].Overlaps(succeeded):
			return p.Name
		}
	}
	return ""
}

// OutdatedResult returns the name of a step that keeps its success although its payload or its own headers change, or "". It skips
// the old steps in decided.
func (d *Redefinition) OutdatedResult(decided spec.StepSet) string {
	for i, p := range d.after.progress {
		if p.State != storagev1.StepState_STEP_STATE_SUCCEEDED || decided.Has(d.before.Index[p.Name]) {
			continue
		}
		old, step := d.before.template.Steps[d.before.Index[p.Name]], d.after.template.Steps[i]
		if !spec.SamePayload(spec.StepTemplate(d.before.template, old), spec.StepTemplate(d.after.template, step)) ||
			spec.StoredDifference(&storagev1.Template{Headers: old.Headers}, &storagev1.Template{Headers: step.Headers}) != nil {
			return p.Name
		}
	}
	return ""
}

// Redefine stores the planned progress. The run stays stopped until Begin resumes it, which a pause may delay.
func (t *Table) Redefine(d *Redefinition) {
	for _, p := range d.before.progress {
		if _, isKept := d.after.Index[p.Name]; !isKept {
			d.run.FirstGeneration = max(d.run.FirstGeneration, p.Generation+1)
		}
	}
	d.run.Steps, d.run.FairnessKey = d.after.progress, d.after.template.FairnessKey
	t.MarkChanged(d.run)
}
