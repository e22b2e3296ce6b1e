package runs

import (
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A step that runs after a failure may undo the work of its ancestors, as a refund undoes a charge. Resuming the run would then build on
// work that is gone, so the requeue has to name the steps that it repeats or keeps. Tasks store the texts in this file.

// maxListedSteps limits the names in a refusal.
const maxListedSteps = 5

// Compensation is a step that may have undone the work of others.
type Compensation struct {
	Step string
	// Undecided has the ancestors about which a requeue has yet to decide.
	Undecided []string
}

// FindCompensation returns what keeps a requeue that repeats some steps, and names none to keep, from resuming a dead run, or nil.
func FindCompensation(t *storagev1.Template, progress []*storagev1.StepProgress, repeat []string) *Compensation {
	if len(progress) != len(t.GetSteps()) || spec.GraphOf(t.GetSteps()) == nil {
		return nil
	}
	l := newLayout(t, progress, repeat)
	for i := range progress {
		l.noteState(i)
	}
	return l.compensation(l.decided(nil))
}

// decided returns the steps that a requeue names. Naming one that succeeded before the failure also keeps the steps before it.
func (l *layout) decided(keep []string) (set spec.StepSet) {
	for i, p := range l.progress {
		if !l.repeated.Has(i) && !slices.Contains(keep, p.Name) {
			continue
		}
		precedesFailure := p.Succeeded > 0 && !l.Ancestors[i].Overlaps(l.unsettled)
		for k := range l.progress {
			if k == i || precedesFailure && l.Ancestors[i].Has(k) {
				set.Add(k)
			}
		}
	}
	return set
}

// compensation returns the first step that has run, whose ancestors are going to run again, and which leaves something to decide.
func (l *layout) compensation(decided spec.StepSet) *Compensation {
	for _, i := range l.Order {
		p, ancestors := l.progress[i], l.Ancestors[i]
		hasRun := int(p.Succeeded+p.Failed)+len(p.Live) > 0
		isAffected := ancestors.Overlaps(l.unsettled) || ancestors.Overlaps(l.repeated)
		if l.template.Steps[i].When <= storagev1.StepCondition_STEP_CONDITION_SUCCEEDED || !hasRun || !isAffected {
			continue
		}
		var kept, resumed []string
		for _, k := range l.Order {
			switch name := l.progress[k].Name; {
			case !ancestors.Has(k) || decided.Has(k):
			case l.progress[k].Succeeded > 0 && !l.startsOver(k):
				kept = append(kept, name)
			case l.unsettled.Has(k) && !l.Ancestors[k].Overlaps(l.unsettled):
				resumed = append(resumed, name)
			}
		}
		if len(kept) > 0 {
			return &Compensation{Step: p.Name, Undecided: kept}
		}
		if !ancestors.Overlaps(decided) { // nothing has succeeded, but the step may have undone what preceded the run
			return &Compensation{Step: p.Name, Undecided: resumed}
		}
	}
	return nil
}

// List returns the undecided steps as text.
func (c *Compensation) List() string {
	text := strings.Join(c.Undecided[:min(len(c.Undecided), maxListedSteps)], ", ")
	if len(c.Undecided) > maxListedSteps {
		text += " and others"
	}
	return text
}

// KeepRefusal refuses a requeue that would keep doubtful progress without naming it, or cannot keep the steps that it names. Those are
// steps of the run.
func (d *Redefinition) KeepRefusal(keep []string) *result.Refusal {
	for _, name := range keep {
		i, exists := d.after.Index[name]
		if d.before.progress[d.before.Index[name]].Succeeded > 0 && (!exists || d.after.progress[i].Succeeded == 0) {
			return result.Refuse(result.FailedPrecondition, "step %q cannot be kept, because it is repeated or comes after a step that runs "+
				"again; remove it from keep_steps (--keep-step)", name)
		}
	}
	decided := d.before.decided(keep)
	if c := d.before.compensation(decided); c != nil {
		return result.Refuse(result.FailedPrecondition, "step %q has already run, and may have undone the work before it; say what becomes "+
			"of %s: repeat_steps (--repeat-step) runs a step again from the start, and keep_steps (--keep-step) keeps its progress",
			c.Step, c.List())
	}
	if name := d.OutdatedResult(decided); name != "" {
		return result.Refuse(result.FailedPrecondition, "step %[1]q has succeeded, but now has another payload or other headers; run it again "+
			"with repeat_steps (--repeat-step %[1]s), or keep its result with keep_steps (--keep-step %[1]s)", name)
	}
	return nil
}
