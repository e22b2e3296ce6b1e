package node

import (
	"context"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/undo"
	"github.com/carillon-scheduler/carillon/node/backup/restore"
)

// BackupCheckOptions configures CheckBackup.
type BackupCheckOptions = restore.CheckOptions

// CheckBackup checks one shard of a backup without a cluster: the state machine's invariants, and that each job is in the shard of
// its slot. It loads the shard into an encrypted temporary store, which it removes again. Inconsistencies go to options.OnViolation,
// and an error means that the check could not be completed.
func CheckBackup(ctx context.Context, source archive.Source, shard archive.Shard, options BackupCheckOptions) error {
	return restore.CheckShard(ctx, source, shard, options)
}

// ArchiveCheckOptions configures CheckArchive.
type ArchiveCheckOptions = restore.ArchiveCheckOptions

// ArchiveFinding is a problem that CheckArchive has found.
type ArchiveFinding = restore.ArchiveFinding

// CheckArchive proves one history of a continuous archive by replaying all of it in an encrypted temporary store. It reports what the
// catalog's problems do not already explain, and an error means that the check could not be completed.
func CheckArchive(ctx context.Context, catalog *archive.Catalog, options ArchiveCheckOptions) error {
	return restore.CheckArchive(ctx, catalog, options)
}

// BackupReadOptions configures ReadBackup and ReadArchive.
type BackupReadOptions = restore.ReadOptions

// ReadBackup loads a full backup into an encrypted temporary store, calls use with its shards, and removes the store again.
func ReadBackup(ctx context.Context, source archive.Source, options BackupReadOptions, use func([]undo.Shard) error) error {
	return restore.ReadFull(ctx, source, options, use)
}

// ReadArchive is ReadBackup for a point of a continuous archive.
func ReadArchive(ctx context.Context, point *RestorePoint, options BackupReadOptions, use func([]undo.Shard) error) error {
	return restore.ReadPoint(ctx, point, options, use)
}
