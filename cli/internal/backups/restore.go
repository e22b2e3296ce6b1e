package backups

import (
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	"github.com/carillon-scheduler/carillon/internal/text/userinput"
	"github.com/carillon-scheduler/carillon/node/backup/restore"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func restoreCommand() *cmd.Command {
	return &cmd.Command{
		Name: "restore", Usage: "Turn a backup or an archive into the data directory of a new cluster",
		Description: "It needs no server. Start a node on the directory afterwards; other nodes join it with empty directories.\n" +
			"The new cluster is in quarantine: reads work, but nothing fires until 'carillon backup release'.\n\n" +
			"An archive is restored to the time that --at names, with its events and its consumers' checkpoints. To restore\n" +
			"it onto several nodes at once, write a plan with --nodes and --write-plan, and run --plan on each machine.\n\n" +
			"A cluster that was encrypted at rest needs --data-encryption-key-file.\n\n" +
			"If the restore fails or is interrupted, no node starts on the directory. Run the command again. The restore of an\n" +
			"archive then continues where it stopped, with the time that it first chose.",
		Examples: `# Restore a backup, start the node, and see what fell due since the backup.
			carillon backup restore --from /backups/2026-01-31 --data /var/lib/carillon
			carillon serve --data /var/lib/carillon
			carillon backup status

			# Restore an archive to just before a mistake, or as far as it goes.
			carillon backup restore --from s3://backups/prod --at 2026-01-31T09:00:00Z --data /var/lib/carillon
			carillon backup restore --from s3://backups/prod --at latest --data /var/lib/carillon

			# Divide an archive among three nodes, and restore the part of one.
			carillon backup restore --from s3://backups/prod --at latest --nodes n1,n2,n3 --write-plan plan.json
			carillon backup restore --plan plan.json --name n2 --data /var/lib/carillon

			# Restore the backup of an encrypted cluster from S3 into 64 shards.
			carillon backup restore --from s3://backups/carillon/2026-01-31 --encryption-key-file backup.key \
			--data /var/lib/carillon --data-encryption-key-file data.key --shards 64`,
		Sections: []cmd.Section{{Heading: cmd.Common, Names: "from data at encryption-key-file data-encryption-key-file"}},
		Flags: slices.Concat([]flags.Flag{
			fromFlag, historyFlag, backupKeyFlag, atFlag,
			flags.String("data", "New or empty data `DIRECTORY`"),
			flags.Int("shards", "`NUMBER` of shards of the new cluster, from 1 to 1024; drops events and turns automatic splits off").
				DefaultText("as in the backup"),
			flags.String("data-encryption-key-file", "Encrypt the data directory with the key in `FILE`, for 'serve --encryption-key-file'"),
			flags.Bool("allow-unencrypted", "Write a plaintext data directory although the old cluster was encrypted at rest"),
		}, planFlags(), s3Flags()),
		Action: cmd.Offline(runRestoreForm),
	}
}

// restoredBackup is the output of backup restore.
type restoredBackup struct {
	Data          string    `json:"data"`
	BackupID      string    `json:"backupId"`
	RecoveryPoint time.Time `json:"recoveryPoint"`
	restore.Result
	Seconds float64 `json:"seconds"`
}

func restoreBackup(c *cli.Context, print *output.Printer) error {
	began := time.Now()
	if shards := c.Int("shards"); c.IsSet("shards") && (shards < 1 || shards > restore.MaxShards) {
		return exit.Usagef(c, "--shards must be between 1 and %d; is %d", restore.MaxShards, shards)
	}
	source, err := openRestorable(c)
	if err != nil {
		return err
	}
	progress := newPercentage(print.Notices, "restoring")
	result, err := restore.Run(c.Context, source, restoreOptions(c, print, progress.set))
	progress.bar.Clear()
	if err != nil {
		return exit.WithProgress(err, "%d%% was restored; run the command again before starting a node on the directory", progress.shown)
	}
	took := time.Since(began).Round(time.Millisecond)
	restored := source.Description()
	report := restoredBackup{c.String("data"), restored.ID, restored.Time, result, took.Seconds()}
	if err := print.Report(report, append(report.table(), []string{"duration", cell.Rounded(took)})); err != nil {
		return err
	}
	return explainRestore(print.Notices, report)
}

func restoreOptions(c *cli.Context, print *output.Printer, progress func(done, total uint64)) restore.Options {
	return restore.Options{
		DataDir: c.String("data"), Shards: c.Int("shards"),
		EncryptionKeyFile: c.String("data-encryption-key-file"), AllowUnencrypted: c.Bool("allow-unencrypted"),
		Logger: print.Logger(slog.LevelWarn), Exit: os.Exit, Progress: progress,
	}
}

// openRestorable opens the source that the flags name, and checks that the key decrypts it.
func openRestorable(c *cli.Context) (restore.Source, error) {
	keys, err := backupKeys(c)
	if err != nil {
		return nil, err
	}
	full, continuous, err := openSource(c, keys)
	if err != nil {
		return nil, err
	}
	if full != nil {
		return restore.Full(full), full.CheckKey(c.Context)
	}
	point, err := findRestorePoint(c, continuous)
	if err != nil {
		return nil, err
	}
	if c.IsSet("shards") {
		output.NoticesOf(c).Warnf("--shards drops the events; leave it out to keep them and the consumers' positions")
	}
	return point, nil
}

// findRestorePoint reads --at and --history, and checks that the key decrypts the archive. Writing a plan needs no key.
func findRestorePoint(c *cli.Context, continuous *archive.Continuous) (*restore.Point, error) {
	request := restore.Request{Archive: continuous, History: c.String("history"), At: c.String("at"), Warnf: output.NoticesOf(c).Warnf}
	var err error
	if request.Time, err = readRestoreTime(c); err != nil {
		return nil, err
	}
	point, err := restore.Find(c.Context, request, c.String("data"))
	if errors.Is(err, restore.ErrAmbiguousHistory) {
		return nil, exit.Usagef(c, "%s", err)
	} else if err != nil {
		return nil, err
	}
	warnIfUnencrypted(c, point.Catalog)
	if c.IsSet("write-plan") && c.String("encryption-key-file") == "" {
		return point, nil
	}
	return point, point.ReadControl(c.Context, func(*carillonv1.ControlRecord) error { return nil })
}

// readRestoreTime returns the time of --at, or the zero time for latest. An offset counts from this machine's clock.
func readRestoreTime(c *cli.Context) (time.Time, error) {
	text := strings.TrimSpace(c.String("at"))
	if text == "" {
		return time.Time{}, exit.Usagef(c, "--at is required for a continuous archive: give latest, or a time that 'carillon backup list' shows")
	}
	if strings.EqualFold(text, "latest") {
		return time.Time{}, nil
	}
	if strings.HasPrefix(text, "-") {
		ago, err := userinput.ParseDuration(text)
		if err != nil {
			return time.Time{}, exit.Usagef(c, "--at: %s", err)
		}
		return time.Now().Add(ago), nil
	}
	at, err := userinput.ParseTime(text, "")
	switch {
	case errors.Is(err, userinput.ErrNotTime):
		return time.Time{}, exit.Usagef(c, "--at: %q is not latest, a time such as 2026-01-31T09:00:00Z, or an offset such as -2h", text)
	case err != nil:
		return time.Time{}, exit.Usagef(c, "--at: %s", err)
	case at.IsZero():
		return time.Time{}, exit.Usagef(c, "--at: %s is out of range", text)
	}
	return at, nil
}

func (r restoredBackup) table() [][]string {
	encryption := "none"
	if r.Encrypted {
		encryption = "encrypted"
	}
	source := "backup"
	if !r.ControlTime.IsZero() {
		source = "history"
	}
	rows := [][]string{
		{"data directory", r.Data}, {source, r.BackupID}, {"recovery point", cell.Time(timestamppb.New(r.RecoveryPoint))},
		{"new cluster", r.ClusterID}, {"shards", fmt.Sprint(r.Shards)}, {"jobs", fmt.Sprint(r.Jobs)}, {"authentication", r.AuthMode},
		{"event consumers", fmt.Sprint(r.EventConsumers)}, {"encryption at rest", encryption}, {"auto-split", statename.OnOff(r.AutoSplit)},
	}
	if !r.ControlTime.IsZero() {
		rows = append(rows, []string{"control records", cell.Time(timestamppb.New(r.ControlTime))})
	}
	return append(rows, r.protectionRows()...)
}

func (r restoredBackup) protectionRows() [][]string {
	return cell.PresentRows([][]string{
		{"home region", cell.OrDash(r.HomeRegion)}, {"standby region", cell.OrDash(r.StandbyRegion)}, {"archive", cell.OrDash(r.ArchiveTo)},
	})
}

// protectionSteps returns the lines of the next steps about the flags that keep the regions and the archive.
func (r restoredBackup) protectionSteps() (lines string) {
	if r.HomeRegion != "" {
		lines += "\n     Keep --locality region=" + output.Escape(r.HomeRegion) + " on the first node. Another region becomes the home, and with none the regions are dropped."
	}
	if r.ArchiveTo != "" {
		lines += "\n     The alarm archive-behind stays raised until the nodes have --archive-to or --archive-off."
	}
	return lines
}

// warnOfLostChanges says what the new cluster lacks.
func warnOfLostChanges(print output.Notices, r restoredBackup) {
	print.Warnf("changes after the recovery point are lost, so tokens that were revoked and jobs that were deleted since then are back")
	if !r.ControlTime.IsZero() && r.ControlTime.Before(r.RecoveryPoint) {
		print.Warnf("the control records are from %s, so later changes to settings, consumers and the authentication mode may be lost too, "+
			"and later tokens, bindings and grants are left out", archive.FormatTime(r.ControlTime.UnixMilli()))
	}
}

// explainRestore prints what the operator has to know and do next.
func explainRestore(print output.Notices, r restoredBackup) error {
	warnOfLostChanges(print, r)
	if r.Violations > 0 {
		print.Warnf("the backup has %d inconsistent rows; run 'carillon cluster repair' before the release", r.Violations)
	}
	start := "carillon serve --data " + output.Escape(r.Data)
	if r.Encrypted {
		start += " --encryption-key-file FILE"
	}
	_, err := fmt.Fprintf(print.Err, `
To read or export from this copy while the old cluster runs, start it without --peers and --archive-to, and do not release it.

Next steps, to replace the old cluster:
  1. Stop every node of the old cluster.
  2. Start this node: %s
     For a cluster, add --peers and a new --cluster-secret-file, and start the other nodes with empty directories.
     If the old cluster had security flags, such as --admin-token-file, add them too.%s
  3. See what fell due since the recovery point: carillon backup status
  4. End the quarantine, so that jobs fire again: carillon backup release
`, start, r.protectionSteps())
	if err == nil && r.ExpiredConsumers > 0 {
		_, err = fmt.Fprintln(print.Err, "  5. Reset the event consumers that are named above: carillon events consumers reset NAME --oldest")
	}
	return err
}
