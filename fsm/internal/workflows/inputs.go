package workflows

import (
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/jsonscan"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/base/truncate"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The errors in this file are stored, so changing their text needs a new level.

const missingResult = "null"

// resultOf returns the result of a finished step. ok is false if damage has removed its row.
func (ps *pass) resultOf(name string) (result []byte, ok bool) {
	p := ps.run.Steps[ps.graph.Index[name]]
	switch {
	case p.State != storagev1.StepState_STEP_STATE_SUCCEEDED:
		return []byte(missingResult), true
	case p.FansOut:
		return fmt.Appendf(nil, `{"count":%d}`, p.Items), true
	}
	e := rows.ExecutionAt(ps.Tx, keys.EndedItem(ps.run.ID, p, 0))
	if e == nil {
		return nil, false
	}
	ps.Tx.Charge(len(e.Result))
	return e.Result, true
}

func lostResultError(name string) error { return fmt.Errorf("the result of step %s is lost", name) }

// wholeResultOf is resultOf for the input of another step.
func (ps *pass) wholeResultOf(name string) ([]byte, error) {
	result, ok := ps.resultOf(name)
	if !ok {
		return nil, lostResultError(name)
	}
	if truncate.IsMarked(result) {
		return nil, fmt.Errorf("the result of step %s was truncated", name)
	}
	if _, ok := truncate.WhyUnavailable(result); ok && ps.Tx.Meta.Level >= bound.UnavailableResultLevel {
		return nil, fmt.Errorf("the result of step %s could not be encoded", name)
	}
	return result, nil
}

// inputFrom returns the payload that is made of the results of the named steps, or nil if there are none.
func (ps *pass) inputFrom(names []string) ([]byte, error) {
	switch len(names) {
	case 0:
		return nil, nil
	case 1:
		return ps.wholeResultOf(names[0])
	}
	input := []byte("{")
	for _, name := range names {
		result, err := ps.wholeResultOf(name)
		if err != nil {
			return nil, err
		}
		if result = jsonscan.Trim(result); len(result) == 0 {
			result = []byte(missingResult)
		}
		if !jsonscan.Valid(result) {
			return nil, fmt.Errorf("the result of step %s is not JSON, so it cannot be combined with others", name)
		}
		if input = fmt.Appendf(input, `"%s":%s,`, name, result); len(input) > bound.MaxStepInputBytes {
			return nil, fmt.Errorf("the result of step %s makes the input larger than %d bytes", name, bound.MaxStepInputBytes)
		}
	}
	input[len(input)-1] = '}'
	return input, nil
}

// countItems returns how many items the result of a step stands for. offset is where the first begins, or 0 if they are integers.
func (ps *pass) countItems(name string) (items, offset uint32, err error) {
	result, err := ps.wholeResultOf(name)
	if err != nil {
		return 0, 0, err
	}
	if ps.Tx.Meta.Level >= bound.EmptyFanOutLevel && jsonscan.IsNullOrEmpty(result) {
		return 0, 0, nil
	}
	n, first, isArray := jsonscan.Array(result)
	if !isArray {
		var isCount bool
		if n, isCount = jsonscan.Count(result, bound.MaxRunItems+1); !isCount {
			return 0, 0, fmt.Errorf("the result of step %s is neither a JSON array nor a non-negative integer", name)
		}
	}
	total := n
	for _, p := range ps.run.Steps {
		if p.FansOut {
			total += int(p.Items)
		}
	}
	if total > bound.MaxRunItems {
		return 0, 0, fmt.Errorf("the result of step %s would give the run more than %d items", name, bound.MaxRunItems)
	}
	return uint32(n), uint32(first), nil
}
