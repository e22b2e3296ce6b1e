package queues

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// PauseFlags are the flags that describe a pause.
var PauseFlags = []flags.Flag{
	flags.String("reason", "`TEXT` that records the reason for the pause").AllowEmpty().Sets("pause_reason"),
	flags.String("by", "`NAME` of the person who pauses, for the record").DefaultText("user@host").AllowEmpty().Sets("paused_by"),
	flags.Time("until", "Resume automatically at this `TIME`, or after a duration such as 36h").DefaultText("until resumed").Sets("pause_until"),
	flags.String("resume", "Catch-up `POLICY` for occurrences missed during the pause: none, latest or all").
		DefaultText("each job's catch-up policy").AllowEmpty().Sets("resume_rule"),
}

// PauseRuleFlag is --rule, which overrides the catch-up policy when a pause ends.
var PauseRuleFlag = flags.String("rule", "Catch-up `POLICY` for occurrences missed during the pause: none, latest or all").
	DefaultText("the policy set when pausing").AllowEmpty().Sets("resume_rule")

// pauseOptions holds the values of PauseFlags.
type pauseOptions struct {
	Reason, By string
	Until      *timestamppb.Timestamp
	Resume     carillonv1.CatchUp
}

// ReadPause returns the values of PauseFlags.
func ReadPause(c *cli.Context) (p pauseOptions, err error) {
	p.Reason, p.By = c.String("reason"), flags.ReadBy(c)
	if p.Until, err = flags.ReadTime(c, "until"); err != nil {
		return p, err
	}
	p.Resume, err = flags.ReadEnum[carillonv1.CatchUp](c, "resume")
	return p, err
}

// PauseCommand declares the pause command.
func PauseCommand() *cmd.Command {
	return &cmd.Command{
		Name: "pause", Usage: "Manage rules that pause jobs by label",
		Description: "A pause rule pauses every job that has all of the rule's labels, including jobs created later, until the rule\n" +
			"is deleted. Running executions continue. Jobs, queues and tenants also have their own pause commands.",
		Examples: `# Pause the jobs that use a database, then resume them.
			carillon pause create --id db-upgrade --label db=orders
			carillon pause delete db-upgrade`,
		Subcommands: []*cmd.Command{
			{
				Name: "create", Usage: "Create a rule that pauses all jobs with the given labels",
				Examples: `# Pause the jobs labelled db=orders for two hours.
					carillon pause create --id db-upgrade --label db=orders --until 2h`,
				Flags: append([]flags.Flag{
					flags.String("id", "`ID` of the rule (default: random)"),
					flags.Labels("Pause jobs with this label: `KEY=VALUE`, or KEY for any value; repeatable"),
					flags.Bool("all-tenants", "Apply the rule to all tenants instead of only --tenant"),
				}, PauseFlags...),
				Action: cmd.Remote(createPauseRule),
			},
			{
				Name: "get", Usage: "Show a pause rule", ArgsUsage: "ID",
				Examples: `# Show the rule db-upgrade.
					carillon pause get db-upgrade`,
				Action: cmd.Remote(getPauseRule),
			},
			{
				Name: "list", Usage: "List the pause rules of all tenants",
				Examples: `# See which pause rules exist.
					carillon pause list`,
				Flags:  []flags.Flag{flags.Limit},
				Action: cmd.Remote(listPauseRules),
			},
			{
				Name: "delete", Usage: "Delete a pause rule and resume the jobs that it paused", ArgsUsage: "ID",
				Examples: `# End the pause and run each job's latest missed occurrence.
					carillon pause delete db-upgrade --rule latest`,
				Flags:  []flags.Flag{PauseRuleFlag, flags.ExpectedVersion},
				Action: cmd.Remote(deletePauseRule),
			},
		},
	}
}

func createPauseRule(ctx context.Context, c *cmd.Call) error {
	opts, err := ReadPause(c.Context)
	if err != nil {
		return err
	}
	if !c.IsSet("label") {
		return c.Usagef("--label is missing: a pause rule needs at least one label")
	}
	rule := &carillonv1.PauseRule{
		Id: c.String("id"), Tenant: c.Tenant, Label: c.StringSlice("label"), Reason: opts.Reason, PausedBy: opts.By,
		Until: opts.Until, ResumeRule: opts.Resume,
	}
	if c.Bool("all-tenants") {
		rule.Tenant = ""
	}
	res, err := c.Client.CreatePauseRule(ctx, &carillonv1.CreatePauseRuleRequest{Rule: rule})
	if err != nil {
		return err
	}
	return showPauseRule(c, res.GetRule(), res.GetPendingShards())
}

func showPauseRule(c *cmd.Call, r *carillonv1.PauseRule, pending []uint32) error {
	return c.Print.Change(r, [][]string{
		{"id", r.GetId()}, {"tenant", orAll(r.GetTenant())}, {"labels", strings.Join(r.GetLabel(), " ")},
		{"reason", cell.OrDash(r.GetReason())}, {"paused by", cell.OrDash(r.GetPausedBy())}, {"until", cell.Time(r.GetUntil())},
		{"resume rule", cell.EnumOrDash(r.GetResumeRule())}, {"over", fmt.Sprint(r.GetOver())}, {"created", cell.Time(r.GetCreateTime())},
		{"version", fmt.Sprint(r.GetVersion())},
	}, pending)
}

func orAll(tenant string) string { return cmp.Or(tenant, "(all)") }

// PauseRows returns the rows that describe a pause, apart from its reason.
func PauseRows(by string, until *timestamppb.Timestamp, rule carillonv1.CatchUp) [][]string {
	return [][]string{{"paused by", cell.OrDash(by)}, {"paused until", cell.Time(until)}, {"resume rule", cell.EnumOrDash(rule)}}
}

func getPauseRule(ctx context.Context, c *cmd.Call) error {
	rule, err := c.Client.GetPauseRule(ctx, &carillonv1.GetPauseRuleRequest{Id: c.Args().First()})
	if err != nil {
		return err
	}
	return showPauseRule(c, rule, nil)
}

func listPauseRules(ctx context.Context, c *cmd.Call) error {
	rules := c.Client.ListPauseRules(ctx, &carillonv1.ListPauseRulesRequest{PageSize: c.PageSize()})
	header := []string{"ID", "TENANT", "LABELS", "REASON", "PAUSED BY", "UNTIL", "RESUME RULE", "OVER"}
	return cmd.List(c, "rules", rules, header, func(r *carillonv1.PauseRule) []string {
		return []string{
			r.GetId(), orAll(r.GetTenant()), strings.Join(r.GetLabel(), " "), cell.OrDash(cell.FirstLine(r.GetReason())),
			cell.OrDash(r.GetPausedBy()), cell.Time(r.GetUntil()), cell.EnumOrDash(r.GetResumeRule()), fmt.Sprint(r.GetOver()),
		}
	})
}

func deletePauseRule(ctx context.Context, c *cmd.Call) error {
	rule, err := flags.ReadEnum[carillonv1.CatchUp](c.Context, "rule")
	if err != nil {
		return err
	}
	res, err := c.Client.DeletePauseRule(ctx, &carillonv1.DeletePauseRuleRequest{
		Id: c.Args().First(), ExpectedVersion: c.Uint64("expected-version"), ResumeRule: rule,
	})
	if err != nil {
		return err
	}
	return c.Print.Change(res, [][]string{{"deleted", c.Args().First()}}, res.GetPendingShards())
}
