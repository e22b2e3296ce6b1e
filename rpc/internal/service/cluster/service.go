// Package cluster implements ClusterService: status, operator commands, verification and the virtual clock. It also implements the services
// for backups, restores, undeletes, repairs, splits and regions.
package cluster

import (
	"cmp"
	"context"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// Service has a method for each call. It is safe for concurrent use.
type Service struct {
	Status   backend.StatusReporter
	Operator backend.Operator
	Verifier backend.Verifier
	Clock    backend.Timekeeper
	Shards   shard.Sharding
	Splits   backend.Splitter
	Regions  backend.RegionReporter
}

func (s *Service) GetCluster(ctx context.Context, req *carillonv1.GetClusterRequest) (*carillonv1.GetClusterResponse, error) {
	var v validate.Violations
	if req.TopTenants > limits.MaxTopTenants {
		v.Add("top_tenants", "is %d; it must be at most %d", req.TopTenants, limits.MaxTopTenants)
	}
	if req.TopHot > limits.MaxTopHot {
		v.Add("top_hot", "is %d; it must be at most %d", req.TopHot, limits.MaxTopHot)
	}
	if err := v.Err(); err != nil {
		return nil, err
	}
	status, err := s.Status.Cluster(ctx, int(req.TopTenants), int(req.TopHot))
	if err != nil {
		return nil, err
	}
	res := &carillonv1.GetClusterResponse{
		ClusterId: status.ClusterID, Backlog: &carillonv1.Backlog{}, Time: convert.Time(s.Clock.NowMS()),
		UncountedShards: uint32(status.UncountedShards), Connectors: connectors(status.Connectors),
	}
	for _, t := range status.Tenants {
		res.Tenants = append(res.Tenants, &carillonv1.TenantLoad{Tenant: t.Tenant, Jobs: t.Jobs, More: t.More})
	}
	if req.TopHot > 0 {
		res.Hot = &carillonv1.HotSpots{
			Tenants: hotSpots(status.HotTenants), FairnessKeys: hotSpots(status.HotKeys), Started: uint64(status.Started),
		}
	}
	nameOfStore := map[string]string{}
	nodes := map[string]*carillonv1.Node{}
	for _, n := range status.Nodes {
		node := &carillonv1.Node{
			Name: n.Name, StoreId: n.Store, Address: n.Address, Version: n.Version, Ready: n.Ready, ClockHeld: !n.ClockOK, ClockVirtual: n.ClockVirtual,
			StartTime: convert.OptionalTime(n.StartedMS), State: storeStates[n.State], SilentSince: convert.OptionalTime(n.SilentSinceMS),
			Controller: n.Controller, ControlRole: controlRole(&n), Replicas: uint32(n.Replicas), Unreachable: n.StartedMS == 0,
			ZoneVersion: n.ZoneVersion, ZoneDataStale: n.ZoneDataStale,
		}
		if n.Region != "" || n.Zone != "" {
			node.Locality = &carillonv1.Locality{Region: n.Region, Zone: n.Zone}
		}
		if b := n.Behind; b != nil {
			node.Behind = &carillonv1.NodeBacklog{Jobs: b.Jobs, Lateness: convert.OptionalDuration(b.LatenessMs), GrowthPerSecond: b.GrowthPerSecond}
		}
		if n.ClockKnown {
			node.ClockOffset = durationpb.New(time.Duration(n.ClockOffsetMS) * time.Millisecond)
		}
		nameOfStore[n.Store], nodes[n.Store] = n.Name, node
		res.Nodes = append(res.Nodes, node)
	}
	slices.SortFunc(res.Nodes, func(a, b *carillonv1.Node) int { return cmp.Compare(a.Name, b.Name) })
	for _, sh := range status.Shards {
		if node := nodes[sh.LeaderStore]; node != nil {
			node.ShardsLed++
		}
		shard := &carillonv1.Shard{
			Id: sh.ID, Leader: cmp.Or(nameOfStore[sh.LeaderStore], sh.LeaderStore), Epoch: sh.Epoch, Degraded: sh.Degraded,
			Established: sh.Established, AppliedIndex: sh.Applied, Backlog: backlogOf(&sh), LastVerified: convert.OptionalTime(sh.LastVerifiedMS),
		}
		for _, store := range sh.ReplicaStores {
			shard.Replicas = append(shard.Replicas, cmp.Or(nameOfStore[store], store))
		}
		shard.Members = members(sh.Members, nameOfStore)
		addBacklog(res.Backlog, shard.Backlog)
		res.Shards = append(res.Shards, shard)
	}
	slices.SortFunc(res.Shards, func(a, b *carillonv1.Shard) int { return cmp.Compare(a.Id, b.Id) })
	addShardMap(res, s.Shards.Current())
	addRegions(res, s.Regions.Regions())
	res.AutoSplit = convert.AutoSplit(s.Splits.LastAutoSplit())
	if split := s.Splits.Last(); split.Phase.Running() {
		res.Split = convert.Split(split)
	}
	if a := status.Archive; a != nil {
		res.Archive = &carillonv1.ArchiveStatus{
			Location: a.Location, History: a.History, RecoveryPoint: convert.OptionalTime(a.RecoveryPointMS),
			HeldLogBytes: a.HeldLogBytes, ShardsAwaitingBase: a.AwaitingBase, Problem: a.Problem, KeyChange: a.KeyChange,
		}
	}
	for _, a := range status.Alarms {
		res.Alarms = append(res.Alarms, &carillonv1.Alarm{
			Name: a.Name, Message: a.Message, Since: convert.OptionalTime(a.SinceMS), Node: a.Node,
		})
	}
	res.Survival = assessSurvival(res, status.ControlVoters)
	return res, nil
}

// addRegions adds the summary of the regions, if there are any, and marks the learners outside the home as standbys.
func addRegions(res *carillonv1.GetClusterResponse, regions *carillonv1.Regions) {
	if regions == nil {
		return
	}
	res.Regions, regions.Standbys = regions, nil
	isOutside := map[string]bool{}
	for _, n := range res.Nodes {
		region := n.GetLocality().GetRegion()
		isOutside[n.Name] = region != "" && region != regions.Home
	}
	for _, s := range res.Shards {
		for _, r := range s.Members {
			r.Standby = r.Learner && isOutside[r.Node]
		}
	}
}

// addShardMap adds the map's version and each shard's slots, which are always consecutive.
func addShardMap(res *carillonv1.GetClusterResponse, m *shard.Map) {
	ranges := map[uint32]*carillonv1.SlotRange{}
	for slot, id := range m.Slots() {
		if ranges[id] == nil {
			ranges[id] = &carillonv1.SlotRange{First: uint32(slot)}
		}
		ranges[id].Last = uint32(slot)
	}
	res.MapVersion = m.Version()
	for _, s := range res.Shards {
		s.Slots = ranges[s.Id]
	}
}

func connectors(from []backend.Connector) (list []*carillonv1.Connector) {
	for _, c := range from {
		list = append(list, &carillonv1.Connector{
			Kind: c.Kind, Name: c.Name, Node: c.Node, State: carillonv1.ConnectorState(c.State), Problem: c.Problem, Since: convert.OptionalTime(c.SinceMS),
		})
	}
	slices.SortFunc(list, func(a, b *carillonv1.Connector) int {
		return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(a.Name, b.Name), cmp.Compare(a.Node, b.Node))
	})
	return list
}

func hotSpots(from []backend.HotSpot) (list []*carillonv1.HotSpot) {
	for _, h := range from {
		list = append(list, &carillonv1.HotSpot{
			Tenant: h.Tenant, Queue: h.Queue, FairnessKey: h.FairnessKey, Started: uint64(h.Started), Ready: uint64(h.Ready),
		})
	}
	return list
}

func controlRole(n *backend.NodeStatus) carillonv1.ControlRole {
	switch {
	case n.EtcdVoter:
		return carillonv1.ControlRole_CONTROL_ROLE_VOTER
	case n.EtcdLearner:
		return carillonv1.ControlRole_CONTROL_ROLE_LEARNER
	}
	return carillonv1.ControlRole_CONTROL_ROLE_UNSPECIFIED
}

// members converts a shard's replicas to their API form, sorted by node name.
func members(from []backend.ReplicaStatus, nameOfStore map[string]string) (list []*carillonv1.Replica) {
	for _, r := range from {
		list = append(list, &carillonv1.Replica{
			Node: cmp.Or(nameOfStore[r.Store], r.Store), Learner: r.Learner, Lag: r.Lag, Snapshot: r.Snapshot, Active: r.Active,
		})
	}
	slices.SortFunc(list, func(a, b *carillonv1.Replica) int { return cmp.Compare(a.Node, b.Node) })
	return list
}

func backlogOf(s *backend.ShardStatus) *carillonv1.Backlog {
	return &carillonv1.Backlog{
		Jobs: s.Jobs, Waiting: s.Waiting, Ready: s.Ready, Leased: s.Leased, Dead: s.Dead, Held: s.Held,
		Retrying: s.Retrying - min(s.Retrying, s.Suspended), Suspended: s.Suspended,
		Blocked: s.Blocked, RunningWorkflows: s.RunningWorkflows, StalledSequences: s.StalledSequences,
		OldestWaitingTime: convert.OptionalTime(s.OldestWaitingMS),
	}
}

// addBacklog adds the counts of b to sum and keeps the earlier of their oldest waiting times.
func addBacklog(sum, b *carillonv1.Backlog) {
	sum.Jobs += b.Jobs
	sum.Waiting += b.Waiting
	sum.Ready += b.Ready
	sum.Leased += b.Leased
	sum.Retrying += b.Retrying
	sum.Suspended += b.Suspended
	sum.Dead += b.Dead
	sum.Held += b.Held
	sum.Blocked += b.Blocked
	sum.RunningWorkflows += b.RunningWorkflows
	sum.StalledSequences += b.StalledSequences
	if t := b.OldestWaitingTime; t != nil && (sum.OldestWaitingTime == nil || t.AsTime().Before(sum.OldestWaitingTime.AsTime())) {
		sum.OldestWaitingTime = t
	}
}
