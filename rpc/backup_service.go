package rpc

import (
	"context"
	"errors"
	"slices"

	"connectrpc.com/connect"

	"github.com/carillon-scheduler/carillon/internal/backend"
	"github.com/carillon-scheduler/carillon/internal/shard"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
)

// backupService implements BackupService.
type backupService struct {
	source backend.BackupSource
	shards shard.Sharding
}

// backupMethods lists the methods of BackupService.
func (s *server) backupMethods(source backend.BackupSource) []*method {
	api := &backupService{source, s.services.shards}
	return []*method{
		unary(s, carillonv1connect.BackupServiceGetBackupLayoutProcedure, maxOtherBytes, needsSource(source, api.getBackupLayout)),
		unary(s, carillonv1connect.BackupServiceExportShardProcedure, maxOtherBytes, needsSource(source, api.exportShard)),
		unary(s, carillonv1connect.BackupServiceExportControlRecordsProcedure, maxOtherBytes, needsSource(source, api.exportControlRecords)),
		unary(s, carillonv1connect.BackupServiceRecordBackupProcedure, maxOtherBytes, needsSource(source, api.recordBackup)),
	}
}

// needsSource returns handle, or a handler that refuses every call if there is no source.
func needsSource[Req, Res any](source backend.BackupSource, handle func(context.Context, *Req) (*Res, error)) func(context.Context, *Req) (*Res, error) {
	if source != nil {
		return handle
	}
	return func(context.Context, *Req) (*Res, error) {
		return nil, connect.NewError(connect.CodeFailedPrecondition, errors.New("this server was built without backups"))
	}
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
