package statename

import (
	"testing"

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
