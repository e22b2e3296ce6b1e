package backend

import (
	"context"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// RegionReporter describes the regions. It does not block, and returns nil if the cluster has none.
type RegionReporter interface {
	Regions() *carillonv1.Regions
}

// RegionOperator changes the regions while the control plane works. Both methods are safe to repeat, and a refusal changes nothing.
// Once they return, this node's RegionReporter shows the change.
type RegionOperator interface {
	SetRegions(ctx context.Context, home, standby string) error
	// SwitchOver starts or reverses a switchover, which continues whatever happens to its caller.
	SwitchOver(ctx context.Context, to string) error
}

// FailoverOperator makes this node's region the home after the loss of the other.
type FailoverOperator interface {
	// FailOver plans, starts or continues a failover, and returns its progress. It is safe to repeat.
	FailOver(ctx context.Context, req *carillonv1.FailOverRequest) (*carillonv1.Failover, error)
}

type actorKey struct{}

// WithActor tells a FailoverOperator who is calling. It writes an audit record of its own, which must outlive the old control plane.
func WithActor(ctx context.Context, actor string) context.Context {
	return context.WithValue(ctx, actorKey{}, actor)
}

// Actor returns what WithActor has set, or "".
func Actor(ctx context.Context) string {
	actor, _ := ctx.Value(actorKey{}).(string)
	return actor
}
