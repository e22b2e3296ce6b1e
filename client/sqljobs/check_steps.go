package sqljobs

import (
	"cmp"
	"errors"
	"fmt"
	"regexp"
	"slices"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// maxStepsBytes limits the size of all steps of a job.
const maxStepsBytes = 256 << 10

var stepNamePattern = regexp.MustCompile(`^[A-Za-z0-9_-]{1,64}$`)

// checkSteps checks the steps of a workflow, and their order.
func checkSteps(job *carillonv1.JobSpec, maxPayload int) error {
	if len(job.Steps) > maxSteps {
		return errTooManySteps
	}
	ancestors, total := ancestorsOf(job.Steps), 0
	for i, step := range job.Steps {
		size := len(step.Payload) + len(step.GetPayloadText()) + len(step.GetPayloadJson())
		total += size
		if slices.ContainsFunc(job.Steps[:i], func(earlier *carillonv1.Step) bool { return earlier.Name == step.Name }) {
			return fmt.Errorf("steps[%d].name is %.80q, like that of an earlier step", i, step.Name)
		}
		if err := cmp.Or(checkPart(step, size, maxPayload), checkStep(step, ancestors)); err != nil {
			return fmt.Errorf("steps[%d].%w", i, err)
		}
	}
	return cmp.Or(
		checkSize("the payload of all steps", total, maxStepsBytes),
		checkSize("payload, with those of the steps,", len(job.Payload)+total, largestMaxPayload),
	)
}

func checkStep(step *carillonv1.Step, ancestors map[string]map[string]bool) error {
	hasPayload := step.Payload != nil || step.PayloadText != nil || step.PayloadJson != nil
	followsFailure := step.When == carillonv1.StepCondition_STEP_CONDITION_FAILED ||
		step.When == carillonv1.StepCondition_STEP_CONDITION_CLEANUP
	own := ancestors[step.Name]
	switch {
	case !stepNamePattern.MatchString(step.Name):
		return fmt.Errorf("name is %.80q; it must have 1 to 64 letters, digits, hyphens or underscores", step.Name)
	case slices.ContainsFunc(step.After, func(name string) bool { return ancestors[name] == nil }):
		return fmt.Errorf("after names an unknown step among %.80q", step.After)
	case own[step.Name]:
		return errors.New("after makes the step wait for itself")
	case followsFailure && len(step.After) == 0:
		return errors.New("when needs the steps that it follows in after")
	case hasPayload && (len(step.PayloadFrom) > 0 || step.ForEach != ""), len(step.PayloadFrom) > 0 && step.ForEach != "":
		return errors.New("payload, payload_from and for_each exclude each other")
	case slices.ContainsFunc(step.PayloadFrom, func(name string) bool { return !own[name] }):
		return errors.New("payload_from names a step that it does not wait for; add that step to after")
	case step.ForEach != "" && !own[step.ForEach]:
		return errors.New("for_each names a step that it does not wait for; add that step to after")
	case step.Parallelism != 0 && step.ForEach == "":
		return errors.New("parallelism needs for_each")
	}
	return checkNumber("parallelism", step.Parallelism, 1, 1000)
}

// ancestorsOf returns, for the name of each step, the names that it waits for directly or indirectly.
func ancestorsOf(steps []*carillonv1.Step) map[string]map[string]bool {
	after := map[string][]string{}
	for _, step := range steps {
		after[step.Name] = step.After
	}
	ancestors := map[string]map[string]bool{}
	for name, parents := range after {
		found := map[string]bool{}
		for todo := slices.Clone(parents); len(todo) > 0; todo = todo[1:] {
			if !found[todo[0]] {
				found[todo[0]] = true
				todo = append(todo, after[todo[0]]...)
			}
		}
		ancestors[name] = found
	}
	return ancestors
}
