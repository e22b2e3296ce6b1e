package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// GetBackupLayout returns the cluster's identity, its shards and the time of its last backup.
func (c *Client) GetBackupLayout(
	ctx context.Context, req *carillonv1.GetBackupLayoutRequest,
) (*carillonv1.GetBackupLayoutResponse, error) {
	return unary(ctx, c, standard, c.backups.GetBackupLayout, req)
}

// ExportShard returns one page of a shard's rows for a backup. If it fails with
// [connect.CodeAborted], export the shard again from its first page.
func (c *Client) ExportShard(
	ctx context.Context, req *carillonv1.ExportShardRequest,
) (*carillonv1.ExportShardResponse, error) {
	return unary(ctx, c, standard, c.backups.ExportShard, req)
}

// ExportControlRecords returns one page of the settings, access records and event
// consumers for a backup.
func (c *Client) ExportControlRecords(
	ctx context.Context, req *carillonv1.ExportControlRecordsRequest,
) (*carillonv1.ExportControlRecordsResponse, error) {
	return unary(ctx, c, standard, c.backups.ExportControlRecords, req)
}

// RecordBackup notes that a backup was completed, for monitoring.
func (c *Client) RecordBackup(
	ctx context.Context, req *carillonv1.RecordBackupRequest,
) (*carillonv1.RecordBackupResponse, error) {
	return unary(ctx, c, standard, c.backups.RecordBackup, req)
}

// GetQuarantine reports whether the cluster is in quarantine after a restore. Before the
// release it counts the work that the old cluster may already have run, and afterwards it
// reports the release's progress.
func (c *Client) GetQuarantine(
	ctx context.Context, req *carillonv1.GetQuarantineRequest,
) (*carillonv1.GetQuarantineResponse, error) {
	return unary(ctx, c, standard, c.restores.GetQuarantine, req)
}

// ReleaseQuarantine begins the release of a restored cluster. If the result's state is
// RELEASING, the release continues on the server, and [Client.GetQuarantine] reports its
// progress. The call can be repeated. It returns [ErrFailedPrecondition] if the cluster was
// not restored, or if a release with another mode or time has begun.
func (c *Client) ReleaseQuarantine(
	ctx context.Context, req *carillonv1.ReleaseQuarantineRequest,
) (*carillonv1.Quarantine, error) {
	res, err := unary(ctx, c, standard, c.restores.ReleaseQuarantine, req)
	return res.GetQuarantine(), err
}
