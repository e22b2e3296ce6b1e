package backups

import (
	"errors"
	"fmt"
	"io/fs"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/node/backup/restore"
)

// planFlags returns the flags of a restore onto several nodes.
func planFlags() []flags.Flag {
	const category = "Several nodes:"
	return []flags.Flag{
		flags.String("nodes", "Comma-separated `NAMES` of the nodes among which --write-plan divides an archive's shards").In(category),
		flags.String("write-plan", "Write the plan to a new `FILE` instead of restoring").In(category),
		flags.String("plan", "Restore one node's part of the plan in `FILE`; --from then only overrides its location").In(category),
		flags.String("name", "`NAME` of the node whose part of --plan to restore").In(category),
	}
}

// restoreForm is one way to call backup restore. Any of the flags in chosenBy selects it.
type restoreForm struct {
	chosenBy, requires, excludes []string
	run                          func(*cli.Context, *output.Printer) error
}

func runRestoreForm(c *cli.Context, print *output.Printer) error {
	form := restoreForm{requires: []string{"from", "data"}, run: restoreBackup}
	for _, other := range []restoreForm{
		{[]string{"write-plan", "nodes"}, []string{"from", "nodes", "write-plan"}, []string{"shards", "data", "data-encryption-key-file"}, writePlan},
		{[]string{"plan", "name"}, []string{"plan", "name", "data"}, []string{"shards", "at", "history", "nodes", "write-plan"}, restorePart},
	} {
		if i := slices.IndexFunc(other.chosenBy, c.IsSet); i >= 0 {
			form, form.chosenBy = other, other.chosenBy[i:]
		}
	}
	if i := slices.IndexFunc(form.excludes, c.IsSet); i >= 0 {
		return exit.Usagef(c, "--%s cannot be combined with --%s", form.excludes[i], form.chosenBy[0])
	}
	for _, name := range form.requires {
		switch {
		case c.IsSet(name):
		case form.chosenBy == nil:
			return exit.Usagef(c, "--%s is required", name)
		default:
			return exit.Usagef(c, "--%s is required with --%s", name, form.chosenBy[0])
		}
	}
	return form.run(c, print)
}

// openArchiveOfPlan opens the continuous archive that --from names.
func openArchiveOfPlan(c *cli.Context) (*archive.Continuous, error) {
	keys, err := backupKeys(c)
	if err != nil {
		return nil, err
	}
	full, continuous, err := openSource(c, keys)
	if full != nil {
		return nil, exit.Usagef(c, "a plan needs a continuous archive, but %s is a full backup; "+
			"restore it onto one node with --data, and start the other nodes with empty directories", c.String("from"))
	}
	return continuous, err
}

// writtenPlan is the output of --write-plan.
type writtenPlan struct {
	File string `json:"file"`
	ID   string `json:"id"`
	archive.RestorePlan
}

func writePlan(c *cli.Context, print *output.Printer) error {
	names, err := archive.ParseNodeNames(c.String("nodes"))
	if err != nil {
		return exit.Usagef(c, "--nodes: %s", err)
	}
	continuous, err := openArchiveOfPlan(c)
	if err != nil {
		return err
	}
	point, err := findRestorePoint(c, continuous)
	if err != nil {
		return err
	}
	plan := archive.RestorePlan{
		Format: archive.PlanFormat, Location: continuous.String(), Archive: point.ArchiveID, History: point.Catalog.History.ID,
		Time: time.UnixMilli(point.Plan.TimeMS).UTC(), Nodes: archive.AssignShards(point.Plan, names),
	}
	if !strings.HasPrefix(plan.Location, "s3://") {
		if plan.Location, err = filepath.Abs(plan.Location); err != nil {
			return err
		}
	}
	file := c.String("write-plan")
	if err := plan.Write(file); errors.Is(err, fs.ErrExist) {
		return fmt.Errorf("%s exists, and nodes may have been restored from it; delete it or name another file", file)
	} else if err != nil {
		return fmt.Errorf("write the plan: %w", err)
	}
	summary := [][]string{
		{"plan", plan.ID()}, {"file", file}, {"location", plan.Location}, {"history", plan.History},
		{"recovery point", archive.FormatTime(point.Plan.TimeMS)},
	}
	assignment := [][]string{nil, {"NODE", "SIZE", "SHARDS"}}
	for _, n := range plan.Nodes {
		assignment = append(assignment, []string{n.Name, cell.Size(uint64(n.Bytes)), shardList(n.Shards)})
	}
	if err := print.Report(writtenPlan{file, plan.ID(), plan}, summary, assignment); err != nil {
		return err
	}
	return explainPlan(print.Notices, file, plan)
}

func shardList(shards []uint32) string {
	if len(shards) == 0 {
		return "none"
	}
	return strings.Trim(fmt.Sprint(shards), "[]")
}

func explainPlan(print output.Notices, file string, plan archive.RestorePlan) error {
	lines := []string{
		"", "Next steps:",
		"  1. Copy the plan to each machine, and restore its part. Add the S3 flags that you used here,",
		"     and --encryption-key-file if the archive is encrypted. A cluster that was encrypted at rest needs --data-encryption-key-file.",
	}
	for _, n := range plan.Nodes {
		if len(n.Shards) == 0 {
			lines = append(lines, "       "+n.Name+" has no shard to restore, and starts with an empty directory")
		} else {
			lines = append(lines, "       carillon backup restore "+output.ShellWords("--plan", file, "--name", n.Name)+" --data DIR")
		}
	}
	return output.Lines(print.Err, append(lines,
		"  2. Stop every node of the old cluster.",
		"  3. Start the nodes in any order: "+serveCommand(plan, "NAME", "DIR"),
		"  4. Review and end the quarantine: carillon backup status, then carillon backup release"))
}

// serveCommand returns the command that starts a node of a plan, with placeholders for what the plan does not know.
func serveCommand(plan archive.RestorePlan, name, data string) string {
	var peers []string
	for _, n := range plan.Nodes {
		peers = append(peers, n.Name+"=HOST:PORT")
	}
	return "carillon serve " + output.ShellWords("--name", name, "--data", data, "--peers", strings.Join(peers, ",")) + " --cluster-secret-file FILE"
}

// restoredPart is the output of --plan.
type restoredPart struct {
	restoredBackup
	Plan string `json:"plan"`
	Node string `json:"node"`
}

func restorePart(c *cli.Context, print *output.Printer) error {
	began := time.Now()
	plan, err := archive.ReadRestorePlan(c.String("plan"))
	if err != nil {
		return exit.Usagef(c, "--plan: %s", err)
	}
	own, err := plan.Node(c.String("name"))
	if err != nil {
		return exit.Usagef(c, "--name: %s", err)
	}
	point, err := findPointOfPlan(c, plan)
	if err != nil {
		return err
	}
	report := restoredPart{restoredBackup{Data: c.String("data"), BackupID: plan.History, RecoveryPoint: plan.Time}, plan.ID(), own.Name}
	if len(own.Shards) > 0 {
		source, err := restore.Part(point, plan, own.Name)
		if err != nil {
			return err
		}
		progress := newPercentage(print.Notices, "restoring")
		report.Result, err = restore.Run(c.Context, source, restoreOptions(c, print, progress.set))
		progress.bar.Clear()
		if err != nil {
			return exit.WithProgress(err, "%d%% was restored; run the command again before starting a node on the directory", progress.shown)
		}
	}
	took := time.Since(began).Round(time.Millisecond)
	report.Seconds = took.Seconds()
	rows := [][]string{
		{"data directory", report.Data}, {"plan", report.Plan}, {"node", own.Name}, {"recovery point", archive.FormatTime(point.Plan.TimeMS)},
		{"control records", archive.FormatTime(point.ControlTime.UnixMilli())},
		{"shards", shardList(own.Shards)}, {"jobs", fmt.Sprint(report.Jobs)}, {"duration", cell.Rounded(took)},
	}
	if err := print.Report(report, append(rows, report.protectionRows()...)); err != nil {
		return err
	}
	return explainPart(print.Notices, plan, report)
}

// findPointOfPlan opens the plan's archive, at --from if that is set, and checks that the plan fits it.
func findPointOfPlan(c *cli.Context, plan archive.RestorePlan) (*restore.Point, error) {
	if !c.IsSet("from") && plan.Location == "" {
		return nil, exit.Usagef(c, "--from is required, because the plan has no location")
	}
	if !c.IsSet("from") {
		if err := c.Set("from", plan.Location); err != nil {
			return nil, err
		}
	}
	continuous, err := openArchiveOfPlan(c)
	if errors.Is(err, archive.ErrNoBackup) {
		return nil, fmt.Errorf("%w; if this machine has the archive elsewhere, add --from", err)
	} else if err != nil {
		return nil, err
	}
	if continuous.ID() != plan.Archive {
		return nil, fmt.Errorf("the plan is for archive %s, but %s holds archive %s; correct --from", plan.Archive, continuous, continuous.ID())
	}
	if err := errors.Join(c.Set("history", plan.History), c.Set("at", plan.Time.Format(time.RFC3339Nano))); err != nil {
		return nil, err
	}
	point, err := findRestorePoint(c, continuous)
	if err != nil {
		return nil, err
	}
	return point, plan.CheckMap(point.Plan.Map)
}

func explainPart(print output.Notices, plan archive.RestorePlan, r restoredPart) error {
	start := serveCommand(plan, r.Node, r.Data)
	if r.Shards == 0 {
		return print.Notef("The plan assigns no shard to %s, so nothing was written. Start it with an empty directory: %s", r.Node, start)
	}
	warnOfLostChanges(print, r.restoredBackup)
	if r.Violations > 0 {
		print.Warnf("these shards have %d inconsistent rows; run 'carillon cluster repair' before the release", r.Violations)
	}
	if r.Encrypted {
		start += " --encryption-key-file FILE"
	}
	return output.Lines(print.Err, []string{
		"", "Next steps:",
		"  1. Stop every node of the old cluster.",
		"  2. Start this node with a new cluster secret: " + start,
		"     If the old cluster had security flags, such as --admin-token-file, add them too." + r.protectionSteps(),
		"  3. See which nodes are awaited, and then what fell due since the recovery point: carillon backup status",
		"  4. End the quarantine, so that jobs fire again: carillon backup release",
	})
}
