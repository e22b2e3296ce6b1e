package admin

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/shard"
)

// This file implements the operator's calls that set a cluster's regions and start a switchover. They only change the record in the control
// plane; the controller of package control does the rest, with the help of RegionProgress.
//
// Package node creates one RegionOperator, which is safe for concurrent use, and one RegionProgress for the controller's goroutine.

// RegionPlane is the part of the control plane that a RegionOperator uses.
type RegionPlane interface {
	control.RecordPlane
	Placement(ctx context.Context) (control.View, error)
}

// RegionOperator implements backend.RegionOperator. All fields are required.
type RegionOperator struct {
	Plane   RegionPlane
	Members func() control.Membership
	// Report makes this node's reporter show a record.
	Report func(context.Context, control.Regions)
	// Clustered is false for a single node, which refuses the calls.
	Clustered bool
	Logger    *slog.Logger
}

// SetRegions names the home and the standby region, which may be empty. If there are votes outside a new home, it starts to move
// them there, as in a switchover that has been committed.
func (o *RegionOperator) SetRegions(ctx context.Context, home, standby string) error {
	if err := control.CheckRegion(home); err != nil {
		return refuse(result.InvalidArgument, "home", "%v", err)
	}
	if err := control.CheckRegion(standby); err != nil && standby != "" {
		return refuse(result.InvalidArgument, "standby", "%v", err)
	}
	return o.update(ctx, func(v control.View) (control.Regions, error) {
		members, err := o.Members().Members(ctx)
		if err != nil {
			return control.Regions{}, err
		}
		return withRegions(v, members, home, standby, time.Now().UnixMilli())
	})
}

// SwitchOver starts, cancels or reverses a switchover.
func (o *RegionOperator) SwitchOver(ctx context.Context, to string) error {
	if err := control.CheckRegion(to); err != nil {
		return refuse(result.InvalidArgument, "to", "%v", err)
	}
	return o.update(ctx, func(v control.View) (control.Regions, error) { return withSwitchover(v, to, time.Now().UnixMilli()) })
}

// update stores the record that decide returns. It starts again if the controller or another operator has written meanwhile.
func (o *RegionOperator) update(ctx context.Context, decide func(control.View) (control.Regions, error)) error {
	if !o.Clustered {
		return refuse(result.FailedPrecondition, "", "this node is the whole cluster, and regions need several; start it with --peers and --locality")
	}
	err := o.tryUpdate(ctx, decide)
	for errors.Is(err, control.ErrRecordChanged) {
		err = o.tryUpdate(ctx, decide)
	}
	if errors.Is(err, control.ErrUnavailable) {
		return &shard.Unavailable{Reason: err.Error(), RetryAfter: time.Second}
	}
	return err
}

func (o *RegionOperator) tryUpdate(ctx context.Context, decide func(control.View) (control.Regions, error)) error {
	v, err := o.Plane.Placement(ctx)
	if err != nil {
		return err
	}
	next, err := decide(v)
	if err != nil {
		return err
	}
	if !reflect.DeepEqual(next, v.Regions) {
		if err := control.PutRegions(ctx, o.Plane, next); err != nil {
			return err
		}
		o.Logger.Info("an operator changed the regions", "home", next.Home, "standby", next.Standby, "epoch", next.Epoch,
			"switchover", next.Switchover != nil)
		if next, err = control.GetRegions(ctx, o.Plane); err != nil {
			return err
		}
	}
	o.Report(ctx, next)
	return nil
}

// withRegions returns the record after SetRegions, or a refusal.
func withRegions(v control.View, members []control.Member, home, standby string, nowMS int64) (control.Regions, error) {
	r := v.Regions
	// The home may be renamed once it has no nodes, as after a rescue whose survivor was given another locality.
	homeNodes := nodesWhere(v, func(s control.StoreView) bool { return s.Locality.Region == r.Home })
	switch {
	case r.Home == home && r.Standby == standby:
		return r, nil
	case r.Switchover != nil:
		return r, precondition("a switchover to %s is running; follow it with 'carillon region status', and try again when it has ended", r.Switchover.To)
	case r.Standby == home && len(homeNodes) > 0:
		return r, precondition("the home is %s; to move it, run 'carillon region switchover --to %s'", r.Home, home)
	case r.IsSet() && r.Home != home && len(homeNodes) > 0:
		return r, precondition("the home is %s; to move it, make %s the standby region and run 'carillon region switchover --to %[2]s'", r.Home, home)
	}
	if r.Standby != standby {
		r.Standby, r.SwitchedMS = standby, 0
	}
	if r.Home == home {
		return r, nil
	}
	r.Home, r.Epoch = home, r.Epoch+1
	v.Regions = r
	if err := checkNodes(v); err != nil {
		return r, err
	}
	if !v.VotesOutside(members) {
		return r, nil
	}
	if n := v.RunningNodes(home); n < control.MaxReplicas {
		return r, precondition("some votes are outside region %s, which needs %d running nodes to take them and has %d; "+
			"correct the name, or add nodes there first", home, control.MaxReplicas, n)
	}
	r.Switchover = &control.Switchover{To: home, Phase: control.SwitchoverMovingShards, StartedMS: nowMS}
	return r, nil
}

// checkNodes returns a refusal unless every node can take part in a cluster with regions.
func checkNodes(v control.View) error {
	if unlocated := nodesWhere(v, func(s control.StoreView) bool { return s.Locality.Region == "" }); len(unlocated) > 0 {
		return precondition("these nodes have no region: %s; restart them with --locality region=NAME, or remove them", alarm.Join(unlocated))
	}
	return nil
}

// nodesWhere returns the names of the matching nodes, leaving out stores that are gone.
func nodesWhere(v control.View, matches func(control.StoreView) bool) (names []string) {
	for _, s := range v.Stores {
		if s.State != control.StoreGone && matches(s) {
			names = append(names, s.Name)
		}
	}
	return names
}

// withSwitchover returns the record after SwitchOver, or a refusal.
func withSwitchover(v control.View, to string, nowMS int64) (control.Regions, error) {
	r := v.Regions
	switch {
	case !r.IsSet():
		return r, precondition("the cluster has no regions; set them with 'carillon region set --home NAME --standby %s'", to)
	case to == r.Home, r.Switchover != nil && r.Switchover.To == to:
		return r.SwitchingTo(to, nowMS), nil
	case to != r.Standby:
		return r, precondition("%s is not the standby region; check the name with 'carillon region status', "+
			"or run 'carillon region set --home %s --standby %[1]s' first", to, r.Home)
	}
	if n := v.RunningNodes(to); n < control.MaxReplicas {
		return r, precondition("region %s needs %d running nodes that are not draining, and has %d; start more with --locality region=%[1]s and --join",
			to, control.MaxReplicas, n)
	}
	if i := slices.IndexFunc(v.Wanted, func(s control.Shard) bool { return s.Frozen }); i >= 0 && r.Switchover == nil {
		return r, precondition("shard %d is being split; wait for that, or end it with 'carillon cluster split %[1]d --cancel'", v.Wanted[i].ID)
	}
	return r.SwitchingTo(to, nowMS), nil
}

func precondition(format string, args ...any) error {
	return refuse(result.FailedPrecondition, "", format, args...)
}

func refuse(code result.Code, field, format string, args ...any) error {
	return &shard.Refused{Refusal: &result.Refusal{Code: code, Field: field, Message: fmt.Sprintf(format, args...)}}
}
