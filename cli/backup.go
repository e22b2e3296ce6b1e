package cli

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/schollz/progressbar/v3"
	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/cli/internal/archive"
)

var backupExamples = map[string]string{
	"carillon backup": `# Back up the cluster to a new directory.
		carillon backup create --to /backups/2026-01-31`,
	"carillon backup create": `# Back up to a new directory.
		carillon backup create --to /backups/2026-01-31

		# Back up to S3, encrypted.
		carillon backup create --to s3://backups/carillon/2026-01-31 --encryption-key-file /etc/carillon/backup.key`,
	"carillon backup verify": `# Check a backup's files and data.
		carillon backup verify --from /backups/2026-01-31

		# Check the files of an encrypted backup without its key.
		carillon backup verify --from s3://backups/carillon/2026-01-31 --checksums-only`,
}

func (p *program) backupCommands() []*cli.Command {
	return []*cli.Command{{
		Name: "backup", Usage: "Back up a running cluster, and verify or restore backups",
		Subcommands: slices.Concat([]*cli.Command{p.backupCreateCommand(), p.backupVerifyCommand()}, p.restoreCommands(), p.quarantineCommands()),
	}}
}

// backupSummary is the part of the output that backup create and backup verify share.
type backupSummary struct {
	Location       string             `json:"location"`
	ID             string             `json:"id"`
	ClusterID      string             `json:"clusterId"`
	ServerVersion  string             `json:"serverVersion"`
	RecoveryPoint  time.Time          `json:"recoveryPoint"`
	Encryption     archive.Encryption `json:"encryption"`
	Shards         int                `json:"shards"`
	Jobs           uint64             `json:"jobs"`
	Rows           uint64             `json:"rows"`
	ControlRecords uint64             `json:"controlRecords"`
	Bytes          int64              `json:"bytes"`
}

func summarizeBackup(location string, m archive.Manifest) backupSummary {
	s := backupSummary{
		Location: location, ID: m.ID, ClusterID: m.ClusterID, ServerVersion: m.ServerVersion, RecoveryPoint: m.Time,
		Encryption: m.Encryption, Shards: len(m.Shards), ControlRecords: m.ControlRecords, Bytes: m.Size(),
	}
	for _, shard := range m.Shards {
		s.Jobs, s.Rows = s.Jobs+shard.Jobs, s.Rows+shard.Rows
	}
	return s
}

func (s backupSummary) table() [][]string {
	return [][]string{
		{"location", s.Location}, {"id", s.ID}, {"cluster", s.ClusterID}, {"server version", s.ServerVersion},
		{"recovery point", instant(timestamppb.New(s.RecoveryPoint))}, {"encryption", string(s.Encryption)},
		{"shards", fmt.Sprint(s.Shards)}, {"jobs", fmt.Sprint(s.Jobs)}, {"rows", fmt.Sprint(s.Rows)},
		{"control records", fmt.Sprint(s.ControlRecords)}, {"size", sizeText(uint64(s.Bytes))},
	}
}

// backupReport prints report as JSON, or else rows as a table.
func (p *printer) backupReport(report any, rows [][]string) error {
	if !p.json {
		return p.table(rows)
	}
	body, err := json.MarshalIndent(report, "", "  ")
	if err != nil {
		return fmt.Errorf("encode report: %w", err)
	}
	_, err = fmt.Fprintf(p.w, "%s\n", body)
	return err
}

// backupProgress is a progress bar that does nothing unless standard error is a terminal. It ignores failures to draw, which must
// not stop a backup.
type backupProgress struct{ bar *progressbar.ProgressBar }

// Write advances the bar by the length of p.
func (b backupProgress) Write(p []byte) (int, error) {
	b.advance(int64(len(p)))
	return len(p), nil
}

func (b backupProgress) advance(n int64) {
	if b.bar != nil {
		_ = b.bar.Add64(n)
	}
}

func (b backupProgress) describe(format string, args ...any) {
	if b.bar != nil {
		b.bar.Describe(fmt.Sprintf(format, args...))
	}
}

// clear erases the bar until it next changes.
func (b backupProgress) clear() {
	if b.bar != nil {
		_ = b.bar.Clear()
	}
}
