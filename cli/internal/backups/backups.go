// Package backups implements the backup commands, on top of package archive. Package cli mounts it. It starts no goroutines.
package backups

import (
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
)

// Command declares the backup command.
func Command() *cmd.Command {
	return &cmd.Command{
		Name: "backup", Usage: "Back up a running cluster, and list, verify or restore backups and archives",
		Examples: `# Back up the cluster to a new directory.
			carillon backup create --to /backups/2026-01-31`,
		Subcommands: append([]*cmd.Command{backupCreateCommand(), listCommand(), backupVerifyCommand(), restoreCommand(), undeleteCommand()},
			quarantineCommands()...),
	}
}

// Summary is the part of the output that backup create and backup verify share.
type Summary struct {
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

func summarizeBackup(location string, m archive.Manifest) Summary {
	s := Summary{
		Location: location, ID: m.ID, ClusterID: m.ClusterID, ServerVersion: m.ServerVersion, RecoveryPoint: m.Time,
		Encryption: m.Encryption, Shards: len(m.Shards), ControlRecords: m.ControlRecords, Bytes: m.Size(),
	}
	for _, shard := range m.Shards {
		s.Jobs, s.Rows = s.Jobs+shard.Jobs, s.Rows+shard.Rows
	}
	return s
}

func (s Summary) table() [][]string {
	return [][]string{
		{"location", s.Location}, {"id", s.ID}, {"cluster", s.ClusterID}, {"server version", s.ServerVersion},
		{"recovery point", cell.Time(timestamppb.New(s.RecoveryPoint))}, {"encryption", string(s.Encryption)},
		{"shards", fmt.Sprint(s.Shards)}, {"jobs", fmt.Sprint(s.Jobs)}, {"rows", fmt.Sprint(s.Rows)},
		{"control records", fmt.Sprint(s.ControlRecords)}, {"size", cell.Size(uint64(s.Bytes))},
	}
}
