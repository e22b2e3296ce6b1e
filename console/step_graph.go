package console

import (
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// stepGraph is the part of a workflow run's page that shows its steps.
type stepGraph struct {
	// Problem is set instead of the other fields if the steps could not be read.
	Problem *problem
	// Left is the width of the lanes before the nodes.
	Width, Height, Left, NodeWidth, NodeHeight int
	// Failed repeats the nodes of the steps that have failures, which may be far down the graph.
	Nodes, Failed []stepNode
	// Edges are SVG paths.
	Edges []string
}

type stepNode struct {
	*v1.StepStatus
	Y       int
	Details string
	// Address leads to the step's execution or its items, and Shortcut to its logs or its failed items. Both may be empty.
	Address  string
	Shortcut menuItem
	// IsRedacted is set if the API may have left out the error, which it decides by the step's queue and does not report.
	IsRedacted bool
}

func (n stepNode) awaitsCleanup() bool {
	return n.When == v1.StepCondition_STEP_CONDITION_CLEANUP && n.State <= v1.StepState_STEP_STATE_RUNNING
}

func loadStepGraph(r *request, runID string) *stepGraph {
	res, err := call(r, r.api.Executions.ListSteps, &v1.ListStepsRequest{Id: runID, PageSize: 1})
	if err != nil {
		return &stepGraph{Problem: problemOf(err)}
	}
	layout := layOutSteps(res.Steps)
	left := layout.laneOffset(layout.lanes)
	g := &stepGraph{
		Width: left + nodeWidth, Height: (len(layout.rows)-1)*rowHeight + nodeHeight, Left: left, NodeWidth: nodeWidth, NodeHeight: nodeHeight,
	}
	for row, step := range layout.rows {
		node := newStepNode(r, runID, step)
		node.Y = row * rowHeight
		g.Nodes = append(g.Nodes, node)
		if step.State == v1.StepState_STEP_STATE_FAILED || step.State == v1.StepState_STEP_STATE_RUNNING && step.Failed > 0 {
			g.Failed = append(g.Failed, node)
		}
	}
	for _, b := range layout.bundles {
		g.Edges = append(g.Edges, layout.path(b))
	}
	return g
}

func newStepNode(r *request, runID string, step *v1.StepStatus) stepNode {
	details := []string{describeItems(step), formatElapsed(step.StartTime, step.FinishTime), describeWait(step.When, step.After), "queue " + step.Queue}
	node := stepNode{StepStatus: step, Details: strings.Join(slices.DeleteFunc(details, func(s string) bool { return s == "" }), " · ")}
	node.IsRedacted = step.Error == "" && (r.caller.withholdsAudited || r.caller.isUnaudited.Load() || !r.can(access.ReadPayloads, r.tenant, step.Queue))
	switch {
	case step.ExecutionId != "":
		node.Address = r.link("execution", "id", step.ExecutionId)
		node.Shortcut = menuItem{Label: "Logs", Address: node.Address + "#logs"}
	case step.ForEach != "" && step.Items > 0 && r.can(access.Read, r.tenant, step.Queue):
		node.Address = r.link("step-items", "id", runID, "step", step.Name)
		node.Shortcut = menuItem{Label: "Items", Address: node.Address}
		if step.Failed > 0 {
			node.Shortcut = menuItem{Label: "Failed items", Address: r.link("step-items", "id", runID, "step", step.Name, "state", failedItemsTab)}
		}
	}
	return node
}

// describeItems counts the items of a fan-out. It is empty for other steps.
func describeItems(step *v1.StepStatus) string {
	switch {
	case step.ForEach == "":
		return ""
	case step.Items == 0 && step.State == v1.StepState_STEP_STATE_SUCCEEDED:
		return "no items"
	case step.Items == 0:
		return "for each item of " + step.ForEach
	}
	text := formatCount(step.Succeeded) + " of " + plural(step.Items, "item") + " succeeded"
	if step.Failed > 0 {
		text += ", " + formatCount(step.Failed) + " failed"
	}
	if step.Active > 0 {
		text += ", " + formatCount(step.Active) + " active"
	}
	return text
}

var conditionsInWords = map[v1.StepCondition]string{
	v1.StepCondition_STEP_CONDITION_FAILED: "on failure, ", v1.StepCondition_STEP_CONDITION_ALWAYS: "always, ",
	v1.StepCondition_STEP_CONDITION_CLEANUP: "cleanup, ",
}

// describeWait says when a step runs. It is empty for one that starts with its run.
func describeWait(when v1.StepCondition, after []string) string {
	if len(after) == 0 {
		return ""
	}
	return conditionsInWords[when] + "after " + strings.Join(after, ", ")
}
