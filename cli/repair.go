package cli

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var repairExamples = map[string]string{
	"carillon cluster repair": `# See what is wrong with shard 3, then repair it.
		carillon cluster repair --shard 3
		carillon cluster repair --shard 3 --apply`,
}

func (p *program) repairCommands() []*cli.Command {
	return []*cli.Command{p.longCommand(cli.Command{
		Name: "repair", Usage: "Plan or carry out the repair of shards that fail verification",
		Description: "Verifies the shards and prints a plan. With --apply it rebuilds a replica that differs from the other two,\n" +
			"derives wrong timers and counters again, records each step in the audit log, and verifies the result. Lost data\n" +
			"is listed job by job and left for you to decide. The exit code is 0 if nothing is left wrong, 10 if you must\n" +
			"decide, and otherwise 1.",
		Flags: []cli.Flag{
			&cli.UintSliceFlag{Name: "shard", Usage: "`SHARD` to repair; repeatable", DefaultText: "all"},
			&cli.BoolFlag{Name: "apply", Usage: "Carry out the plan; without this, nothing is changed"},
			&cli.StringSliceFlag{Name: "discard", Usage: "Permanently remove an unreadable `ROW` that the plan lists; repeatable"},
		},
	}, p.repairCluster)}
}

func (p *program) repairCluster(ctx context.Context, c *call) error {
	if len(c.StringSlice("discard")) > 0 && (!c.Bool("apply") || len(uint32sFlag(c.Context, "shard")) != 1) {
		return usage(c.Context, "--discard needs --apply and exactly one --shard")
	}
	// The server checks this too, but only after a plan that may have taken long.
	for _, row := range c.StringSlice("discard") {
		if key, err := hex.DecodeString(row); err != nil || len(key) == 0 {
			return usage(c.Context, "--discard %q is not the hexadecimal row of a loss", row)
		}
	}
	shards, err := shardsToVerify(ctx, c)
	if err != nil {
		return err
	}
	report := &carillonv1.PlanRepairResponse{}
	err = p.planRepair(ctx, c, shards, report)
	if err == nil && c.Bool("apply") {
		err = p.applyRepair(ctx, c, report)
	}
	if len(report.Shards) == 0 && err != nil {
		return err
	}
	// Print partial results even after an error, because some shards may have been changed.
	return errors.Join(printRepairs(c, report, err == nil), repairError(report, c.Bool("apply")), err)
}

// planRepair adds the plans of shards to report, a few at a time. It stops at the first failed request.
func (p *program) planRepair(ctx context.Context, c *call, shards []uint32, report *carillonv1.PlanRepairResponse) error {
	for chunk := range slices.Chunk(shards, verifyAtOnce) {
		res, err := c.client.PlanRepair(ctx, &carillonv1.PlanRepairRequest{Shards: chunk})
		if err != nil {
			return fmt.Errorf("plan the repair of %d of %d shards: %w", len(shards)-len(report.Shards), len(shards), err)
		}
		if report.Shards = append(report.Shards, res.GetShards()...); len(report.Shards) < len(shards) {
			if err := printLine(p.stderr, "%d of %d shards checked", len(report.Shards), len(shards)); err != nil {
				return err
			}
		}
	}
	return nil
}

// applyRepair repairs the unhealthy shards one at a time, and replaces their plans with the results.
func (p *program) applyRepair(ctx context.Context, c *call, report *carillonv1.PlanRepairResponse) error {
	discard := c.StringSlice("discard")
	for i, plan := range report.Shards {
		if plan.Healthy && len(discard) == 0 {
			continue
		}
		for _, step := range plan.Planned {
			if err := printLine(p.stderr, "shard %d: %s", plan.Shard, step.Description); err != nil {
				return err
			}
		}
		res, err := c.client.ApplyRepair(ctx, &carillonv1.ApplyRepairRequest{Shard: plan.Shard, DiscardRows: discard})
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

// errNeedsDecision marks damage that no repetition of the command repairs.
var errNeedsDecision = errors.New("a person must decide about the losses or obstacles listed")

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
		return fmt.Errorf("%s; %w", text, errNeedsDecision)
	}
	return &verifyError{errors.New(text)}
}

// printRepairs prints a line for each step, loss and obstacle. isComplete means that the report covers all requested shards.
func printRepairs(c *call, report *carillonv1.PlanRepairResponse, isComplete bool) error {
	return c.print.message(report, func() [][]string {
		rows := [][]string{{"SHARD", "STATUS", "DETAIL"}}
		for _, s := range report.Shards {
			rows = append(rows, repairRows(s)...)
		}
		if len(rows) == 1 && isComplete {
			return [][]string{{fmt.Sprintf("Nothing to repair: %d of %[1]d shards are healthy.", len(report.Shards))}}
		}
		return rows
	})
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
