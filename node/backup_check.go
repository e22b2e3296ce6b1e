package node

import (
	"context"

	"github.com/carillon-scheduler/carillon/internal/backup"
	"github.com/carillon-scheduler/carillon/node/internal/backupcheck"
)

// BackupCheckOptions configures CheckBackup.
type BackupCheckOptions = backupcheck.Options

// CheckBackup checks one shard of a backup without a cluster: the state machine's invariants, and that each job is in the shard of
// its slot. It loads the shard into an encrypted temporary store, which it removes again. Inconsistencies go to options.OnViolation,
// and an error means that the check could not be completed.
func CheckBackup(ctx context.Context, source backup.Source, shard backup.Shard, options BackupCheckOptions) error {
	return backupcheck.Shard(ctx, source, shard, options)
}
