package console

import (
	"fmt"
	"slices"
	"strconv"
	"testing"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func TestAGraphOf100StepsShowsExactlyItsEdgesInFewLanes(t *testing.T) {
	for name, test := range map[string]struct {
		isAfter  func(step, other int) bool
		maxLanes int
	}{
		"independent steps":        {func(int, int) bool { return false }, 0},
		"a chain listed backwards": {func(s, o int) bool { return o == s+1 }, 0},
		"parallel chains":          {func(s, o int) bool { return o == s-10 }, 0},
		"a wide diamond":           {func(s, o int) bool { return o < s && (o == 0) != (s == 99) }, 2},
		"stages of ten":            {func(s, o int) bool { return o/10 == s/10-1 }, 2},
		"a binary tree":            {func(s, o int) bool { return s > 0 && o == (s-1)/2 }, 6},
		"every possible edge":      {func(s, o int) bool { return o < s }, 98},
	} {
		t.Run(name, func(t *testing.T) {
			steps := make([]*v1.StepStatus, 100)
			var want []string
			for i := range steps {
				steps[i] = &v1.StepStatus{Name: strconv.Itoa(i)}
				for other := range steps {
					if test.isAfter(i, other) {
						steps[i].After, want = append(steps[i].After, strconv.Itoa(other)), append(want, fmt.Sprint(other, i))
					}
				}
			}
			l := layOutSteps(steps)
			if width := l.laneOffset(l.lanes); len(l.rows) != len(steps) || l.lanes > test.maxLanes || width > laneMargin+maxLanesWidth {
				t.Errorf("%d rows, and %d lanes in %d pixels", len(l.rows), l.lanes, width)
			}
			slices.Sort(want)
			if got := drawnEdges(t, l); !slices.Equal(got, want) {
				t.Errorf("the edges are %q, want %q", got, want)
			}
		})
	}
}

// drawnEdges returns the sorted pairs of steps that a layout connects.
func drawnEdges(t *testing.T, l stepLayout) (edges []string) {
	t.Helper()
	laneEnds := map[int]int{}
	for _, b := range l.bundles {
		if slices.Max(b.from) >= slices.Min(b.to) || b.from[0] < laneEnds[b.lane] {
			t.Errorf("%+v leads upwards or overlaps another bundle", b)
		}
		laneEnds[b.lane] = slices.Max(b.to)
		for _, from := range b.from {
			for _, to := range b.to {
				edges = append(edges, l.rows[from].Name+" "+l.rows[to].Name)
			}
		}
	}
	slices.Sort(edges)
	return edges
}
