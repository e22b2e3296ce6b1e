package console

import (
	"cmp"
	"strings"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// definedStep is a step of a workflow as the job's page lists it.
type definedStep struct {
	Name, Wait, Input, Queue string
	IsAtMostOnce             bool
}

func definedSteps(job *v1.Job) (steps []definedStep) {
	for _, s := range job.Steps {
		steps = append(steps, definedStep{
			Name: s.Name, Wait: cmp.Or(describeWait(s.When, s.After), "at the start"), Input: describeInput(s, job.Redacted), Queue: cmp.Or(s.Queue, job.Queue),
			IsAtMostOnce: s.AtMostOnce,
		})
	}
	return steps
}

// describeInput says where a step's payload comes from.
func describeInput(s *v1.Step, isRedacted bool) string {
	switch {
	case s.ForEach != "" && s.Parallelism > 0:
		return "each item of " + s.ForEach + ", " + formatCount(s.Parallelism) + " at a time"
	case s.ForEach != "":
		return "each item of " + s.ForEach
	case len(s.PayloadFrom) > 0:
		return "the result of " + strings.Join(s.PayloadFrom, ", ")
	case s.Payload != nil:
		return "its own payload"
	case isRedacted:
		return "its own or the job's payload"
	}
	return "the job's payload"
}
