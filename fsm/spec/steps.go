package spec

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/jobheader"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ValidSteps refuses a workflow that has a cycle, names an unknown step or exceeds a limit, as Apply would. The refusal's field is a
// path such as "steps[2].after", and its message names the step.
func ValidSteps(steps []*storagev1.Step) *result.Refusal {
	if len(steps) == 0 {
		return nil
	}
	size, parallelism := 0, 0
	for i, s := range steps {
		if r := validStep(i, s); r != nil {
			return r
		}
		switch size, parallelism = size+s.SizeVT(), parallelism+Parallelism(s); {
		case i == bound.MaxSteps:
			return stepRefusal(i, s, "", "exceeds the limit of %d steps", bound.MaxSteps)
		case size > bound.MaxWorkflowBytes:
			return stepRefusal(i, s, "", "makes the steps larger than %d bytes in all", bound.MaxWorkflowBytes)
		case parallelism > bound.MaxRunParallelism:
			return stepRefusal(i, s, "parallelism", "raises the parallelism of all steps together above %d", bound.MaxRunParallelism)
		}
	}
	g, r := newGraph(steps)
	for i := 0; r == nil && i < len(steps); i++ {
		r = validSources(g, i)
	}
	return r
}

func validStep(i int, s *storagev1.Step) *result.Refusal {
	switch {
	case !isStepName(s.GetName()):
		return stepRefusal(i, s, "name", "needs a name of 1 to %d letters, digits, hyphens or underscores", bound.MaxStepNameBytes)
	case s.When < storagev1.StepCondition_STEP_CONDITION_UNSPECIFIED || s.When > storagev1.StepCondition_STEP_CONDITION_CLEANUP:
		return stepRefusal(i, s, "when", "has an unknown condition")
	case s.When == storagev1.StepCondition_STEP_CONDITION_FAILED && len(s.After) == 0:
		return stepRefusal(i, s, "when", "would never run, because it comes after no step that could fail")
	case IsCleanup(s) && len(s.After) == 0:
		return stepRefusal(i, s, "when", "would clean up as soon as the run begins; list the steps that it follows in after")
	case s.HasPayload && (len(s.PayloadFrom) > 0 || s.ForEach != ""), len(s.PayloadFrom) > 0 && s.ForEach != "":
		return stepRefusal(i, s, "", "can have only one of payload, payload_from and for_each")
	case s.Parallelism != 0 && s.ForEach == "":
		return stepRefusal(i, s, "parallelism", "has parallelism but no for_each")
	case s.Parallelism > bound.MaxParallelism:
		return stepRefusal(i, s, "parallelism", "has a parallelism above %d", bound.MaxParallelism)
	}
	if r := validTemplate(StepTemplate(&storagev1.Template{Queue: "unnamed"}, s)); r != nil {
		return stepRefusal(i, s, r.Field, "has an invalid %s: %s", r.Field, r.Message)
	}
	return nil
}

// validSources checks the steps whose results step i reads.
func validSources(g *Graph, i int) *result.Refusal {
	s := g.steps[i]
	field, sources := "payload_from", s.PayloadFrom
	if s.ForEach != "" {
		field, sources = "for_each", []string{s.ForEach}
	}
	for n, name := range sources {
		switch source, ok := g.Index[name]; {
		case !ok:
			return unknownStep(i, s, field, name)
		case !g.Ancestors[i].Has(source):
			return stepRefusal(i, s, field, "reads the result of %q but does not wait for it; add that step to after", name)
		case slices.Contains(sources[:n], name):
			return stepRefusal(i, s, field, "names %q twice", name)
		case s.ForEach != "" && g.steps[source].ForEach != "":
			return stepRefusal(i, s, field, "cannot take its items from %q, which has for_each itself and returns only a count", name)
		}
	}
	return nil
}

func isStepName(name string) bool {
	const allowed = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	return name != "" && len(name) <= bound.MaxStepNameBytes && strings.Trim(name, allowed) == ""
}

func unknownStep(i int, s *storagev1.Step, field, name string) *result.Refusal {
	return stepRefusal(i, s, field, "names the unknown step %.80q", name)
}

// stepRefusal refuses a field of step i, or the whole step if field is empty.
func stepRefusal(i int, s *storagev1.Step, field, format string, args ...any) *result.Refusal {
	path := strings.TrimSuffix(fmt.Sprintf("steps[%d].%s", i, field), ".")
	return result.Invalid(path, "step %.80q %s", s.GetName(), fmt.Sprintf(format, args...))
}

func sameSteps(a, b []*storagev1.Step) bool {
	return slices.EqualFunc(a, b, func(x, y *storagev1.Step) bool {
		return bytes.Equal(rows.MustEncode(x.MarshalVT()), rows.MustEncode(y.MarshalVT()))
	})
}

// StepNamed returns a step of t, or nil.
func StepNamed(t *storagev1.Template, name string) *storagev1.Step {
	if i := slices.IndexFunc(t.GetSteps(), func(s *storagev1.Step) bool { return s.Name == name }); i >= 0 {
		return t.Steps[i]
	}
	return nil
}

// IsCleanup reports whether a step also runs after its run was cancelled or timed out.
func IsCleanup(s *storagev1.Step) bool {
	return s.GetWhen() == storagev1.StepCondition_STEP_CONDITION_CLEANUP
}

// Parallelism returns how many of a step's items may be live at once.
func Parallelism(s *storagev1.Step) int {
	if s.ForEach == "" {
		return 1
	}
	return int(cmp.Or(s.Parallelism, bound.DefaultParallelism))
}

// PendingSteps returns the progress of a run that has not started any step.
func PendingSteps(run *storagev1.Template) []*storagev1.StepProgress {
	steps := make([]*storagev1.StepProgress, len(run.Steps))
	for i, s := range run.Steps {
		steps[i] = &storagev1.StepProgress{
			Name: s.Name, Queue: cmp.Or(s.Queue, run.Queue), Priority: stepPriority(run, s), FansOut: s.ForEach != "",
			State: storagev1.StepState_STEP_STATE_PENDING,
		}
	}
	return steps
}

func stepPriority(run *storagev1.Template, s *storagev1.Step) uint32 {
	if s.HasPriority {
		return s.Priority
	}
	return run.Priority
}

// StepTemplate returns the template of a step's execution, without the payload that it takes from other steps. It shares memory
// with its arguments. A step that has the job's payload uses the same blob row, which its run keeps from being removed.
func StepTemplate(run *storagev1.Template, s *storagev1.Step) *storagev1.Template {
	t := &storagev1.Template{}
	inherit(t, run, joboption.Inherited)
	t.Queue, t.Priority, t.Retry = cmp.Or(s.Queue, t.Queue), stepPriority(t, s), stepRetry(t, s)
	t.LeaseMs, t.AttemptTimeoutMs = cmp.Or(s.LeaseMs, t.LeaseMs), cmp.Or(s.AttemptTimeoutMs, t.AttemptTimeoutMs)
	t.AtMostOnce = t.AtMostOnce || s.AtMostOnce
	t.Headers = append(make([]*storagev1.KeyValue, 0, len(t.Headers)+len(s.Headers)+2), t.Headers...)
	for _, header := range s.Headers {
		SetHeader(t, header.GetKey(), header.GetValue())
	}
	SetHeader(t, jobheader.Step, s.Name)
	switch {
	case s.HasPayload:
		t.Payload = s.Payload
	case s.ForEach != "" || len(s.PayloadFrom) > 1:
		t.ContentType = "application/json"
	case len(s.PayloadFrom) == 0:
		inherit(t, run, joboption.InheritedWithPayload)
		t.Payload, t.BlobVersion, t.BlobSize = run.Payload, run.BlobVersion, run.BlobSize
	}
	t.ContentType = cmp.Or(s.ContentType, t.ContentType)
	return t
}

// SetHeader adds or replaces a header of t, and keeps them sorted.
func SetHeader(t *storagev1.Template, key, value string) {
	i, exists := slices.BinarySearchFunc(t.Headers, key, func(h *storagev1.KeyValue, key string) int { return strings.Compare(h.GetKey(), key) })
	if !exists {
		t.Headers = slices.Insert(t.Headers, i, nil)
	}
	t.Headers[i] = &storagev1.KeyValue{Key: key, Value: value}
}

// IsProgressOf reports whether run has the steps that t defines.
func IsProgressOf(run *storagev1.Run, t *storagev1.Template) bool {
	return slices.EqualFunc(run.Steps, PendingSteps(t), func(p, want *storagev1.StepProgress) bool {
		return p.Name == want.Name && p.Queue == want.Queue && p.Priority == want.Priority && p.FansOut == want.FansOut
	})
}
