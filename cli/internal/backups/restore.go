package backups

import (
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/exit"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/internal/statename"
	"github.com/carillon-scheduler/carillon/node"
)

func restoreCommand() *cmd.Command {
	return &cmd.Command{
		Name: "restore", Usage: "Turn a backup into the data directory of a new cluster with one node",
		Description: "It needs no server. Start a node on the directory afterwards; other nodes join it with empty directories.\n" +
			"The new cluster is in quarantine: reads work, but nothing fires until 'carillon backup release'.\n\n" +
			"If the restore fails or is interrupted, no node starts on the directory. Run the command again.",
		Examples: `# Restore a backup, start the node, and see what fell due since the backup.
			carillon backup restore --from /backups/2026-01-31 --data /var/lib/carillon
			carillon serve --data /var/lib/carillon
			carillon backup status

			# Restore an encrypted backup from S3 into 64 shards.
			carillon backup restore --from s3://backups/carillon/2026-01-31 --encryption-key-file backup.key --data /var/lib/carillon --shards 64`,
		Flags: append(backupSourceFlags(),
			flags.String("data", "New or empty data `DIRECTORY`").Required(),
			flags.Int("shards", "`NUMBER` of shards of the new cluster, from 1 to 1024; turns automatic splits off").DefaultText("as in the backup"),
			flags.String("data-encryption-key-file", "Encrypt the data directory with the key in `FILE`, for 'serve --encryption-key-file'"),
		),
		Action: cmd.Offline(restoreBackup),
	}
}

// restoredBackup is the output of backup restore.
type restoredBackup struct {
	Data          string    `json:"data"`
	BackupID      string    `json:"backupId"`
	RecoveryPoint time.Time `json:"recoveryPoint"`
	node.RestoreResult
	Seconds float64 `json:"seconds"`
}

func restoreBackup(c *cli.Context, print *output.Printer) error {
	began := time.Now()
	if shards := c.Int("shards"); c.IsSet("shards") && (shards < 1 || shards > node.MaxRestoredShards) {
		return exit.Usagef(c, "--shards must be between 1 and %d; is %d", node.MaxRestoredShards, shards)
	}
	source, err := openBackup(c)
	if err != nil {
		return err
	}
	progress, shown := print.Bar(100, "restoring"), int64(0)
	result, err := node.Restore(c.Context, source, node.RestoreOptions{
		DataDir: c.String("data"), Shards: c.Int("shards"), EncryptionKeyFile: c.String("data-encryption-key-file"),
		Logger: print.Logger(slog.LevelWarn), Exit: os.Exit,
		Progress: func(done, total uint64) {
			percent := int64(100 * done / max(total, 1))
			progress.Advance(percent - shown)
			shown = percent
		},
	})
	progress.Clear()
	if err != nil {
		return exit.WithProgress(err, "%d%% was restored; run the command again before starting a node on the directory", shown)
	}
	took, restored := time.Since(began).Round(time.Millisecond), source.Description()
	report := restoredBackup{c.String("data"), restored.ID, restored.Time, result, took.Seconds()}
	if err := print.Report(report, append(report.table(), []string{"duration", cell.Rounded(took)})); err != nil {
		return err
	}
	return explainRestore(print.Notices, report)
}

func (r restoredBackup) table() [][]string {
	encryption := "none"
	if r.Encrypted {
		encryption = "encrypted"
	}
	return [][]string{
		{"data directory", r.Data}, {"backup", r.BackupID}, {"recovery point", cell.Time(timestamppb.New(r.RecoveryPoint))},
		{"new cluster", r.ClusterID}, {"shards", fmt.Sprint(r.Shards)}, {"jobs", fmt.Sprint(r.Jobs)}, {"authentication", r.AuthMode},
		{"event consumers", fmt.Sprint(r.EventConsumers)}, {"encryption at rest", encryption}, {"auto-split", statename.OnOff(r.AutoSplit)},
	}
}

// explainRestore prints what the operator has to know and do next.
func explainRestore(print output.Notices, r restoredBackup) error {
	print.Warnf("changes after the recovery point are lost, so tokens that were revoked and jobs that were deleted since then are back")
	if r.Violations > 0 {
		print.Warnf("the backup has %d inconsistent rows; run 'carillon cluster repair' before the release", r.Violations)
	}
	start := "carillon serve --data " + output.Escape(r.Data)
	if r.Encrypted {
		start += " --encryption-key-file FILE"
	}
	_, err := fmt.Fprintf(print.Err, `
Next steps:
  1. Stop every node of the old cluster.
  2. Start this node: %s
     For a cluster, add --peers and a new --cluster-secret-file, and start the other nodes with empty directories.
     If the old cluster had security flags, such as --admin-token-file, add them too.
  3. See what fell due since the backup: carillon backup status
  4. End the quarantine, so that jobs fire again: carillon backup release
`, start)
	if err == nil && r.ExpiredConsumers > 0 {
		_, err = fmt.Fprintln(print.Err, "  5. Reset the event consumers that are named above: carillon events consumers reset NAME --oldest")
	}
	return err
}
