package console

import (
	"fmt"
	"slices"
	"strings"

	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The dimensions of a run's graph, in pixels. The part "stepGraph" places the text within a node.
const (
	nodeWidth, nodeHeight = 760, 52
	rowHeight             = nodeHeight + 20
	// An edge enters a node's left side at entryY, and leaves it at exitY. One to the next row is straight, at straightX.
	entryY, exitY, straightX = 16, 36, 20
	// Lanes move closer together if they would take more than maxLanesWidth. laneMargin is the space for arrowheads and corners.
	laneGap, maxLanesWidth, laneMargin = 14, 200, 8
)

// stepLayout places a workflow's steps like the commits in a version control graph: one per row, with the edges in vertical lanes to
// their left. A long chain and a wide fan both grow downwards, names need no shortening, and no edge passes behind a node.
//
//	╭─ list
//	├> charge
//	│    ↓
//	│  report
//	╰> audit
type stepLayout struct {
	// rows has each step after those that it waits for.
	rows    []*v1.StepStatus
	bundles []edgeBundle
	lanes   int
}

// edgeBundle is the edges from each of some rows to each of some later rows. Both lists are in ascending order.
type edgeBundle struct {
	from, to []int
	// lane counts from 1, beside the nodes. It is 0 for a single edge to the next row.
	lane int
}

func layOutSteps(steps []*v1.StepStatus) stepLayout {
	l := stepLayout{rows: orderSteps(steps)}
	l.bundles = bundleEdges(l.rows)
	var laneEnds []int // the last row that each lane reaches so far
	for i, b := range l.bundles {
		first, last := b.from[0], b.to[len(b.to)-1]
		if last == first+1 {
			continue
		}
		free := slices.IndexFunc(laneEnds, func(end int) bool { return end <= first })
		if free < 0 {
			free, laneEnds = len(laneEnds), append(laneEnds, 0)
		}
		l.bundles[i].lane, laneEnds[free] = free+1, last
	}
	l.lanes = len(laneEnds)
	return l
}

// orderSteps sorts steps topologically. It follows each branch as far as it can, which keeps edges short.
func orderSteps(steps []*v1.StepStatus) (ordered []*v1.StepStatus) {
	isPlaced := map[string]bool{}
	var place func(*v1.StepStatus)
	place = func(step *v1.StepStatus) {
		if isPlaced[step.Name] || slices.ContainsFunc(step.After, func(name string) bool { return !isPlaced[name] }) {
			return
		}
		isPlaced[step.Name], ordered = true, append(ordered, step)
		for _, next := range steps {
			if slices.Contains(next.After, step.Name) {
				place(next)
			}
		}
	}
	for _, step := range steps {
		place(step)
	}
	return ordered
}

// bundleEdges groups the rows that have the same successors, so that any number of parallel steps can join in one lane.
func bundleEdges(rows []*v1.StepStatus) (bundles []edgeBundle) {
	for from, step := range rows {
		var to []int
		for row, next := range rows {
			if slices.Contains(next.After, step.Name) {
				to = append(to, row)
			}
		}
		if i := slices.IndexFunc(bundles, func(b edgeBundle) bool { return slices.Equal(b.to, to) }); i >= 0 {
			bundles[i].from = append(bundles[i].from, from)
		} else if to != nil {
			bundles = append(bundles, edgeBundle{from: []int{from}, to: to})
		}
	}
	return bundles
}

// laneOffset returns the distance of a lane from the nodes.
func (l stepLayout) laneOffset(lane int) int {
	if lane == 0 {
		return 0
	}
	return laneMargin + lane*min(laneGap, maxLanesWidth/l.lanes)
}

// path returns the SVG path of a bundle, relative to the first node. Junctions are rounded, which distinguishes them from crossings.
func (l stepLayout) path(b edgeBundle) string {
	if b.lane == 0 {
		return fmt.Sprintf("M%d %dV%dm-4-6l4 5l4-5", straightX, b.from[0]*rowHeight+nodeHeight, b.to[0]*rowHeight)
	}
	const radius = 6
	x := -l.laneOffset(b.lane)
	var d strings.Builder
	fmt.Fprintf(&d, "M%d %dV%d", x, b.from[0]*rowHeight+exitY+radius, b.to[len(b.to)-1]*rowHeight+entryY-radius)
	for _, row := range b.from {
		fmt.Fprintf(&d, "M%d %dq0 %d %d %dH0", x, row*rowHeight+exitY+radius, -radius, radius, -radius)
	}
	for _, row := range b.to {
		fmt.Fprintf(&d, "M%d %dq0 %d %d %dH0m-6-4l5 4l-5 4", x, row*rowHeight+entryY-radius, radius, radius, radius)
	}
	return d.String()
}
