package executions

import (
	"cmp"
	"context"
	"iter"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/cli/internal/selection"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// NewestFirstFlag orders the output of List in any format.
var NewestFirstFlag = flags.Bool("newest-first", "List only finished executions, the latest first even in JSON, as far back as events "+
	"are kept").Sets("newest_first")

// maxSorted is how many executions a table without --limit sorts in memory.
const maxSorted = 10_000

type executionList = iter.Seq2[*carillonv1.Execution, error]

func listExecutions(ctx context.Context, c *cmd.Call) error {
	filter, err := selection.Read(c)
	if err != nil {
		return err
	}
	return List(ctx, c, "executions", filter)
}

// List prints the executions of a filter, up to --limit. For dead letters, the reason replaces the state column.
func List(ctx context.Context, c *cmd.Call, name string, f *carillonv1.ExecutionFilter) error {
	stateName, stateOf := "STATE", stateText
	if selection.IsOnlyDead(f) {
		stateName, stateOf = "WHY", func(e *carillonv1.Execution) string { return deadReason(e) + blocksText(e) }
	}
	isNewestFirst := c.Bool("newest-first")
	if isNewestFirst && len(f.State) > 0 && mayBeUnfinished(f) {
		return c.Usagef("--newest-first lists only finished executions, so it cannot be used with --state %s", c.String("state"))
	}
	timeName, timeOf := "NOMINAL", (*carillonv1.Execution).GetNominalTime
	if isNewestFirst || (f.Since != nil || f.Before != nil) && !mayBeUnfinished(f) {
		timeName, timeOf = "FINISHED", (*carillonv1.Execution).GetFinishTime
	}
	all := list(ctx, c, f, isNewestFirst)
	if !c.Print.JSON && !isNewestFirst && f.SequenceKey == "" { // a sequence has an order of its own
		all = inTableOrder(ctx, c, f, all)
	}
	header, runTime := []string{"ID", "QUEUE", stateName, timeName, "ATTEMPT", "LATE", "WORKER", "RAN", "ERROR"}, runTimes(ctx, c)
	return cmd.ListNamed(c, name, all, header, runNames[*carillonv1.Execution](), func(e *carillonv1.Execution) []string {
		return []string{
			e.GetId(), e.GetQueue(), stateOf(e), cell.Time(timeOf(e)), attemptOf(e, "/"), cell.Duration(e.GetLateness()),
			cell.OrDash(lastWorker(e)), runTime(e), errorCell(e, hidesError(e)),
		}
	})
}

// list returns the executions of a filter in the server's order.
func list(ctx context.Context, c *cmd.Call, f *carillonv1.ExecutionFilter, isNewestFirst bool) executionList {
	return c.Client.ListExecutions(ctx, &carillonv1.ListExecutionsRequest{
		Where: f, NewestFirst: isNewestFirst, PageSize: c.PageSize(), WithSummary: true, Stale: c.Stale, MaxStaleness: c.MaxStaleness,
	})
}

// mayBeUnfinished reports whether a filter can match an unfinished execution.
func mayBeUnfinished(f *carillonv1.ExecutionFilter) bool {
	if len(f.State) > 0 {
		return slices.Min(f.State) < carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED
	}
	return f.Since == nil && f.Before == nil || f.Failing || f.Group != "" || f.GetSuspended()
}

// inTableOrder puts the unfinished executions of a list first, and then the finished ones with the latest first. A list that fits in the
// table is sorted here. For a longer one, the server finds the executions that belong at the top.
func inTableOrder(ctx context.Context, c *cmd.Call, f *carillonv1.ExecutionFilter, all executionList) executionList {
	return func(yield func(*carillonv1.Execution, error) bool) {
		var first []*carillonv1.Execution
		shown := map[string]bool{}
		show := func(e *carillonv1.Execution) bool { return shown[e.GetId()] || yield(e, nil) }
		showFirst := func() bool {
			slices.SortStableFunc(first, byFinishTime)
			return !slices.ContainsFunc(first, func(e *carillonv1.Execution) bool { return !show(e) })
		}
		size, isLong := cmp.Or(max(c.Int("limit"), 0), maxSorted), false
		for e, err := range all {
			switch {
			case err != nil:
				yield(nil, err)
				return
			case isLong:
				if !show(e) {
					return
				}
			default:
				first = append(first, e)
				isLong = len(first) > size
				if isLong && (!showLatest(ctx, c, f, shown, yield) || !showFirst()) {
					return
				}
			}
		}
		if !isLong {
			showFirst()
		}
	}
}

func byFinishTime(a, b *carillonv1.Execution) int {
	key := func(e *carillonv1.Execution) time.Time {
		if e.GetFinishTime() == nil {
			return time.Unix(1<<40, 0)
		}
		return e.GetFinishTime().AsTime()
	}
	return key(b).Compare(key(a))
}

// showLatest yields the unfinished executions of a filter and then the latest finished ones, and adds their ids to shown. It gives up after
// a third of --timeout, or if the server cannot list them so, because the caller lists the rest anyway. It returns false if yield did.
func showLatest(
	ctx context.Context, c *cmd.Call, f *carillonv1.ExecutionFilter, shown map[string]bool, yield func(*carillonv1.Execution, error) bool,
) bool {
	if len(f.State) > 0 && mayBeUnfinished(f) || f.GetSuspended() || c.Stale || c.MaxStaleness != nil {
		return true
	}
	ctx, cancel := context.WithTimeout(ctx, c.Duration("timeout")/3)
	defer cancel()
	c.MuteWarning("events_trimmed")
	var lists []executionList
	if mayBeUnfinished(f) {
		for _, state := range unfinishedStates {
			inState := proto.CloneOf(f)
			inState.State = []carillonv1.ExecutionState{state}
			lists = append(lists, list(ctx, c, inState, false))
		}
	}
	lists = append(lists, list(ctx, c, f, true))
	for _, part := range lists {
		for e, err := range part {
			switch {
			case err != nil:
				c.Print.Warnf("the table may lack the latest executions, which could not be searched for: %v", err)
				return true
			case shown[e.GetId()]:
			case !yield(e, nil):
				return false
			}
			shown[e.GetId()] = true
		}
	}
	return true
}

// unfinishedStates are in the order in which a long table shows them.
var unfinishedStates = []carillonv1.ExecutionState{
	carillonv1.ExecutionState_EXECUTION_STATE_LEASED, carillonv1.ExecutionState_EXECUTION_STATE_RUNNING,
	carillonv1.ExecutionState_EXECUTION_STATE_RETRYING, carillonv1.ExecutionState_EXECUTION_STATE_READY,
	carillonv1.ExecutionState_EXECUTION_STATE_BLOCKED, carillonv1.ExecutionState_EXECUTION_STATE_WAITING,
}

// lastWorker returns the worker that is running e, or else the one that ran its last attempt.
func lastWorker(e *carillonv1.Execution) string {
	if n := len(e.GetAttempts()); e.GetWorker() == "" && n > 0 {
		return e.GetAttempts()[n-1].GetWorker()
	}
	return e.GetWorker()
}

func runNames[T cell.Run]() output.Names[T] {
	return output.Names[T]{Heading: "NAME", Of: cell.RunName[T]}
}

// runTimes returns a function that formats how long an execution's last attempt, or a workflow run, has run. It reads the server's clock
// when it first meets one that is still running.
func runTimes(ctx context.Context, c *cmd.Call) func(*carillonv1.Execution) string {
	var clock *carillonv1.Clock
	return func(e *carillonv1.Execution) string {
		start, end := e.GetStartTime(), e.GetFinishTime()
		if n := len(e.GetAttempts()); n > 0 {
			start, end = e.GetAttempts()[n-1].GetStartTime(), e.GetAttempts()[n-1].GetEndTime()
		}
		if start != nil && end == nil {
			if clock == nil {
				now, _ := c.Client.GetClock(ctx, &carillonv1.GetClockRequest{}) // without it, the cell stays empty
				clock = cmp.Or(now, &carillonv1.Clock{})
			}
			end = clock.GetTime()
		}
		return cell.Between(start, end)
	}
}
