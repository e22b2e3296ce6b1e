package cli

import (
	"context"
	"fmt"
	"os"
	"os/user"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// pauseFlags returns the flags that describe a pause.
func pauseFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "reason", Usage: "`TEXT` that records the reason for the pause"},
		&cli.StringFlag{Name: "by", Usage: "`NAME` of the person who pauses, for the record", DefaultText: "user@host"},
		&cli.StringFlag{
			Name: "until", Usage: "Resume automatically at this `TIME`, or after a duration such as 36h", DefaultText: "until resumed",
		},
		&cli.StringFlag{
			Name: "resume", DefaultText: "each job's catch-up policy",
			Usage: "Catch-up `POLICY` for occurrences missed during the pause: none, latest or all",
		},
	}
}

// ruleFlag returns --rule, which overrides the catch-up policy when a pause ends.
func ruleFlag() cli.Flag {
	return &cli.StringFlag{
		Name: "rule", Usage: "Catch-up `POLICY` for occurrences missed during the pause: none, latest or all", DefaultText: "the policy set when pausing",
	}
}

// pauseOptions holds the values of pauseFlags.
type pauseOptions struct {
	reason, by string
	until      *timestamppb.Timestamp
	resume     carillonv1.CatchUp
}

func readPause(c *cli.Context) (p pauseOptions, err error) {
	p.reason, p.by = c.String("reason"), byFlag(c)
	if p.until, err = instantFlag(c, "until"); err != nil {
		return p, err
	}
	p.resume, err = catchUpFlag(c, "resume")
	return p, err
}

func catchUpFlag(c *cli.Context, name string) (carillonv1.CatchUp, error) {
	rule, err := parseEnum(c, name, "CATCH_UP_", carillonv1.CatchUp_value)
	return carillonv1.CatchUp(rule), err
}

// byFlag returns the value of --by, which defaults to the current user and host.
func byFlag(c *cli.Context) string {
	if c.IsSet("by") {
		return c.String("by")
	}
	return whoAmI()
}

// whoAmI returns user@host, omitting a part that cannot be determined.
func whoAmI() string {
	var parts []string
	if u, err := user.Current(); err == nil {
		parts = append(parts, u.Username)
	}
	if host, err := os.Hostname(); err == nil {
		parts = append(parts, host)
	}
	return strings.Join(parts, "@")
}

func (p *program) pauseCommand() *cli.Command {
	return &cli.Command{
		Name: "pause", Usage: "Manage rules that pause jobs by label",
		Description: "A pause rule pauses every job that has all of the rule's labels, including jobs created later, until the rule\n" +
			"is deleted. Running executions continue. Jobs, queues and tenants also have their own pause commands.",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{
				Name: "create", Usage: "Create a rule that pauses all jobs with the given labels",
				Flags: append([]cli.Flag{
					&cli.StringFlag{Name: "id", Usage: "`ID` of the rule (default: random)"},
					&cli.StringSliceFlag{Name: "label", Usage: "Pause jobs with this label: `KEY=VALUE`, or KEY for any value; repeatable"},
					&cli.BoolFlag{Name: "all-tenants", Usage: "Apply the rule to all tenants instead of only --tenant"},
				}, pauseFlags()...),
			}, p.createPauseRule),
			p.clientCommand(cli.Command{Name: "get", Usage: "Show a pause rule", ArgsUsage: "ID"}, p.getPauseRule),
			p.clientCommand(cli.Command{
				Name: "list", Usage: "List the pause rules of all tenants", Flags: []cli.Flag{limitFlag()},
			}, p.listPauseRules),
			p.clientCommand(cli.Command{
				Name: "delete", Usage: "Delete a pause rule and resume the jobs that it paused", ArgsUsage: "ID",
				Flags: []cli.Flag{ruleFlag(), expectedFlag()},
			}, p.deletePauseRule),
		},
	}
}

func (p *program) createPauseRule(ctx context.Context, c *call) error {
	opts, err := readPause(c.Context)
	if err != nil {
		return err
	}
	if !c.IsSet("label") {
		return usage(c.Context, "--label is missing: a pause rule needs at least one label")
	}
	rule := &carillonv1.PauseRule{
		Id: c.String("id"), Tenant: c.tenant, Label: c.StringSlice("label"), Reason: opts.reason, PausedBy: opts.by,
		Until: opts.until, ResumeRule: opts.resume,
	}
	if c.Bool("all-tenants") {
		rule.Tenant = ""
	}
	res, err := c.client.CreatePauseRule(ctx, &carillonv1.CreatePauseRuleRequest{Rule: rule})
	if err != nil {
		return err
	}
	return p.showPauseRule(c, res.GetRule(), res.GetPendingShards())
}

func (p *program) showPauseRule(c *call, r *carillonv1.PauseRule, pending []uint32) error {
	err := c.print.message(r, func() [][]string {
		return [][]string{
			{"id", r.GetId()}, {"tenant", orAll(r.GetTenant())}, {"labels", strings.Join(r.GetLabel(), " ")},
			{"reason", orDash(r.GetReason())}, {"paused by", orDash(r.GetPausedBy())}, {"until", instant(r.GetUntil())},
			{"resume rule", ruleText(r.GetResumeRule())}, {"over", fmt.Sprint(r.GetOver())}, {"created", instant(r.GetCreateTime())},
			{"version", fmt.Sprint(r.GetVersion())},
		}
	})
	if err != nil {
		return err
	}
	return p.printPending(pending)
}

func orAll(tenant string) string {
	if tenant == "" {
		return "(all)"
	}
	return tenant
}

// pausedRows returns the rows that describe a pause, apart from its reason.
func pausedRows(by string, until *timestamppb.Timestamp, rule carillonv1.CatchUp) [][]string {
	return [][]string{{"paused by", orDash(by)}, {"paused until", instant(until)}, {"resume rule", ruleText(rule)}}
}

// ruleText formats the catch-up policy of a pause.
func ruleText(rule carillonv1.CatchUp) string {
	if rule == carillonv1.CatchUp_CATCH_UP_UNSPECIFIED {
		return "-"
	}
	return enum(rule, "CATCH_UP_")
}

func (p *program) getPauseRule(ctx context.Context, c *call) error {
	rule, err := c.client.GetPauseRule(ctx, &carillonv1.GetPauseRuleRequest{Id: c.Args().First()})
	if err != nil {
		return err
	}
	return p.showPauseRule(c, rule, nil)
}

func (p *program) listPauseRules(ctx context.Context, c *call) error {
	rules := c.client.ListPauseRules(ctx, &carillonv1.ListPauseRulesRequest{PageSize: pageSize(c.Int("limit"))})
	header := []string{"ID", "TENANT", "LABELS", "REASON", "PAUSED BY", "UNTIL", "RESUME RULE", "OVER"}
	more, err := list(c.print, "rules", rules, c.Int("limit"), header, func(r *carillonv1.PauseRule) []string {
		return []string{
			r.GetId(), orAll(r.GetTenant()), strings.Join(r.GetLabel(), " "), orDash(firstLine(r.GetReason())),
			orDash(r.GetPausedBy()), instant(r.GetUntil()), ruleText(r.GetResumeRule()), fmt.Sprint(r.GetOver()),
		}
	})
	if err != nil {
		return err
	}
	return p.printTruncated(c, more)
}

func (p *program) deletePauseRule(ctx context.Context, c *call) error {
	rule, err := catchUpFlag(c.Context, "rule")
	if err != nil {
		return err
	}
	res, err := c.client.DeletePauseRule(ctx, &carillonv1.DeletePauseRuleRequest{
		Id: c.Args().First(), ExpectedVersion: c.Uint64("expected-version"), ResumeRule: rule,
	})
	if err != nil {
		return err
	}
	err = c.print.message(res, func() [][]string { return [][]string{{"deleted", c.Args().First()}} })
	if err != nil {
		return err
	}
	return p.printPending(res.GetPendingShards())
}

// previewResume prints what resuming a job would do.
func (p *program) previewResume(ctx context.Context, c *call, rule carillonv1.CatchUp) error {
	res, err := c.client.PreviewResume(ctx, &carillonv1.PreviewResumeRequest{
		Id: c.Args().First(), Tenant: c.tenant, ResumeRule: rule,
	})
	if err != nil {
		return err
	}
	return c.print.message(res, func() [][]string {
		rows := [][]string{{"would run", fmt.Sprint(res.GetFired())}, {"ready", fmt.Sprint(res.GetHeld())}}
		for _, skipped := range res.GetSkipped() {
			rows = append(rows, []string{whyText(skipped.GetWhy()), fmt.Sprint(skipped.GetCount())})
		}
		if res.GetIsMore() {
			rows = append(rows, []string{"more", "yes: there are more than were counted"})
		}
		if len(res.GetStoppedBy()) > 0 {
			rows = append(rows, []string{"still stopped by", strings.Join(res.GetStoppedBy(), ", ")})
		}
		return rows
	})
}

// whyText formats the reason why occurrences were skipped, using the same words as the table of occurrences.
func whyText(why string) string { return strings.ReplaceAll(why, "_", " ") }
