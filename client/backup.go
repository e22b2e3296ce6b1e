package client

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// GetBackupLayout returns the cluster's identity, its shards and the time of its last backup.
func (c *Client) GetBackupLayout(
	ctx context.Context, req *carillonv1.GetBackupLayoutRequest,
) (*carillonv1.GetBackupLayoutResponse, error) {
	return unary(ctx, c, idempotent, c.backups.GetBackupLayout, req)
}

// ExportShard returns one page of a shard's rows for a backup. If it fails with
// [connect.CodeAborted], export the shard again from its first page.
func (c *Client) ExportShard(
	ctx context.Context, req *carillonv1.ExportShardRequest,
) (*carillonv1.ExportShardResponse, error) {
	return unary(ctx, c, idempotent, c.backups.ExportShard, req)
}

// ExportControlRecords returns one page of the settings, access records and event
// consumers for a backup.
func (c *Client) ExportControlRecords(
	ctx context.Context, req *carillonv1.ExportControlRecordsRequest,
) (*carillonv1.ExportControlRecordsResponse, error) {
	return unary(ctx, c, idempotent, c.backups.ExportControlRecords, req)
}

// RecordBackup notes that a backup was completed, for monitoring.
func (c *Client) RecordBackup(
	ctx context.Context, req *carillonv1.RecordBackupRequest,
) (*carillonv1.RecordBackupResponse, error) {
	return unary(ctx, c, idempotent, c.backups.RecordBackup, req)
}
