package cluster

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// This file implements RegionService: it reports and sets the home and standby regions, and moves the home.

// Regions has a method for each call. It is safe for concurrent use.
type Regions struct {
	Reporter backend.RegionReporter
	Operator backend.RegionOperator
	Failover backend.FailoverOperator
}

func (s *Regions) GetRegions(context.Context, *carillonv1.GetRegionsRequest) (*carillonv1.GetRegionsResponse, error) {
	return &carillonv1.GetRegionsResponse{Regions: s.Reporter.Regions()}, nil
}

func (s *Regions) SetRegions(ctx context.Context, req *carillonv1.SetRegionsRequest) (*carillonv1.SetRegionsResponse, error) {
	if err := requireRegion("home", req.Home); err != nil {
		return nil, err
	}
	if req.Standby == req.Home {
		return nil, apierror.InvalidField("standby", "must differ from the home region")
	}
	if err := s.Operator.SetRegions(ctx, req.Home, req.Standby); err != nil {
		return nil, err
	}
	return &carillonv1.SetRegionsResponse{Regions: s.Reporter.Regions()}, nil
}

func (s *Regions) SwitchOver(ctx context.Context, req *carillonv1.SwitchOverRequest) (*carillonv1.SwitchOverResponse, error) {
	if err := requireRegion("to", req.To); err != nil {
		return nil, err
	}
	if err := s.Operator.SwitchOver(ctx, req.To); err != nil {
		return nil, err
	}
	return &carillonv1.SwitchOverResponse{Regions: s.Reporter.Regions()}, nil
}

func (s *Regions) FailOver(ctx context.Context, req *carillonv1.FailOverRequest) (*carillonv1.FailOverResponse, error) {
	if err := requireRegion("to", req.To); err != nil {
		return nil, err
	}
	if !req.DryRun && !req.OldHomeStopped {
		return nil, apierror.InvalidField("old_home_stopped",
			"is required; stop the old home's nodes or cut off their clients first, because they keep running jobs otherwise")
	}
	failover, err := s.Failover.FailOver(backend.WithActor(ctx, call.From(ctx).Actor), req)
	if err != nil {
		return nil, err
	}
	return &carillonv1.FailOverResponse{Failover: failover}, nil
}

func requireRegion(field, name string) error {
	if name == "" {
		return apierror.InvalidField(field, "is required; it is the region in the --locality of some nodes")
	}
	return nil
}
