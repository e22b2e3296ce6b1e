package export

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/gateway"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/codec"
	"github.com/carillon-scheduler/carillon/shard"
)

// Source implements backend.BackupSource.
type Source struct {
	*Control
	*History
	ClusterID, Version string
	Snapshots          *Snapshots
	Peers              Peers
	Hold               *Holder
	// Readers returns the other stores with a replica of a shard, starting with its leader.
	Readers func(shard uint32) []string
}

// Layout describes the cluster's shards.
func (s *Source) Layout(ctx context.Context) (*carillonv1.GetBackupLayoutResponse, error) {
	local := s.Snapshots.Local
	m := local.Map.Current()
	slots := m.Slots()
	res := &carillonv1.GetBackupLayoutResponse{
		ClusterId: s.ClusterID, MapVersion: m.Version(), Shards: m.Shards(), Slots: slots[:],
		ServerVersion: s.Version, Time: timestamppb.New(time.UnixMilli(local.Clock.Now())),
	}
	last, _, err := s.read(ctx)
	if last.TimeMS != 0 {
		res.LastBackupTime = timestamppb.New(time.UnixMilli(last.TimeMS))
	}
	return res, err
}

// ShardPage returns one page of a shard. An empty token asks for the first page of a new snapshot.
func (s *Source) ShardPage(ctx context.Context, shard uint32, token string) (*carillonv1.ExportShardResponse, error) {
	s.Hold.renew(ctx)
	var page *clusterv1.ExportRowsResponse
	var err error
	if token == "" {
		page, err = s.firstPage(ctx, shard)
	} else {
		page, err = s.nextPage(ctx, shard, token)
	}
	if err != nil {
		return nil, err
	}
	next, err := codec.Append(nil, page.Next)
	return &carillonv1.ExportShardResponse{
		Rows: page.Rows, RowCount: page.RowCount, NextPageToken: base64.RawURLEncoding.EncodeToString(next),
		Snapshot: &carillonv1.ShardSnapshot{Index: page.Index, Time: timestamppb.New(time.UnixMilli(page.TimeMs)), Level: page.Level, Jobs: page.Jobs},
	}, err
}

// Record notes a finished backup, and lets a split that was waiting for it continue.
func (s *Source) Record(ctx context.Context, timeMS int64) error {
	err := s.History.Record(ctx, timeMS)
	if err == nil {
		s.Hold.release(ctx)
	}
	return err
}

// firstPage takes a snapshot of this node's replica if it has a voter, and otherwise of the first replica that responds.
func (s *Source) firstPage(ctx context.Context, shardID uint32) (*clusterv1.ExportRowsResponse, error) {
	if s.Snapshots.voter(shardID) != 0 {
		return s.Snapshots.Page(ctx, &clusterv1.ExportRowsRequest{Shard: shardID})
	}
	last := errors.New("none is known")
	for _, store := range s.Readers(shardID) {
		page, err := s.Peers.page(ctx, &clusterv1.ExportRowsRequest{Store: store, Shard: shardID})
		if err == nil {
			return page, nil
		}
		last = err
	}
	return nil, &shard.Unavailable{Reason: fmt.Sprintf("no replica of shard %d can be exported: %v", shardID, last), RetryAfter: time.Second}
}

func (s *Source) nextPage(ctx context.Context, shard uint32, token string) (*clusterv1.ExportRowsResponse, error) {
	req := &clusterv1.ExportRowsRequest{}
	encoded, err := base64.RawURLEncoding.DecodeString(token)
	if err != nil || codec.Unmarshal(encoded, req) != nil || req.Shard != shard || req.Snapshot == "" {
		return nil, gateway.Refuse(result.InvalidArgument, "page_token", "is not the next_page_token of an export of shard %d", shard)
	}
	if req.Store == s.Snapshots.Local.Store {
		return s.Snapshots.Page(ctx, req)
	}
	page, err := s.Peers.page(ctx, req)
	if err != nil && ctx.Err() == nil {
		return nil, errGone
	}
	return page, ctx.Err()
}
