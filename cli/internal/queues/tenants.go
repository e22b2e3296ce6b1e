package queues

import (
	"context"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/selection"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// TenantsCommand declares the tenants command.
func TenantsCommand() *cmd.Command {
	return &cmd.Command{
		Name: "tenants", Usage: "Manage tenant settings, quotas and pauses",
		Description: "Jobs can use any tenant name without creating the tenant first. Create a tenant only to give it settings.",
		Examples: `# Give a tenant a quota, then check its usage.
			carillon tenants create acme --max-pending 100000
			carillon tenants get acme`,
		Subcommands: []*cmd.Command{
			{
				Name: "create", Usage: "Create settings for a tenant", ArgsUsage: "NAME",
				Examples: `# Give a tenant twice the default share of workers and a storage quota.
					carillon tenants create acme --weight 2 --max-stored 2GiB`,
				Flags:  slices.Concat(pausedFlags, tenantFields),
				Action: cmd.Remote(createTenant),
			},
			{
				Name: "get", Usage: "Show a tenant's settings and quota usage", ArgsUsage: "NAME",
				Examples: `# Show the settings and quota usage of the tenant acme.
					carillon tenants get acme`,
				Action: cmd.Remote(getTenant),
			},
			{
				Name: "list", Usage: "List tenants that have settings",
				Examples: `# List all tenants with settings as JSON.
					carillon tenants list --limit 0 -o json`,
				Flags:  []flags.Flag{flags.Limit},
				Action: cmd.Remote(listTenants),
			},
			{
				Name: "update", Usage: "Update selected settings of a tenant", ArgsUsage: "NAME",
				Examples: `# Set a rate limit and remove the storage quota.
					carillon tenants update acme --rate 50/s --clear max-stored`,
				Flags:  slices.Concat([]flags.Flag{flags.ExpectedVersion, clearFlag}, tenantFields),
				Action: cmd.Remote(updateTenant),
			},
			{
				Name: "pause", Usage: "Pause a tenant: stop its jobs from firing and its executions from being delivered", ArgsUsage: "NAME",
				Examples: `# Pause all jobs of the tenant acme.
					carillon tenants pause acme --reason 'account suspended'`,
				Flags:  append(PauseFlags, flags.ExpectedVersion),
				Action: cmd.Remote(pauseSettings("tenants", changeTenant)),
			},
			{
				Name: "resume", Usage: "Resume a paused tenant", ArgsUsage: "NAME",
				Examples: `# Resume and skip the missed occurrences.
					carillon tenants resume acme --rule none`,
				Flags:  []flags.Flag{PauseRuleFlag, flags.ExpectedVersion},
				Action: cmd.Remote(resumeSettings(changeTenant)),
			},
			{
				Name: "delete", Usage: "Delete a tenant and all of its jobs, executions and history", ArgsUsage: "NAME",
				Examples: `# Delete the tenant acme and wait up to ten minutes for its data to be removed.
					carillon tenants delete acme --timeout 10m`,
				Flags:  []flags.Flag{flags.ExpectedVersion},
				Action: cmd.Remote(deleteTenant),
			},
		},
	}
}

func createTenant(ctx context.Context, c *cmd.Call) error {
	t := &carillonv1.Tenant{Name: c.Args().First()}
	if err := readNew(c.Context, t, tenantFields); err != nil {
		return err
	}
	res, err := c.Client.CreateTenant(ctx, &carillonv1.CreateTenantRequest{Tenant: t})
	if err != nil {
		return withUpdateHint(c, "tenants", err)
	}
	return showTenant(c, res.GetTenant(), res.GetPendingShards())
}

func getTenant(ctx context.Context, c *cmd.Call) error {
	t, err := c.Client.GetTenant(ctx, &carillonv1.GetTenantRequest{Name: c.Args().First()})
	if err != nil {
		return withCreateHint(c, "tenants", err)
	}
	return showTenant(c, t, nil)
}

func listTenants(ctx context.Context, c *cmd.Call) error {
	tenants := c.Client.ListTenants(ctx, &carillonv1.ListTenantsRequest{PageSize: c.PageSize()})
	header := []string{"NAME", "PAUSED", "DELETING", "RETENTION", "VERSION", "WEIGHT", "LIMITS"}
	return cmd.List(c, "tenants", tenants, header, func(t *carillonv1.Tenant) []string {
		return []string{
			t.GetName(), pausedText(t.GetPaused(), t.GetPauseReason()), fmt.Sprint(t.GetDeleting()),
			cell.Duration(t.GetRetention()), fmt.Sprint(t.GetVersion()), fmt.Sprint(max(t.GetWeight(), 1)), tenantLimitsText(t),
		}
	})
}

func updateTenant(ctx context.Context, c *cmd.Call) error {
	patch := &carillonv1.TenantPatch{}
	mask, err := readPatch(c.Context, patch, tenantFields,
		"retention", "labels", "weight", "start_rate", "max_pending_jobs", "max_ready_executions", "max_stored_bytes")
	if err != nil {
		return err
	}
	return withCreateHint(c, "tenants", changeTenant(ctx, c, patch, mask))
}

func changeTenant(ctx context.Context, c *cmd.Call, patch *carillonv1.TenantPatch, mask *fieldmaskpb.FieldMask) error {
	res, err := c.Client.UpdateTenant(ctx, &carillonv1.UpdateTenantRequest{
		Name: c.Args().First(), Tenant: patch, UpdateMask: mask, ExpectedVersion: c.Uint64("expected-version"),
	})
	if err != nil {
		return err
	}
	return showTenant(c, res.GetTenant(), res.GetPendingShards())
}

func deleteTenant(ctx context.Context, c *cmd.Call) error {
	task, err := c.Client.DeleteTenant(ctx, &carillonv1.DeleteTenantRequest{
		Name: c.Args().First(), ExpectedVersion: c.Uint64("expected-version"),
	})
	return selection.ShowTask(c, "deleted", task, err)
}
