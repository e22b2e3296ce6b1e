package splitter

import (
	"context"
	"log/slog"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/split"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// callTimeout limits a call to a shard or another node.
const callTimeout = 5 * time.Second

// Plane is the part of the control plane that splits use.
type Plane interface {
	control.SplitPlane
	Placement(ctx context.Context) (control.View, error)
	ListSettings(ctx context.Context, kind control.SettingKind) ([]control.Setting, error)
}

// Observer collects the state on which package split decides. All fields are required.
type Observer struct {
	Plane    Plane
	Reporter *Reporter
	Logger   *slog.Logger
}

// read returns a Cluster with only the record and the map.
func (o *Observer) read(ctx context.Context) (*split.Cluster, error) {
	record, stored, err := o.Plane.GetSplit(ctx)
	if err != nil {
		return nil, err
	}
	m, err := stored.ShardMap()
	if err != nil {
		return nil, err
	}
	return &split.Cluster{Record: record, Map: m}, nil
}

// complete fills in the rest of c for a split of parent. The time is the machine's, also on a node with a virtual clock.
func (o *Observer) complete(ctx context.Context, c *split.Cluster, parent uint32, verification string) (err error) {
	if c.Placement, err = o.Plane.Placement(ctx); err != nil {
		return err
	}
	stores := c.Stores(parent)
	reports := shard.All(ctx, stores, func(ctx context.Context, store string) *split.Report {
		ctx, stop := whileReachable(ctx, o.Reporter.Peers.Status, store)
		defer stop()
		report, err := o.Reporter.request(ctx, &clusterv1.ReportSplitRequest{Store: store, Shard: parent, VerificationId: verification})
		if err != nil {
			o.Logger.Debug("no report about a split", "store", store, "error", err)
		}
		return report
	})
	c.Reports, c.NowMS = map[string]*split.Report{}, time.Now().UnixMilli()
	for i, store := range stores {
		c.Reports[store] = reports[i]
	}
	queues, err := o.Plane.ListSettings(ctx, control.Queue)
	for _, q := range queues {
		if reads.LimitsKeysPerShard(q.Queue) {
			c.KeyLimited = append(c.KeyLimited, q.Name())
		}
	}
	return err
}
