package node

import (
	"context"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
)

// The services of a node are created in layers. Each constructor takes the layers that it needs and returns its own, so the compiler
// checks their order. A constructor registers its goroutines and metrics with the core. Nothing runs before all of them have returned.

// services are the parts of a serving node.
type services struct {
	*core
	routingParts
	maintenanceParts
	shardParts
	adminParts
	apiParts
}

// assemble creates the services. ctx ends when the node begins to stop.
func (n *Node) assemble(ctx context.Context, plane control.Plane) (*services, error) {
	replicas, lastStampMS, err := n.starting().LoadReplicas(n.local.Engine, n.local.Map.Current())
	if err != nil {
		return nil, err
	}
	c, err := n.newCore(plane, lastStampMS, ctx.Done())
	if err != nil {
		return nil, err
	}
	routing := n.newRouting(c)
	upkeep, err := n.newMaintenance(c, routing)
	if err != nil {
		return nil, err
	}
	shards, err := n.newShards(c, routing, upkeep, replicas)
	if err != nil {
		return nil, err
	}
	operations, err := n.newAdmin(c, routing, upkeep, shards)
	if err != nil {
		return nil, err
	}
	n.addMonitoring(c, routing, upkeep, shards, operations)
	api, err := n.newAPI(c, routing, upkeep, operations)
	if err != nil {
		return nil, err
	}
	// A virtual clock waits for the parts that depend on it, so it learns of them last.
	*c.work = admin.ClockWork{
		Local: n.local, Gateway: routing.gateway, Expander: shards.expander, Tasks: upkeep.tasks, Figures: upkeep.figures,
		Housekeeper: upkeep.housekeeper, Tombstones: upkeep.tombstones, Permits: upkeep.permits,
	}
	return &services{c, routing, upkeep, shards, operations, api}, nil
}
