package fsm

import (
	"cmp"
	"encoding/json"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// modelStep is one step of a run.
type modelStep struct {
	*storagev1.Step
	run *modelExecution
	// state is "pending", "running", "succeeded", "failed" or "skipped".
	state      string
	generation int
	// inputs holds the payload of each item, and items the executions of those that have started.
	inputs []string
	items  []*modelExecution
	// retries are the failed items that a requeue has yet to start again.
	retries []*modelExecution
}

// drawSteps returns a valid workflow, whose steps are listed in any order.
func (m *modelTest) drawSteps() (steps []*storagev1.Step) {
	for _, name := range []string{"a", "ab", "b", "a-1", "c"}[:1+m.intN(5)] {
		s := &storagev1.Step{Name: name, HasPriority: m.oneIn(3), Priority: 7, AtMostOnce: m.level >= joboption.AtMostOnce.Level && m.oneIn(16)}
		for _, earlier := range steps {
			if !m.oneIn(3) {
				s.After = append(s.After, earlier.Name)
			}
		}
		if m.oneIn(4) {
			s.Retry = modelSettings{maxAttempts: 1}.template().Retry
		}
		if ancestors := ancestorsOf(steps, s); len(ancestors) > 0 {
			s.When = choose[storagev1.StepCondition](m, 0, 0, 1, 2, 3, 4, 4)
			m.drawInput(s, ancestors)
		}
		steps = slices.Insert(steps, m.intN(len(steps)+1), s)
	}
	return steps
}

func (m *modelTest) drawInput(s *storagev1.Step, ancestors []*storagev1.Step) {
	switch source, n := choose(m, ancestors...), m.intN(8); {
	case n < 4 && source.ForEach == "":
		s.ForEach, s.Parallelism = source.Name, choose[uint32](m, 0, 1, 2, 2)
	case n < 6:
		for _, a := range ancestors[m.intN(len(ancestors)):] {
			s.PayloadFrom = append(s.PayloadFrom, a.Name)
		}
	case n == 6:
		s.HasPayload, s.Payload = true, []byte(choose(m, "", "own", blobText))
	}
}

// blobText is a JSON string that is too long for an inline payload.
var blobText = strconv.Quote(strings.Repeat("x", bound.InlinePayloadBytes))

func (m *modelTest) drawResult() string {
	return choose(m, "3", "2", "4", `["a,\"]",{"b":[1,2]},null]`, "[ 1 , [] ]", "["+blobText+",2]", "[]", "0",
		choose(m, "", "null", "text", "[1,2", `{"a":1}`, "-1", "100001"))
}

// ancestorsOf returns the steps that s waits for, directly or not.
func ancestorsOf(steps []*storagev1.Step, s *storagev1.Step) (found []*storagev1.Step) {
	for _, parent := range steps {
		if !slices.Contains(s.After, parent.Name) {
			continue
		}
		for _, a := range append(ancestorsOf(steps, parent), parent) {
			if !slices.Contains(found, a) {
				found = append(found, a)
			}
		}
	}
	return found
}

func (s *modelStep) sibling(name string) *modelStep {
	return s.run.progress[slices.IndexFunc(s.run.progress, func(other *modelStep) bool { return other.Name == name })]
}

func (s *modelStep) isUnfinished() bool { return s.state == "pending" || s.state == "running" }

// count returns the number of items in one of the states.
func (s *modelStep) count(states ...string) (n int) {
	for _, e := range s.items {
		if slices.Contains(states, e.state) {
			n++
		}
	}
	return n
}

func (s *modelStep) active() int { return s.count("ready", "leased", "retrying") }

func (s *modelStep) failed() int { return len(s.items) - s.active() - s.count("succeeded") }

func (s *modelStep) hasFailed() bool { return s.state == "failed" || s.failed() > 0 }

func (s *modelStep) hasFailedAncestor() bool {
	return slices.ContainsFunc(ancestorsOf(s.run.steps, s.Step), func(a *storagev1.Step) bool { return s.sibling(a.Name).hasFailed() })
}

func (s *modelStep) meetsCondition() bool {
	if s.ForEach != "" && s.sibling(s.ForEach).state != "succeeded" {
		return false
	}
	switch s.When {
	case storagev1.StepCondition_STEP_CONDITION_ALWAYS, whenCleanup:
		return true
	case storagev1.StepCondition_STEP_CONDITION_FAILED:
		return s.hasFailedAncestor()
	default:
		return !slices.ContainsFunc(s.After, func(name string) bool { return s.sibling(name).state != "succeeded" })
	}
}

func (s *modelStep) result() string {
	switch {
	case s.state != "succeeded":
		return "null"
	case s.ForEach != "":
		return fmt.Sprintf(`{"count":%d}`, len(s.inputs))
	}
	return s.items[0].result
}

// readInputs returns the payloads of the step's items, or false if its input is invalid.
func (s *modelStep) readInputs() ([]string, bool) {
	switch {
	case s.HasPayload:
		return []string{string(s.Payload)}, true
	case s.ForEach != "":
		return elementsOf(s.sibling(s.ForEach).result())
	case len(s.PayloadFrom) == 0:
		return []string{s.run.payload}, true
	case len(s.PayloadFrom) == 1:
		return []string{s.sibling(s.PayloadFrom[0]).result()}, true
	}
	var members []string
	for _, name := range s.PayloadFrom {
		value := cmp.Or(s.sibling(name).result(), "null")
		if !json.Valid([]byte(value)) {
			return nil, false
		}
		members = append(members, fmt.Sprintf("%q:%s", name, value))
	}
	return []string{"{" + strings.Join(members, ",") + "}"}, true
}

// elementsOf reads the input of for_each.
func elementsOf(result string) (elements []string, ok bool) {
	if n, err := strconv.Atoi(result); err == nil && n >= 0 && n <= bound.MaxRunItems {
		for i := range n {
			elements = append(elements, strconv.Itoa(i))
		}
		return elements, true
	}
	var array []json.RawMessage
	if json.Unmarshal([]byte(cmp.Or(result, "null")), &array) != nil {
		return nil, false
	}
	for _, element := range array {
		elements = append(elements, string(element))
	}
	return elements, true
}
