package cluster

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func repairCommand() *cmd.Command {
	return &cmd.Command{
		Name: "repair", Usage: "Plan or carry out the repair of shards that fail verification",
		Description: "Verifies the shards and prints a plan. With --apply it rebuilds a replica that differs from the other two,\n" +
			"derives wrong timers and counters again, records each step in the audit log, and verifies the result. Lost data\n" +
			"is listed job by job and left for you to decide. The exit code is 0 if nothing is left wrong, 10 if you must\n" +
			"decide, and otherwise 1.",
		Examples: `# See what is wrong with shard 3, then repair it.
			carillon cluster repair --shard 3
			carillon cluster repair --shard 3 --apply`,
		Flags: []flags.Flag{
			flags.Uints("shard", "`SHARD` to repair; repeatable").DefaultText("all"),
			flags.Bool("apply", "Carry out the plan; without this, nothing is changed"),
			flags.Strings("discard", "Permanently remove an unreadable `ROW` that the plan lists; repeatable"),
		},
		Action: cmd.Remote(repairCluster), Timeout: connection.PollTimeout,
	}
}

func repairCluster(ctx context.Context, c *cmd.Call) error {
	if len(c.StringSlice("discard")) > 0 && (!c.Bool("apply") || len(flags.ReadUint32s(c.Context, "shard")) != 1) {
		return c.Usagef("--discard needs --apply and exactly one --shard")
	}
	// The server checks this too, but only after a plan that may have taken long.
	for _, row := range c.StringSlice("discard") {
		if key, err := hex.DecodeString(row); err != nil || len(key) == 0 {
			return c.Usagef("--discard %q is not the hexadecimal row of a loss", row)
		}
	}
	shards, err := shardsToVerify(ctx, c)
	if err != nil {
		return err
	}
	report := &carillonv1.PlanRepairResponse{}
	err = planRepair(ctx, c, shards, report)
	if err == nil && c.Bool("apply") {
		err = applyRepair(ctx, c, report)
	}
	if len(report.Shards) == 0 && err != nil {
		return err
	}
	// Print partial results even after an error, because some shards may have been changed.
	return errors.Join(printRepairs(c, report, err == nil), repairError(report, c.Bool("apply")), err)
}

// planRepair adds the plans of shards to report, a few at a time. It stops at the first failed request.
func planRepair(ctx context.Context, c *cmd.Call, shards []uint32, report *carillonv1.PlanRepairResponse) error {
	for chunk := range slices.Chunk(shards, verifyAtOnce) {
		res, err := c.Client.PlanRepair(ctx, &carillonv1.PlanRepairRequest{Shards: chunk})
		if err != nil {
			return fmt.Errorf("plan the repair of %d of %d shards: %w", len(shards)-len(report.Shards), len(shards), err)
		}
		if report.Shards = append(report.Shards, res.GetShards()...); len(report.Shards) < len(shards) {
			if err := c.Print.Notef("%d of %d shards checked", len(report.Shards), len(shards)); err != nil {
				return err
			}
		}
	}
	return nil
}

// applyRepair repairs the unhealthy shards one at a time, and replaces their plans with the results.
func applyRepair(ctx context.Context, c *cmd.Call, report *carillonv1.PlanRepairResponse) error {
	discard := c.StringSlice("discard")
	for i, plan := range report.Shards {
		if plan.Healthy && len(discard) == 0 {
			continue
		}
		for _, step := range plan.Planned {
			if err := c.Print.Notef("shard %d: %s", plan.Shard, step.Description); err != nil {
				return err
			}
		}
		res, err := c.Client.ApplyRepair(ctx, &carillonv1.ApplyRepairRequest{Shard: plan.Shard, DiscardRows: discard})
		if err != nil {
			return fmt.Errorf("repair shard %d, which is safe to repeat: %w", plan.Shard, err)
		}
		report.Shards[i] = res.GetShard()
	}
	return nil
}

func needsAttention(s *carillonv1.ShardRepair) bool {
	return !s.GetHealthy() || len(s.GetObstacles()) > 0
}

// repairError returns an error unless every shard in the report is healthy.
func repairError(report *carillonv1.PlanRepairResponse, applied bool) error {
	wrong, hasSteps, needsDecision := 0, false, false
	for _, s := range report.Shards {
		if needsAttention(s) {
			wrong++
		}
		hasSteps = hasSteps || len(s.GetPlanned()) > 0
		needsDecision = needsDecision || s.GetNeedsDecision()
	}
	if wrong == 0 {
		return nil
	}
	text := fmt.Sprintf("%d of %d shards need attention", wrong, len(report.Shards))
	if !applied {
		text += "; nothing was changed"
		if hasSteps {
			text += "; add --apply to carry out the plan"
		}
	}
	if needsDecision {
		return fmt.Errorf("%s; %w", text, exit.ErrNeedsDecision)
	}
	return exit.Damaged(errors.New(text))
}

// printRepairs prints a line for each step, loss and obstacle. isComplete means that the report covers all requested shards.
func printRepairs(c *cmd.Call, report *carillonv1.PlanRepairResponse, isComplete bool) error {
	rows := [][]string{{"SHARD", "STATUS", "DETAIL"}}
	for _, s := range report.Shards {
		rows = append(rows, repairRows(s)...)
	}
	if len(rows) == 1 && isComplete {
		rows = [][]string{{fmt.Sprintf("Nothing to repair: %d of %[1]d shards are healthy.", len(report.Shards))}}
	}
	return c.Print.Message(report, rows)
}

func repairRows(s *carillonv1.ShardRepair) (rows [][]string) {
	add := func(status, detail string) { rows = append(rows, []string{fmt.Sprint(s.GetShard()), status, detail}) }
	addSteps := func(status string, steps []*carillonv1.RepairStep) {
		for _, step := range steps {
			if step.Rows > 0 {
				add(status, fmt.Sprintf("%s (rows: %d)", step.Description, step.Rows))
			} else {
				add(status, step.Description)
			}
			if step.Warning != "" {
				add("warning", step.Warning)
			}
		}
	}
	addSteps("done", s.GetApplied())
	addSteps("planned", s.GetPlanned())
	for _, loss := range s.GetLosses() {
		if loss.JobId != "" {
			add("loss", fmt.Sprintf("tenant %s, job %s: %s", loss.Tenant, loss.JobId, loss.Problem))
		} else {
			add("loss", fmt.Sprintf("row %s: %s", loss.Row, loss.Problem))
		}
		add("advice", loss.Advice)
	}
	if s.GetMoreLosses() {
		add("loss", "there are more, which are listed once these are resolved")
	}
	for _, obstacle := range s.GetObstacles() {
		add("blocked", obstacle)
	}
	if s.GetHealthy() && len(s.GetApplied()) > 0 {
		add("healthy", "the shard passed verification")
	}
	return rows
}
