package cli

import (
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/node"
)

var restoreExamples = map[string]string{
	"carillon backup restore": `# Restore a backup, start the node, and see what fell due since the backup.
		carillon backup restore --from /backups/2026-01-31 --data /var/lib/carillon
		carillon serve --data /var/lib/carillon
		carillon backup status

		# Restore an encrypted backup from S3 into 64 shards.
		carillon backup restore --from s3://backups/carillon/2026-01-31 --encryption-key-file backup.key --data /var/lib/carillon --shards 64`,
}

func (p *program) restoreCommands() []*cli.Command {
	return []*cli.Command{{
		Name: "restore", Usage: "Turn a backup into the data directory of a new cluster with one node",
		Description: "It needs no server. Start a node on the directory afterwards; other nodes join it with empty directories.\n" +
			"The new cluster is in quarantine: reads work, but nothing fires until 'carillon backup release'.\n\n" +
			"If the restore fails or is interrupted, no node starts on the directory. Run the command again.",
		Flags: append(backupSourceFlags(),
			&cli.StringFlag{Name: "data", Required: true, Usage: "New or empty data `DIRECTORY`"},
			&cli.IntFlag{Name: "shards", DefaultText: "as in the backup", Usage: "`NUMBER` of shards of the new cluster, from 1 to 1024"},
			&cli.StringFlag{
				Name: "data-encryption-key-file", Usage: "Encrypt the data directory with the key in `FILE`, for 'serve --encryption-key-file'",
			},
			&cli.StringFlag{Name: "output", Aliases: []string{"o"}, Value: "table", Usage: "Output `FORMAT`: table or json"},
		),
		Action: p.restoreBackup,
	}}
}

// restoredBackup is the output of backup restore.
type restoredBackup struct {
	Data          string    `json:"data"`
	BackupID      string    `json:"backupId"`
	RecoveryPoint time.Time `json:"recoveryPoint"`
	node.RestoreResult
	Seconds float64 `json:"seconds"`
}

func (p *program) restoreBackup(c *cli.Context) error {
	began := time.Now()
	if err := checkArguments(c, ""); err != nil {
		return err
	}
	print, err := newPrinter(c, p.stdout)
	if err != nil {
		return err
	}
	switch shards := c.Int("shards"); {
	case c.String("data") == "":
		return usage(c, "--data must name a directory")
	case c.IsSet("shards") && (shards < 1 || shards > node.MaxRestoredShards):
		return usage(c, "--shards must be between 1 and %d; is %d", node.MaxRestoredShards, shards)
	}
	source, err := openBackup(c.Context, c, p.warn)
	if err != nil {
		return err
	}
	progress, shown := backupProgress{p.bar(100, "restoring")}, int64(0)
	result, err := node.Restore(c.Context, source, node.RestoreOptions{
		DataDir: c.String("data"), Shards: c.Int("shards"), EncryptionKeyFile: c.String("data-encryption-key-file"),
		Logger: slog.New(slog.NewTextHandler(p.stderr, &slog.HandlerOptions{Level: slog.LevelWarn})), Exit: os.Exit,
		Progress: func(done, total uint64) {
			percent := int64(100 * done / max(total, 1))
			progress.advance(percent - shown)
			shown = percent
		},
	})
	progress.clear()
	if err != nil {
		return withProgress(err, "%d%% was restored; run the command again before starting a node on the directory", shown)
	}
	took, restored := time.Since(began).Round(time.Millisecond), source.Description()
	report := restoredBackup{c.String("data"), restored.ID, restored.Time, result, took.Seconds()}
	if err := print.backupReport(report, append(report.table(), []string{"duration", short(took)})); err != nil {
		return err
	}
	return p.explainRestore(report)
}

func (r restoredBackup) table() [][]string {
	encryption := "none"
	if r.Encrypted {
		encryption = "encrypted"
	}
	return [][]string{
		{"data directory", r.Data}, {"backup", r.BackupID}, {"recovery point", instant(timestamppb.New(r.RecoveryPoint))},
		{"new cluster", r.ClusterID}, {"shards", fmt.Sprint(r.Shards)}, {"jobs", fmt.Sprint(r.Jobs)}, {"authentication", r.AuthMode},
		{"event consumers", fmt.Sprint(r.EventConsumers)}, {"encryption at rest", encryption},
	}
}

// explainRestore prints what the operator has to know and do next.
func (p *program) explainRestore(r restoredBackup) error {
	p.warn("changes after the recovery point are lost, so tokens that were revoked and jobs that were deleted since then are back")
	if r.Violations > 0 {
		p.warn("the backup has %d inconsistent rows; run 'carillon cluster repair' before the release", r.Violations)
	}
	start := "carillon serve --data " + escape(r.Data)
	if r.Encrypted {
		start += " --encryption-key-file FILE"
	}
	_, err := fmt.Fprintf(p.stderr, `
Next steps:
  1. Stop every node of the old cluster.
  2. Start this node: %s
     For a cluster, add --peers and a new --cluster-secret-file, and start the other nodes with empty directories.
  3. See what fell due since the backup: carillon backup status
  4. End the quarantine, so that jobs fire again: carillon backup release
`, start)
	if err == nil && r.ExpiredConsumers > 0 {
		_, err = fmt.Fprintln(p.stderr, "  5. Reset the event consumers that are named above: carillon events consumers reset NAME --oldest")
	}
	return err
}
