package rpc

import (
	"context"
	"slices"

	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/shard"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// backupService implements BackupService.
type backupService struct {
	source backend.BackupSource
	shards shard.Sharding
}

func (s *backupService) getBackupLayout(ctx context.Context, _ *carillonv1.GetBackupLayoutRequest) (*carillonv1.GetBackupLayoutResponse, error) {
	return s.source.Layout(ctx)
}

func (s *backupService) exportShard(ctx context.Context, req *carillonv1.ExportShardRequest) (*carillonv1.ExportShardResponse, error) {
	if !slices.Contains(s.shards.Shards(), req.Shard) {
		return nil, notFound("there is no shard %d", req.Shard)
	}
	return s.source.ShardPage(ctx, req.Shard, req.PageToken)
}

func (s *backupService) exportControlRecords(
	ctx context.Context, req *carillonv1.ExportControlRecordsRequest,
) (*carillonv1.ExportControlRecordsResponse, error) {
	return s.source.ControlPage(ctx, req.PageToken)
}

func (s *backupService) recordBackup(ctx context.Context, req *carillonv1.RecordBackupRequest) (*carillonv1.RecordBackupResponse, error) {
	if req.Time.CheckValid() != nil {
		return nil, invalidField("time", "is required and must be a valid timestamp")
	}
	return &carillonv1.RecordBackupResponse{}, s.source.Record(ctx, req.Time.AsTime().UnixMilli())
}
