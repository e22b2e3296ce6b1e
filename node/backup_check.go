package node

import (
	"context"

	"github.com/carillon-scheduler/carillon/internal/archive"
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

// ArchiveCheckOptions configures CheckArchive.
type ArchiveCheckOptions = backupcheck.ArchiveOptions

// ArchiveFinding is a problem that CheckArchive has found.
type ArchiveFinding = backupcheck.Finding

// CheckArchive proves one history of a continuous archive by replaying all of it in an encrypted temporary store. It reports what the
// catalog's problems do not already explain, and an error means that the check could not be completed.
func CheckArchive(ctx context.Context, catalog *archive.Catalog, options ArchiveCheckOptions) error {
	return backupcheck.History(ctx, catalog, options)
}
