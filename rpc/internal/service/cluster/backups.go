package cluster

import (
	"cmp"
	"context"

	"connectrpc.com/connect/v2"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// This file implements BackupService: it exports shards and control records page by page, and records finished backups.

// Backups has a method for each call. It is safe for concurrent use.
type Backups struct {
	Source backend.BackupSource
	Shards shard.Source
}

func (s *Backups) GetBackupLayout(ctx context.Context, _ *carillonv1.GetBackupLayoutRequest) (*carillonv1.GetBackupLayoutResponse, error) {
	return s.Source.Layout(ctx)
}

func (s *Backups) ExportShard(ctx context.Context, req *carillonv1.ExportShardRequest) (*carillonv1.ExportShardResponse, error) {
	return shard.WithMap(s.Shards, func(m *shard.Map) (*carillonv1.ExportShardResponse, error) {
		switch {
		case m.IsRetired(req.Shard):
			return nil, connect.Errorf(connect.CodeFailedPrecondition, "shard %d has been split; start the backup again", req.Shard)
		case !m.Has(req.Shard): // the layout may be from a node with a newer map
			return nil, cmp.Or[error](shard.CatchUp(ctx, s.Shards, m, req.Shard), apierror.NotFound("there is no shard %d", req.Shard))
		}
		return s.Source.ShardPage(ctx, req.Shard, req.PageToken)
	})
}

func (s *Backups) ExportControlRecords(
	ctx context.Context, req *carillonv1.ExportControlRecordsRequest,
) (*carillonv1.ExportControlRecordsResponse, error) {
	return s.Source.ControlPage(ctx, req.PageToken)
}

func (s *Backups) RecordBackup(ctx context.Context, req *carillonv1.RecordBackupRequest) (*carillonv1.RecordBackupResponse, error) {
	if req.Time.CheckValid() != nil {
		return nil, apierror.InvalidField("time", "is required and must be a valid timestamp")
	}
	return &carillonv1.RecordBackupResponse{}, s.Source.Record(ctx, req.Time.AsTime().UnixMilli())
}
