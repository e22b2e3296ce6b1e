package jobform

import (
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const workflowJob = `{"schedule": {"at": "2030-01-01T08:00:00Z"}, "sequenceKey": "a", "sequenceOnFailure": "SEQUENCE_ON_FAILURE_CONTINUE", "steps": [
	{"name": "list", "payload": "AP8=", "priority": 0, "headers": {"when": "STEP_CONDITION_UNSPECIFIED"}, "contentType": "a/b"},
	{"name": "charge", "after": ["list"], "forEach": "list", "parallelism": 7, "retry": {"firstDelay": "0s"}, "lease": "1.5s"},
	{"name": "alert", "after": ["charge"], "when": "STEP_CONDITION_FAILED", "payloadFrom": ["list"], "queue": "q", "attemptTimeout": "9s"}]}`

func TestStepsChangeOnlyWhenTheyAreEdited(t *testing.T) {
	job := decode(t, &carillonv1.Job{}, workflowJob)
	opened := Open(job, "UTC")
	if _, mask, _ := submit(opened, "priority", "1", "sequence_key", "b", "sequence_on_failure", "").Update(); !slices.Equal(mask, []string{"priority"}) {
		t.Errorf("editing other fields changes %v", mask)
	}
	job.Steps[2].When = carillonv1.StepCondition_STEP_CONDITION_ALWAYS
	for text, want := range map[string][]*carillonv1.Step{
		strings.Replace(opened.values["steps"], `"failed"`, `"always"`, 1): job.Steps,
		`[{"name": "a", "payloadJson": {"n": 1}}]`:                         {{Name: "a", PayloadJson: new(`{"n":1}`)}},
		" \n": nil,
	} {
		patch, mask, ok := submit(opened, "steps", text).Update()
		if !ok || !slices.Equal(mask, []string{"steps"}) || !proto.Equal(patch, &carillonv1.JobPatch{Steps: want}) {
			t.Errorf("%s changes %v to %v", text, mask, patch)
		}
	}
}

func TestTextPayloadsOfStepsKeepEveryByte(t *testing.T) {
	for _, payload := range []string{"", "a\r\nb\x00\n", `{ "n": 1.0 }`} {
		job := &carillonv1.Job{Steps: []*carillonv1.Step{{Name: "a", Payload: []byte(payload)}}}
		if spec, _ := submit(Open(job, "UTC")).Spec(); !proto.Equal(spec.Steps[0], &carillonv1.Step{Name: "a", PayloadText: &payload}) {
			t.Errorf("%q came back as %v", payload, spec.Steps)
		}
	}
}

func TestAViolationNamesItsStep(t *testing.T) {
	for description, want := range map[string]string{
		`is invalid: step "b" has an invalid queue`: `Step "b" has an invalid queue`,
		`of step "b" is too long`:                   `The queue of step "b" is too long`,
	} {
		form := New("", "UTC")
		if !form.RejectPath("job.steps[1].queue", description) || form.errors["steps"] != want {
			t.Errorf("the errors are %q, want %q", form.errors, want)
		}
	}
}
