// Package backups implements BackupService: it exports shards and control records page by page, and records finished backups.
package backups

import (
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/shard"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
)

// Service has a method for each call. It is safe for concurrent use.
type Service struct {
	Source backend.BackupSource
	Shards shard.Sharding
}

func (s *Service) GetBackupLayout(ctx context.Context, _ *carillonv1.GetBackupLayoutRequest) (*carillonv1.GetBackupLayoutResponse, error) {
	return s.Source.Layout(ctx)
}

func (s *Service) ExportShard(ctx context.Context, req *carillonv1.ExportShardRequest) (*carillonv1.ExportShardResponse, error) {
	if !slices.Contains(s.Shards.Shards(), req.Shard) {
		return nil, apierror.NotFound("there is no shard %d", req.Shard)
	}
	return s.Source.ShardPage(ctx, req.Shard, req.PageToken)
}

func (s *Service) ExportControlRecords(
	ctx context.Context, req *carillonv1.ExportControlRecordsRequest,
) (*carillonv1.ExportControlRecordsResponse, error) {
	return s.Source.ControlPage(ctx, req.PageToken)
}

func (s *Service) RecordBackup(ctx context.Context, req *carillonv1.RecordBackupRequest) (*carillonv1.RecordBackupResponse, error) {
	if req.Time.CheckValid() != nil {
		return nil, apierror.InvalidField("time", "is required and must be a valid timestamp")
	}
	return &carillonv1.RecordBackupResponse{}, s.Source.Record(ctx, req.Time.AsTime().UnixMilli())
}
