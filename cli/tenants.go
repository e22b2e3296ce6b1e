package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) tenantsCommand() *cli.Command {
	return &cli.Command{
		Name: "tenants", Usage: "Manage tenant settings, quotas and pauses",
		Description: "Jobs can use any tenant name without creating the tenant first. Create a tenant only to give it settings.",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{
				Name: "create", Usage: "Create settings for a tenant", ArgsUsage: "NAME",
				Flags: slices.Concat(pausedFlags(), []cli.Flag{weightFlag(), rateFlag()}, quotaFlags(), settingsFlags()),
			}, p.createTenant),
			p.clientCommand(cli.Command{Name: "get", Usage: "Show a tenant's settings and quota usage", ArgsUsage: "NAME"}, p.getTenant),
			p.clientCommand(cli.Command{
				Name: "list", Usage: "List tenants that have settings", Flags: []cli.Flag{limitFlag()},
			}, p.listTenants),
			p.clientCommand(cli.Command{
				Name: "update", Usage: "Update selected settings of a tenant", ArgsUsage: "NAME",
				Flags: slices.Concat([]cli.Flag{expectedFlag(), clearFlag(), weightFlag(), rateFlag()}, quotaFlags(), settingsFlags()),
			}, p.updateTenant),
			p.clientCommand(cli.Command{
				Name: "pause", Usage: "Pause a tenant: stop its jobs from firing and its executions from being delivered", ArgsUsage: "NAME",
				Flags: append(pauseFlags(), expectedFlag()),
			}, p.pauseTenant),
			p.clientCommand(cli.Command{
				Name: "resume", Usage: "Resume a paused tenant", ArgsUsage: "NAME", Flags: []cli.Flag{ruleFlag(), expectedFlag()},
			}, p.resumeTenant),
			p.clientCommand(cli.Command{
				Name: "delete", Usage: "Delete a tenant and all of its jobs, executions and history", ArgsUsage: "NAME",
				Flags: []cli.Flag{expectedFlag()},
			}, p.deleteTenant),
		},
	}
}

func (p *program) createTenant(ctx context.Context, c *call) (err error) {
	t := &carillonv1.Tenant{Name: c.Args().First(), Paused: c.Bool("paused")}
	if t.Paused {
		opts, err := readPause(c.Context)
		if err != nil {
			return err
		}
		t.PauseReason, t.PausedBy, t.PauseUntil, t.ResumeRule = opts.reason, opts.by, opts.until, opts.resume
	}
	if t.Retention, err = durationFlag(c.Context, "retention"); err != nil {
		return err
	}
	if t.Labels, err = pairsFlag(c.Context, "label"); err != nil {
		return err
	}
	if t.Weight, err = numberFlag(c.Context, "weight"); err != nil {
		return err
	}
	if t.StartRate, err = readRate(c.Context, "rate"); err != nil {
		return err
	}
	var quota carillonv1.TenantPatch
	if err = readQuota(c.Context, &quota); err != nil {
		return err
	}
	t.MaxPendingJobs, t.MaxReadyExecutions, t.MaxStoredBytes = quota.GetMaxPendingJobs(), quota.GetMaxReadyExecutions(), quota.GetMaxStoredBytes()
	res, err := c.client.CreateTenant(ctx, &carillonv1.CreateTenantRequest{Tenant: t})
	if err != nil {
		return withUpdateHint(c, "tenants", err)
	}
	return p.showTenant(c, res.GetTenant(), res.GetPendingShards())
}

func (p *program) showTenant(c *call, t *carillonv1.Tenant, pending []uint32) error {
	err := c.print.message(t, func() [][]string {
		rows := [][]string{{"name", t.GetName()}, {"paused", pausedText(t.GetPaused(), t.GetPauseReason())}}
		if t.GetPaused() {
			rows = append(rows, pausedRows(t.GetPausedBy(), t.GetPauseUntil(), t.GetResumeRule())...)
		}
		return slices.Concat(rows, [][]string{
			{"deleting", fmt.Sprint(t.GetDeleting())}, {"retention", length(t.GetRetention())},
			{"weight", fmt.Sprint(max(t.GetWeight(), 1))}, {"start rate", rateText(t.GetStartRate())},
		}, quotaRows(t), [][]string{
			{"labels", orDash(pairsText(t.GetLabels()))}, {"version", fmt.Sprint(t.GetVersion())},
			{"created", instant(t.GetCreateTime())}, {"updated", instant(t.GetUpdateTime())},
		})
	})
	if err != nil {
		return err
	}
	return p.printPending(pending)
}

func (p *program) getTenant(ctx context.Context, c *call) error {
	t, err := c.client.GetTenant(ctx, &carillonv1.GetTenantRequest{Name: c.Args().First()})
	if err != nil {
		return withCreateHint(c, "tenants", err)
	}
	return p.showTenant(c, t, nil)
}

func (p *program) listTenants(ctx context.Context, c *call) error {
	tenants := c.client.ListTenants(ctx, &carillonv1.ListTenantsRequest{PageSize: pageSize(c.Int("limit"))})
	header := []string{"NAME", "PAUSED", "DELETING", "RETENTION", "VERSION", "WEIGHT", "LIMITS"}
	more, err := list(c.print, "tenants", tenants, c.Int("limit"), header, func(t *carillonv1.Tenant) []string {
		return []string{
			t.GetName(), pausedText(t.GetPaused(), t.GetPauseReason()), fmt.Sprint(t.GetDeleting()),
			length(t.GetRetention()), fmt.Sprint(t.GetVersion()), fmt.Sprint(max(t.GetWeight(), 1)), tenantLimitsText(t),
		}
	})
	if err != nil {
		return err
	}
	return p.printTruncated(c, more)
}

func (p *program) updateTenant(ctx context.Context, c *call) (err error) {
	patch := &carillonv1.TenantPatch{}
	if patch.Retention, err = durationFlag(c.Context, "retention"); err != nil {
		return err
	}
	if patch.Labels, err = pairsFlag(c.Context, "label"); err != nil {
		return err
	}
	if patch.Weight, err = uint32Flag(c.Context, "weight"); err != nil {
		return err
	}
	if patch.StartRate, err = readRate(c.Context, "rate"); err != nil {
		return err
	}
	if err = readQuota(c.Context, patch); err != nil {
		return err
	}
	mask, err := settingsMask(c, "retention", "labels", "weight", "start_rate", "max_pending_jobs", "max_ready_executions", "max_stored_bytes")
	if err != nil {
		return err
	}
	return p.changeTenant(ctx, c, patch, mask)
}

func (p *program) pauseTenant(ctx context.Context, c *call) error {
	opts, err := readPause(c.Context)
	if err != nil {
		return err
	}
	patch := &carillonv1.TenantPatch{
		Paused: new(true), PauseReason: &opts.reason, PausedBy: &opts.by, PauseUntil: opts.until, ResumeRule: &opts.resume,
	}
	return p.changeTenant(ctx, c, patch, pauseMask())
}

func (p *program) resumeTenant(ctx context.Context, c *call) error {
	patch := &carillonv1.TenantPatch{Paused: new(false)}
	rule, err := catchUpFlag(c.Context, "rule")
	if err != nil {
		return err
	}
	if c.IsSet("rule") {
		patch.ResumeRule = &rule
	}
	return p.changeTenant(ctx, c, patch, nil)
}

func (p *program) changeTenant(
	ctx context.Context, c *call, patch *carillonv1.TenantPatch, mask *fieldmaskpb.FieldMask,
) error {
	res, err := c.client.UpdateTenant(ctx, &carillonv1.UpdateTenantRequest{
		Name: c.Args().First(), Tenant: patch, UpdateMask: mask, ExpectedVersion: c.Uint64("expected-version"),
	})
	if err != nil {
		return withCreateHint(c, "tenants", err)
	}
	return p.showTenant(c, res.GetTenant(), res.GetPendingShards())
}

func (p *program) deleteTenant(ctx context.Context, c *call) error {
	task, err := c.client.DeleteTenant(ctx, &carillonv1.DeleteTenantRequest{
		Name: c.Args().First(), ExpectedVersion: c.Uint64("expected-version"),
	})
	return p.showTask(c, "deleted", task, err)
}
