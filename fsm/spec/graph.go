package spec

import (
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// StepSet is a set of steps, by their indexes in the definition.
type StepSet [(bound.MaxSteps + 63) / 64]uint64

// Add adds a step.
func (s *StepSet) Add(i int) { s[i/64] |= 1 << (i % 64) }

// Has reports whether s contains a step.
func (s StepSet) Has(i int) bool { return s[i/64]&(1<<(i%64)) != 0 }

// Overlaps reports whether s and other have a step in common.
func (s StepSet) Overlaps(other StepSet) bool {
	for i := range s {
		if s[i]&other[i] != 0 {
			return true
		}
	}
	return false
}

func (s *StepSet) addAll(other StepSet) {
	for i := range s {
		s[i] |= other[i]
	}
}

// Graph holds the dependencies among a workflow's steps.
type Graph struct {
	// Index has each step's position in the definition, by name.
	Index map[string]int
	// Order lists each step after its ancestors.
	Order     []int
	Ancestors []StepSet

	steps   []*storagev1.Step
	ordered StepSet
}

// GraphOf returns the graph of stored steps, or nil if damage has made them invalid. Verification reports that.
func GraphOf(steps []*storagev1.Step) *Graph {
	if len(steps) > bound.MaxSteps {
		return nil
	}
	g, _ := newGraph(steps)
	return g
}

func newGraph(steps []*storagev1.Step) (*Graph, *result.Refusal) {
	n := len(steps)
	g := &Graph{Index: make(map[string]int, n), Order: make([]int, 0, n), Ancestors: make([]StepSet, n), steps: steps}
	for i, s := range steps {
		if _, isTaken := g.Index[s.Name]; isTaken {
			return nil, stepRefusal(i, s, "name", "has the same name as an earlier step")
		}
		g.Index[s.Name] = i
	}
	path := make([]string, 0, n)
	for i := range steps {
		if r := g.visit(i, path); r != nil {
			return nil, r
		}
	}
	return g, nil
}

// visit orders step i after its ancestors. path has the steps that are waiting for it in this depth-first search.
func (g *Graph) visit(i int, path []string) *result.Refusal {
	s := g.steps[i]
	if g.ordered.Has(i) {
		return nil
	}
	if at := slices.Index(path, s.Name); at >= 0 {
		return stepRefusal(i, s, "after", "is in a cycle: %s after %s", strings.Join(path[at:], " after "), s.Name)
	}
	for _, name := range s.After {
		parent, ok := g.Index[name]
		if !ok {
			return unknownStep(i, s, "after", name)
		}
		if r := g.visit(parent, append(path, s.Name)); r != nil {
			return r
		}
		g.Ancestors[i].Add(parent)
		g.Ancestors[i].addAll(g.Ancestors[parent])
	}
	g.ordered.Add(i)
	g.Order = append(g.Order, i)
	return nil
}
