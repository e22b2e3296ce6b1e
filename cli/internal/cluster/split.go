package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// These are the phases in which a split stays.
const (
	splitPlanned   = carillonv1.SplitPhase_SPLIT_PHASE_PLANNED
	splitDone      = carillonv1.SplitPhase_SPLIT_PHASE_DONE
	splitCancelled = carillonv1.SplitPhase_SPLIT_PHASE_CANCELLED
	splitFailed    = carillonv1.SplitPhase_SPLIT_PHASE_FAILED
)

func splitCommand() *cmd.Command {
	return &cmd.Command{
		Name: "split", Usage: "Split a shard into two while it serves", ArgsUsage: "SHARD",
		Description: "Each replica copies the shard into two new shards and verifies them. The shard is then sealed, and the new\n" +
			"ones take over. They cannot be merged again. If the command is interrupted, the split continues; repeat\n" +
			"the command to follow it. The exit code is 1 if the split fails or someone else cancels it.",
		Examples: `# Check that shard 1 can be split, then split it.
			carillon cluster split 1 --dry-run
			carillon cluster split 1`,
		Flags: []flags.Flag{
			flags.Bool("dry-run", "Make the checks and show the plan, but change nothing"),
			flags.Bool("cancel", "Cancel the shard's split before its seal, or dismiss the alarm about a failed one"),
			flags.Bool("loosen-key-limits", "Accept that each new shard applies the limits per fairness key separately"),
		},
		Action: cmd.Remote(splitShard), Timeout: connection.PollTimeout,
	}
}

func splitShard(ctx context.Context, c *cmd.Call) error {
	id, err := strconv.ParseUint(c.Args().First(), 10, 32)
	if err != nil || id == 0 {
		return c.Usagef("SHARD is %q; give an id from 'carillon cluster status --shards'", c.Args().First())
	}
	req := &carillonv1.SplitShardRequest{Shard: uint32(id), DryRun: c.Bool("dry-run"), LoosenKeyLimits: c.Bool("loosen-key-limits")}
	switch {
	case !c.Bool("cancel"):
		return startSplit(ctx, c, req)
	case req.DryRun || req.LoosenKeyLimits:
		return c.Usagef("--cancel cannot be combined with --dry-run or --loosen-key-limits")
	}
	return cancelSplit(ctx, c, req.Shard)
}

func startSplit(ctx context.Context, c *cmd.Call, req *carillonv1.SplitShardRequest) error {
	res, err := c.Client.SplitShard(ctx, req)
	if err != nil {
		return err
	}
	if len(res.LoosenedQueues) > 0 && !req.LoosenKeyLimits {
		c.Print.Warnf("the split needs --loosen-key-limits, because each new shard applies the limits per fairness key separately")
	}
	if !req.DryRun {
		res.Split, err = followSplit(ctx, c, res.Split)
		if err == nil && res.Split.GetPhase() != splitDone {
			err = fmt.Errorf("shard %d was not split, and serves as before: %s", req.Shard, res.Split.GetMessage())
		}
	}
	rows := splitRows(res.Split)
	if len(res.LoosenedQueues) > 0 {
		rows = append(rows, []string{"loosens key limits of", strings.Join(res.LoosenedQueues, ", ")})
	}
	return errors.Join(c.Print.Message(res, rows), err)
}

func cancelSplit(ctx context.Context, c *cmd.Call, shard uint32) error {
	res, err := c.Client.CancelSplit(ctx, &carillonv1.CancelSplitRequest{Shard: shard})
	if err != nil {
		return err
	}
	if res.Split, err = followSplit(ctx, c, res.Split); res.Split.GetPhase() == splitDone {
		err = fmt.Errorf("%w: shard %d was sealed before the cancellation, and has been split", client.ErrFailedPrecondition, shard)
	}
	return errors.Join(c.Print.Message(res, splitRows(res.Split)), err)
}

// followSplit prints the progress of a split until it ends. It returns the last known state, even with an error.
func followSplit(ctx context.Context, c *cmd.Call, split *carillonv1.Split) (*carillonv1.Split, error) {
	for shown := ""; !slices.Contains([]carillonv1.SplitPhase{splitDone, splitCancelled, splitFailed}, split.GetPhase()); {
		if text := splitText(split); text != shown {
			shown = text
			if err := c.Print.Notef("%s", text); err != nil {
				return split, err
			}
		}
		next, err := pollSplit(ctx, c.Client, split)
		switch {
		case err == nil:
			split = next
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return split, connection.NotDone("the split", shown)
		default:
			return split, exit.Continuing(err, "the split")
		}
	}
	return split, nil
}

// pollSplit returns the state of a split after one interval. It calls SplitShard only as a dry run, which restarts no cancelled split.
func pollSplit(ctx context.Context, api *client.Client, split *carillonv1.Split) (*carillonv1.Split, error) {
	if err := connection.Sleep(ctx, connection.PollInterval); err != nil {
		return nil, err
	}
	res, err := api.GetSplit(ctx, &carillonv1.GetSplitRequest{})
	if err != nil {
		return nil, err
	}
	if res.Split.GetMapVersion() > split.GetMapVersion() { // an automatic split can follow within one interval
		past, err := api.SplitShard(ctx, &carillonv1.SplitShardRequest{Shard: split.GetShard(), DryRun: true})
		if err == nil && past.Split.GetPhase() == splitDone {
			return past.Split, nil
		}
	}
	// The children's ids identify an attempt.
	if !slices.EqualFunc(res.Split.GetChildren(), split.GetChildren(), func(a, b *carillonv1.SplitChild) bool { return a.Shard == b.Shard }) {
		return nil, fmt.Errorf("the split of shard %d has ended and another has begun; 'carillon cluster status --shards' shows the outcome",
			split.GetShard())
	}
	return res.Split, nil
}

func splitText(s *carillonv1.Split) string {
	return fmt.Sprintf("shard %d: %s", s.GetShard(), statename.Split(s))
}

func splitRows(s *carillonv1.Split) [][]string {
	rows := [][]string{{"shard", fmt.Sprint(s.GetShard())}, {"split", statename.Split(s)}}
	if s.GetPhase() == splitCancelled || s.GetPhase() == splitFailed {
		return rows
	}
	var children []string
	for _, child := range s.GetChildren() {
		children = append(children, fmt.Sprintf("%d (slots %s)", child.Shard, slotsText(child.Slots)))
	}
	rows = append(rows, []string{"new shards", strings.Join(children, ", ")}, []string{"map version", fmt.Sprint(s.GetMapVersion())})
	if s.GetPhase() == splitPlanned {
		size := "about " + cell.Size(s.CopyBytes)
		if s.CopyBytes == 0 { // the estimate leaves out rows that have not been flushed yet
			size = "a little"
		}
		rows = append(rows, []string{"disk space", size + " more on each replica, until the split ends"})
	}
	if s.GetVerifiedReplicas() > 0 {
		rows = append(rows, []string{"verified", fmt.Sprintf("on %d of %d replicas", s.VerifiedReplicas, s.Replicas)})
	}
	return rows
}

func slotsText(r *carillonv1.SlotRange) string {
	if r == nil {
		return "-"
	}
	return fmt.Sprintf("%d-%d", r.First, r.Last)
}

// shardMapRows are the lines of `cluster status` about the shard map.
func shardMapRows(res *carillonv1.GetClusterResponse) [][]string {
	rows := [][]string{{"map version", fmt.Sprint(res.MapVersion)}}
	if res.AutoSplit != nil {
		rows = append(rows, autoSplitRows(res.AutoSplit)...)
	}
	if res.Split != nil {
		rows = append(rows, []string{"split", splitText(res.Split)})
	}
	return rows
}
