package backups

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/undo"
	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/input"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/node/backup/restore"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func undeleteCommand() *cmd.Command {
	return &cmd.Command{
		Name: "undelete", Usage: "Bring deleted jobs back from a backup or an archive into the running cluster",
		Description: "It restores one tenant's missing jobs with their executions and history, and the tenant if that was deleted.\n" +
			"It never overwrites a job. Work that may have run since becomes dead letters with the reason restored.\n\n" +
			"Without --yes it only shows the plan. It can be interrupted and repeated. The exit code is 1 if anything could not be\n" +
			"brought back. The backup is loaded into an encrypted temporary store.",
		Examples: `# See what undoing a bulk delete would do.
			carillon backup undelete --from s3://backups/prod --at 2026-01-31T09:00:00Z --prefix invoice- --dry-run

			# Bring back a whole tenant from a full backup.
			carillon backup undelete --from /backups/2026-01-31 --tenant acme --yes`,
		Sections: []cmd.Section{{Heading: cmd.Common, Names: "from at prefix queue label all dry-run"}},
		Flags: append(backupSourceFlags(), atFlag,
			flags.String("queue", "Select the jobs in this `QUEUE`"),
			flags.Labels("Select by this label of the job: `KEY=VALUE`, or KEY for any value; repeatable"),
			flags.String("prefix", "Select by this `PREFIX` of the job's ID"),
			flags.Bool("all", "Select all jobs of the tenant, which is the default"),
			flags.String("temp-dir", "`DIRECTORY` for the temporary store, with room for all shards").DefaultText("$TMPDIR or /tmp"),
			flags.Bool("dry-run", "Only show the plan"),
			flags.Bool("yes", "Carry out the plan"),
			flags.Bool("other-cluster", "Do not ask for confirmation if the backup is of another cluster"),
			flags.Bool("allow-unencrypted", "Copy the jobs of a cluster that was encrypted at rest into one that is not"),
		),
		Action: cmd.Remote(undelete), Timeout: backupRequestTimeout, TimeoutPerRequest: true,
	}
}

// undeleteReport is the output of backup undelete.
type undeleteReport struct {
	RecoveryPoint time.Time `json:"recoveryPoint"`
	Tenant        string    `json:"tenant"`
	DryRun        bool      `json:"dryRun"`
	// Incomplete means that an error or an interruption ended the command early.
	Incomplete bool `json:"incomplete"`
	undo.Report
}

func undelete(ctx context.Context, c *cmd.Call) error {
	if c.Bool("all") && slices.ContainsFunc([]string{"queue", "label", "prefix"}, c.IsSet) {
		return c.Usagef("--all and filters cannot be used together")
	}
	read, source, err := openReadable(ctx, c)
	if err != nil {
		return err
	}
	// Loading can take long, so the address and the role are checked first.
	if _, err := c.Client.UndeleteJobs(ctx, &carillonv1.UndeleteJobsRequest{Tenant: c.Tenant, DryRun: true}); err != nil {
		return err
	}
	applies := c.Bool("yes") && !c.Bool("dry-run")
	if err := checkPlaintextUndelete(ctx, c, source.ReadControl); err != nil {
		return err
	}
	if err := confirmOtherCluster(ctx, c, source.Description().ClusterID, applies); err != nil {
		return err
	}
	progress := newPercentage(c.Print.Notices, "reading")
	clearProgress := sync.OnceFunc(func() { progress.bar.Clear() })
	defer clearProgress()
	options := restore.ReadOptions{TempDir: c.String("temp-dir"), OnFatal: exitOnStoreFailure(c.Print.Notices), Progress: progress.set}
	return read(options, func(shards []undo.Shard) error {
		clearProgress()
		report := &undeleteReport{RecoveryPoint: source.Description().Time, Tenant: c.Tenant}
		if !applies || !c.Print.JSON { // with -o json, standard output has only one document
			if err := report.run(ctx, c, shards, true); err != nil {
				return err
			}
		}
		if applies {
			if err := report.run(ctx, c, shards, false); err != nil {
				return err
			}
		}
		return report.conclude(c)
	})
}

// confirmOtherCluster warns if the backup is not of the cluster that is called, and asks before its jobs are copied there. That cluster
// knows nothing of what they have done since, so it cannot keep them from running twice.
func confirmOtherCluster(ctx context.Context, c *cmd.Call, backupCluster string, applies bool) error {
	live, err := c.Client.GetCluster(ctx, &carillonv1.GetClusterRequest{})
	if err != nil || live.GetClusterId() == backupCluster {
		return err
	}
	c.Print.Warnf("the backup is of cluster %s, but this is cluster %s; unless it was restored from that one, check --from and --addr, "+
		"because the jobs could run in both", backupCluster, live.GetClusterId())
	switch {
	case !applies || c.Bool("other-cluster"):
		return nil
	case !input.IsTerminal(c.App.Reader):
		return c.Usagef("nothing was changed: standard input is not a terminal, so confirm with --other-cluster")
	}
	return flags.Confirm(ctx, c.App.Reader, c.Print.Err, "Type yes to copy the other cluster's jobs into this one: ", "yes")
}

type readShards func(restore.ReadOptions, func([]undo.Shard) error) error

// describedSource is a full backup, or a point in an archive.
type describedSource interface {
	Description() archive.Description
	ReadControl(ctx context.Context, fn func(*carillonv1.ControlRecord) error) error
}

// openReadable is openRestorable for a command that only reads the shards.
func openReadable(ctx context.Context, c *cmd.Call) (readShards, describedSource, error) {
	keys, err := backupKeys(c.Context)
	if err != nil {
		return nil, nil, err
	}
	full, continuous, err := openSource(c.Context, keys)
	if err != nil {
		return nil, nil, err
	}
	if full != nil {
		return func(o restore.ReadOptions, use func([]undo.Shard) error) error {
			return restore.ReadFull(ctx, full, o, use)
		}, full, full.CheckKey(ctx)
	}
	point, err := findRestorePoint(c.Context, continuous)
	if err != nil {
		return nil, nil, err
	}
	return func(o restore.ReadOptions, use func([]undo.Shard) error) error {
		return restore.ReadPoint(ctx, point, o, use)
	}, point, nil
}

// run makes the plan or carries it out, and prints the result.
func (r *undeleteReport) run(ctx context.Context, c *cmd.Call, shards []undo.Shard, isDryRun bool) (err error) {
	r.DryRun = isDryRun
	r.Report, err = undo.Run(ctx, liveCluster{c.Client}, shards, undo.Options{
		Filter: &carillonv1.JobFilter{Tenant: c.Tenant, Queue: c.String("queue"), Label: c.StringSlice("label"), IdPrefix: c.String("prefix")},
		DryRun: isDryRun, OnWait: func(id, reason string) { c.Print.Warnf("waiting for job %q: %s", id, reason) },
	})
	return r.finish(c, err)
}

// finish prints the result of a pass that ended with err, and returns the pass's error.
func (r *undeleteReport) finish(c *cmd.Call, err error) error {
	switch {
	case err != nil && r.DryRun:
		return exit.WithProgress(err, "nothing was changed")
	case err != nil:
		// A repeat counts the restored jobs as not missing, so this is the only report about them.
		r.Incomplete = true
		if printErr := r.print(c); printErr != nil {
			err = errors.Join(err, printErr)
		}
		r.warn(c)
		return exit.WithProgress(err, "%d jobs were restored; repeat the command to continue", r.Restored)
	case r.Selected == 0:
		return fmt.Errorf("no job of tenant %q matched at %s; check --tenant and the filters, and choose a recovery point before the deletion",
			r.Tenant, archive.FormatTime(r.RecoveryPoint.UnixMilli()))
	}
	return r.print(c)
}

func (r *undeleteReport) print(c *cmd.Call) error {
	if err := c.Print.Report(r, r.table()); err != nil || c.Print.JSON || len(r.Jobs) == 0 {
		return err
	}
	rows := [][]string{{}, {"JOB", "OUTCOME", "REASON"}}
	for _, job := range r.Jobs {
		rows = append(rows, []string{job.ID, job.Outcome, job.Reason})
	}
	return c.Print.Table(rows)
}

func (r *undeleteReport) table() [][]string {
	rows, tenant := [][]string{{}, {"RESULT"}}, r.Tenant
	if r.TenantRecreated {
		tenant += " (created again)"
	}
	if r.DryRun {
		rows = [][]string{{"PLAN"}}
	} else if r.Incomplete {
		rows = [][]string{{}, {"PARTIAL RESULT"}}
	}
	return append(rows, [][]string{
		{"recovery point", cell.Time(timestamppb.New(r.RecoveryPoint))}, {"tenant", tenant}, {"jobs selected", fmt.Sprint(r.Selected)},
		{"restored", fmt.Sprint(r.Restored)}, {"not missing", fmt.Sprint(r.Present)}, {"recreated, left alone", fmt.Sprint(r.Recreated)},
		{"finished and expired", fmt.Sprint(r.Expired)}, {"still being deleted", fmt.Sprint(r.Waiting)}, {"failed", fmt.Sprint(r.Failed)},
		{"pending executions", fmt.Sprint(r.Pending)}, {"held for review", fmt.Sprint(r.HeldForReview)}, {"history copied", fmt.Sprint(r.Copied)},
	}...)
}

// warn names the work that is left to the operator.
func (r *undeleteReport) warn(c *cmd.Call) {
	c.Print.Warnf("jobs, triggered executions and backfills that were created after %s are neither restored nor counted; "+
		"if the deletion began later than that, choose a later recovery point or submit them again", archive.FormatTime(r.RecoveryPoint.UnixMilli()))
	if r.HeldForReview > 0 && !r.DryRun {
		c.Print.Warnf("review the work that may have run, and requeue or purge it: carillon dead-letters list --reason restored %s",
			output.ShellWords("--tenant", r.Tenant))
	}
}

// conclude says what to do next, and returns the command's error.
func (r *undeleteReport) conclude(c *cmd.Call) error {
	r.warn(c)
	if r.Restored+r.Waiting+r.Failed == 0 {
		c.Print.Warnf("there is nothing to restore; if jobs are missing, choose a recovery point before their deletion")
	}
	switch {
	case r.DryRun && !c.Bool("dry-run"):
		return c.Usagef("nothing was changed; repeat the command with --yes to carry out this plan")
	case r.Failed > 0:
		return fmt.Errorf("%d of %d jobs cannot be brought back completely; the output names them", r.Failed, r.Selected)
	}
	return nil
}

// liveCluster implements undo.Cluster.
type liveCluster struct{ *client.Client }

func (l liveCluster) RecreateTenant(ctx context.Context, tenant *carillonv1.Tenant, isDryRun bool) (bool, error) {
	if _, err := l.GetTenant(ctx, &carillonv1.GetTenantRequest{Name: tenant.Name}); !errors.Is(err, client.ErrNotFound) {
		return false, err
	}
	if isDryRun {
		return true, nil
	}
	if _, err := l.CreateTenant(ctx, &carillonv1.CreateTenantRequest{Tenant: tenant}); err != nil {
		return false, fmt.Errorf("create tenant %q again: %w", tenant.Name, err)
	}
	return true, nil
}
