package statename

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestASuspendedExecutionSaysWhatItWaitsFor(t *testing.T) {
	for want, s := range map[string]*v1.Suspension{
		"retrying":                                  nil,
		"sleeping":                                  {Name: "settle"},
		"waiting for signal a-b\uFFFD":              {Signals: []string{"a-b\u202e"}},
		"waiting for signal a or b or c":            {Signals: []string{"a", "b", "c"}},
		"waiting for signal a or b or c or another": {Signals: []string{"a", "b", "c", "d"}},
		"waiting for signal a or 1 child":           {Signals: []string{"a"}, Children: 1},
		"waiting for 2 children":                    {Children: 2, All: true},
		"waiting for one of 2 children":             {Children: 2},
	} {
		if got := Execution(&v1.Execution{State: v1.ExecutionState_EXECUTION_STATE_RETRYING, Suspension: s}); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestAStepsPolicyIsDescribedByWhatApplies(t *testing.T) {
	policy := func(attempts uint32, first, longest time.Duration) *v1.StepPolicy {
		return &v1.StepPolicy{MaxAttempts: attempts, InitialBackoff: durationpb.New(first), MaxBackoff: durationpb.New(longest)}
	}
	for _, c := range []struct {
		policy *v1.StepPolicy
		want   string
	}{
		{nil, ""},
		{policy(1, time.Second, time.Minute), ""},
		{policy(2, time.Second, time.Minute), "backoff 1s to 1m0s"},
		{policy(2, time.Minute, time.Second), "backoff 1s"},
		{policy(2, 0, time.Minute), "backoff 0s"},
		{&v1.StepPolicy{MaxAttempts: 1, Timeout: durationpb.New(time.Second)}, "timeout 1s"},
	} {
		if got := StepPolicy(c.policy, time.Duration.String); got != c.want {
			t.Errorf("%v: got %q, want %q", c.policy, got, c.want)
		}
	}
}
