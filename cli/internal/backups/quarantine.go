package backups

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/connection"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// releaseProgressEvery is how often 'backup release' checks on a release that is still running.
const releaseProgressEvery = time.Second

func quarantineCommands() []*cmd.Command {
	until := flags.Time("until", "`TIME` at which the old cluster stopped (RFC 3339, or an offset such as -2h)").DefaultText("now")
	release := &cmd.Command{
		Name: "release", Usage: "End the quarantine of a restored cluster, so that jobs fire again",
		Description: "The old cluster may already have run the executions that were ready or running at the recovery point, and the work that fell\n" +
			"due up to --until. With --as dead-letters, such executions become dead letters with the reason 'restored', and\n" +
			"the occurrences of recurring jobs are recorded as skipped. With --as skip, all are recorded as skipped. With\n" +
			"--as run, they run as they would after an outage.\n\n" +
			"The release continues on the server if the command is interrupted. Repeat the command to wait for it again.",
		Examples: `# Show what a release would do.
			carillon backup release --dry-run
			# With the old cluster stopped, turn that work into dead letters and start firing.
			carillon backup release --yes
			# Run it all instead, which is safe if the jobs are idempotent.
			carillon backup release --as run --yes`,
		Flags: []flags.Flag{
			flags.String("as", "`MODE` for work that may have run: dead-letters, skip or run").Default("dead-letters"),
			until,
			flags.Bool("dry-run", "Show the work that would be affected, without releasing it"),
			flags.Bool("yes", "Confirm that every node of the old cluster is stopped"),
		},
		Action: cmd.Remote(releaseQuarantine), TimeoutPerRequest: true,
	}
	return []*cmd.Command{
		{
			Name: "status", Usage: "Show the quarantine of a restored cluster and the work that fell due since its recovery point",
			Examples: `# Count the work that the old cluster may have run since the backup.
				carillon backup status
				# Count only the work that was due when the old cluster stopped.
				carillon backup status --until 2026-03-08T09:30:00Z`,
			Flags:  []flags.Flag{until},
			Action: cmd.Remote(quarantineStatus),
		},
		release,
	}
}

func quarantineStatus(ctx context.Context, c *cmd.Call) error {
	until, err := flags.ReadTime(c.Context, "until")
	if err != nil {
		return err
	}
	status, err := c.Client.GetQuarantine(ctx, &carillonv1.GetQuarantineRequest{Until: until})
	if err != nil {
		return err
	}
	return showQuarantine(c, status)
}

// releaseQuarantine previews a release and, with --yes, runs it. The timeout applies to each request.
func releaseQuarantine(ctx context.Context, c *cmd.Call) error {
	as, err := flags.ReadEnum[carillonv1.ReleaseMode](c.Context, "as")
	if err != nil {
		return err
	}
	mode := cmp.Or(as, carillonv1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS)
	until, err := flags.ReadTime(c.Context, "until")
	if err != nil {
		return err
	}
	status, err := c.Client.GetQuarantine(ctx, &carillonv1.GetQuarantineRequest{Until: until})
	if err != nil {
		return err
	}
	isWaiting := status.GetQuarantine().GetState() == carillonv1.QuarantineState_QUARANTINE_STATE_QUARANTINED
	releases := c.Bool("yes") && !c.Bool("dry-run")
	if !releases || isWaiting && !c.Print.JSON { // with -o json, standard output has only one document
		if err := showQuarantine(c, status); err != nil {
			return err
		}
	}
	if isWaiting {
		if err := c.Print.Notef("%s", releaseEffects[mode]); err != nil {
			return err
		}
	}
	switch {
	case c.Bool("dry-run"):
		return nil
	case !releases:
		return c.Usagef("nothing was released; make sure that every node of the old cluster is stopped, then repeat the command with --yes")
	}
	q, err := runRelease(ctx, c, &carillonv1.ReleaseQuarantineRequest{Mode: mode, Until: until, OldClusterStopped: true})
	if err != nil {
		return err
	}
	return showQuarantine(c, &carillonv1.GetQuarantineResponse{Quarantine: q})
}

var releaseEffects = map[carillonv1.ReleaseMode]string{
	carillonv1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS: "A release makes these executions and one-shot jobs dead letters, " +
		"skips the due occurrences of recurring jobs, and stops backfills and requeues.",
	carillonv1.ReleaseMode_RELEASE_MODE_SKIP: "A release skips all of this work, and stops backfills and requeues.",
	carillonv1.ReleaseMode_RELEASE_MODE_RUN: "A release runs this work, even if the old cluster has already run it. " +
		"Catch-up policies and start deadlines apply. At-most-once jobs become dead letters or are skipped instead.",
}

// runRelease begins a release and waits until it has finished.
func runRelease(ctx context.Context, c *cmd.Call, req *carillonv1.ReleaseQuarantineRequest) (*carillonv1.Quarantine, error) {
	q, err := c.Client.ReleaseQuarantine(ctx, req)
	for err == nil && q.GetState() == carillonv1.QuarantineState_QUARANTINE_STATE_RELEASING {
		if err := c.Print.Notef("Released %d of %d shards; %d executions and %d recurring jobs so far.",
			q.GetShards()-q.GetQuarantinedShards(), q.GetShards(), q.GetExecutions(), q.GetRecurringJobs()); err != nil {
			return nil, err
		}
		if connection.Sleep(ctx, releaseProgressEvery) != nil {
			return nil, fmt.Errorf("%w; the release continues on the server, see 'carillon backup status'", ctx.Err())
		}
		var status *carillonv1.GetQuarantineResponse
		status, err = c.Client.GetQuarantine(ctx, &carillonv1.GetQuarantineRequest{})
		q = status.GetQuarantine()
	}
	return q, err
}

// showQuarantine prints a cluster's state, its due work if that was counted, and what to do next.
func showQuarantine(c *cmd.Call, status *carillonv1.GetQuarantineResponse) error {
	if err := c.Print.Message(status, quarantineRows(status)); err != nil || c.Print.JSON {
		return err
	}
	if status.GetTotal() != nil {
		if err := c.Print.Table(dueWorkRows(status)); err != nil {
			return err
		}
	}
	if status.GetSuspended() > 0 {
		c.Print.Warnf("suspended executions have lost the signals that were sent after the recovery point, so send those again after the release; " +
			"'carillon executions list --suspended' shows what each tenant's executions wait for")
	}
	switch q := status.GetQuarantine(); {
	case status.GetQueuesIncomplete():
		return c.Print.Notef("Counting stopped early. Numbers with a + are lower bounds, and queues may be missing.")
	case q.GetState() == carillonv1.QuarantineState_QUARANTINE_STATE_RELEASING && q.GetWaitingShards() > 0:
		return c.Print.Notef("The release has not begun in %d of the shards. Run 'carillon backup release --as %s --yes' again.",
			q.GetWaitingShards(), statename.Of(q.GetMode()))
	case q.GetMode() == carillonv1.ReleaseMode_RELEASE_MODE_DEAD_LETTERS && q.GetExecutions() > 0:
		return c.Print.Notef("Use 'carillon dead-letters list --reason restored' in each tenant to review the dead letters, " +
			"then requeue or purge them.")
	}
	return nil
}

func quarantineRows(status *carillonv1.GetQuarantineResponse) [][]string {
	q := status.GetQuarantine()
	if q.GetState() == carillonv1.QuarantineState_QUARANTINE_STATE_NONE {
		return [][]string{{"state", "not restored from a backup"}}
	}
	rows := [][]string{
		{"state", statename.Of(q.GetState())},
		{"recovery point", cell.Time(q.GetBackupTime())},
		{"restored", cell.Time(q.GetRestoreTime())},
		{"shards in quarantine", fmt.Sprintf("%d of %d", q.GetQuarantinedShards(), q.GetShards())},
		{"work due until", cell.Time(q.GetUntil())},
	}
	if n := status.GetSuspended(); n > 0 {
		rows = append(rows, []string{"suspended executions", fmt.Sprint(n)})
	}
	if q.GetMode() == carillonv1.ReleaseMode_RELEASE_MODE_UNSPECIFIED {
		return append(rows, []string{"backfills and requeues", fmt.Sprint(status.GetUnfinishedTasks())})
	}
	rows = append(rows, []string{"released as", statename.Of(q.GetMode())})
	executions := "dead letters"
	switch q.GetMode() {
	case carillonv1.ReleaseMode_RELEASE_MODE_RUN:
		rows = append(rows, []string{"leases returned, and at-most-once dead letters", fmt.Sprint(q.GetExecutions())})
		if n := q.GetOccurrences(); n > 0 {
			rows = append(rows, []string{"at-most-once occurrences skipped", fmt.Sprint(n)})
		}
		return rows
	case carillonv1.ReleaseMode_RELEASE_MODE_SKIP:
		executions = "executions skipped"
	default:
	}
	return append(rows,
		[]string{executions, fmt.Sprint(q.GetExecutions())},
		[]string{"occurrences skipped", fmt.Sprint(q.GetOccurrences())},
		[]string{"recurring jobs affected", fmt.Sprint(q.GetRecurringJobs())},
		[]string{"backfills and requeues stopped", fmt.Sprint(q.GetStoppedTasks())})
}

// dueWorkRows returns the table of due work, between empty lines. A + marks a lower bound.
func dueWorkRows(status *carillonv1.GetQuarantineResponse) [][]string {
	row := func(name string, w *carillonv1.DueWork, moreExecutions, moreJobs bool) []string {
		return []string{
			name, cell.Count(w.GetReady(), moreExecutions), cell.Count(w.GetHeld(), moreExecutions), cell.Count(w.GetLeased(), moreExecutions),
			cell.Count(w.GetRetrying(), moreExecutions), cell.Count(w.GetOneShotJobs(), moreJobs), cell.Count(w.GetRecurringJobs(), moreJobs),
		}
	}
	rows := [][]string{nil, {"QUEUE", "READY", "HELD", "RUNNING", "RETRYING", "ONE-SHOT JOBS", "RECURRING JOBS"}}
	for _, w := range status.GetQueues() {
		rows = append(rows, row(w.GetQueue(), w, status.GetQueuesIncomplete(), status.GetQueuesIncomplete()))
	}
	return append(rows, row("(total)", status.GetTotal(), false, status.GetJobsIncomplete()), nil)
}
