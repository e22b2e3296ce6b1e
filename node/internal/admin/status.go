package admin

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/backlog"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/route"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/shard/throughput"
	"github.com/carillon-scheduler/carillon/store"
)

// Status implements backend.StatusReporter, and responds to the status requests of peers. It keeps no state: every call reads the
// local replicas and, for the cluster status, queries all peers. Its methods are safe for concurrent use.
type Status struct {
	ClusterID string
	// Self returns a new message with this node's identity.
	Self      func() *clusterv1.NodeStatus
	Local     *hosted.Shards
	Peers     *cluster.Peers
	Placement *cluster.Placement
	Router    *route.Router
	Alarms    *alarm.Board
	// Connectors describes this node's connectors. It is nil if there are none.
	Connectors func() []*clusterv1.ConnectorStatus
	// Workers holds the workers that have called this node.
	Workers *backend.Roster
	// History holds the recent activity of the shards led here.
	History *throughput.History
	// Due describes the due jobs of those shards.
	Due *DueJobs
	// NotReady returns the reasons why this node is not ready.
	NotReady func() []string
	// Role and IsController report this node's role in the control plane.
	Role         func() (voter, learner bool)
	IsController func() bool
	// ControlMembers returns the control plane's members without a request, or nil if this node is not one.
	ControlMembers func() []control.Member
	// ZoneDataStale reports whether this node's time zone data is out of date.
	ZoneDataStale func(nowMS int64) bool
	// LastVerified returns when each shard was last verified completely.
	LastVerified func() map[uint32]int64
	// Archive describes the continuous backup. It is nil, or returns nil, if there is none.
	Archive func() *backend.ArchiveStatus
	// Locality is this node's. Only a single node needs it, because a cluster's come from the control plane.
	Locality control.Locality
	// Clustered is false for a single node, whose replicas the control plane does not place.
	Clustered, VirtualClock bool
}

const (
	// statusTimeout is how long another node may take to report its status.
	statusTimeout = 2 * time.Second
	// silentStatusTimeout applies instead to a node whose heartbeats have stopped. Such a node is still asked, because one that is
	// starting responds before it sends heartbeats.
	silentStatusTimeout = 250 * time.Millisecond
)

// Cluster collects the status of every node and merges the responses. Each shard is described by its leader or, if no leader
// responds, by the replica that has applied the most. topTenants and topHot are the lengths of the optional rankings of tenants by
// jobs and of hot spots; 0 omits a ranking.
func (st *Status) Cluster(ctx context.Context, topTenants, topHot int) (backend.ClusterStatus, error) {
	req := &clusterv1.NodeStatusRequest{CountTenants: topTenants > 0, TellLoads: topHot > 0}
	own, err := st.NodeStatus(ctx, req)
	if err != nil {
		return backend.ClusterStatus{}, err
	}
	status := backend.ClusterStatus{ClusterID: st.ClusterID, Version: st.Self().GetVersion()}
	responses := append([]*clusterv1.NodeStatusResponse{own}, st.gatherStatus(ctx, req, silentStores(st.Peers.Status()))...)
	shards := map[uint32]backend.ShardStatus{}
	counts := map[uint32]*clusterv1.ShardTenants{}
	for _, a := range responses {
		status.Nodes = append(status.Nodes, nodeStatus(a.GetNode()))
		for _, alarm := range a.GetAlarms() {
			status.Alarms = append(status.Alarms, backend.Alarm{
				Name: alarm.GetName(), Message: alarm.GetMessage(), SinceMS: alarm.GetSinceMs(), Node: a.GetNode().GetName(),
			})
		}
		for _, c := range a.GetConnectors() {
			status.Connectors = append(status.Connectors, backend.Connector{
				Kind: c.GetKind(), Name: c.GetName(), Node: a.GetNode().GetName(), State: c.GetState(), Problem: c.GetProblem(), SinceMS: c.GetSinceMs(),
			})
		}
		for _, s := range a.GetShards() {
			one := shardStatus(s)
			if current, ok := shards[one.ID]; !ok || one.Established || !current.Established && one.Applied > current.Applied {
				shards[one.ID], counts[one.ID] = one, s.GetTenants()
			}
		}
	}
	current := st.Local.Map.Current()
	all := current.Shards()
	maps.DeleteFunc(shards, func(id uint32, _ backend.ShardStatus) bool { return !current.Has(id) }) // a parent and its children overlap
	addUnreportedShards(shards, all, st.Placement.Stores)
	verified := st.LastVerified()
	for _, s := range shards {
		s.LastVerifiedMS = verified[s.ID]
		status.Shards = append(status.Shards, s)
	}
	if topTenants > 0 {
		status.Tenants, status.UncountedShards = sumTenants(all, counts, topTenants)
	}
	if topHot > 0 {
		addLoads(&status, responses, topHot)
	}
	if st.Archive != nil {
		status.Archive = st.Archive()
	}
	st.describeNodes(&status)
	for _, m := range st.ControlMembers() {
		if !m.Learner {
			status.ControlVoters++
		}
	}
	slices.SortFunc(status.Shards, func(a, b backend.ShardStatus) int { return int(a.ID) - int(b.ID) })
	slices.SortFunc(status.Nodes, func(a, b backend.NodeStatus) int { return int(a.ID) - int(b.ID) })
	return status, nil
}

// addUnreportedShards adds the shards whose replicas are all on unreachable nodes, with the stores that they are placed on.
func addUnreportedShards(reported map[uint32]backend.ShardStatus, all []uint32, placed func(shard uint32) map[uint64]string) {
	for _, shard := range all {
		if _, ok := reported[shard]; !ok {
			reported[shard] = backend.ShardStatus{ID: shard, ReplicaStores: slices.Sorted(maps.Values(placed(shard)))}
		}
	}
}

// AskPeers requests the status of all other nodes concurrently, and gives each the full statusTimeout.
func (st *Status) AskPeers(ctx context.Context, req *clusterv1.NodeStatusRequest) []*clusterv1.NodeStatusResponse {
	return st.gatherStatus(ctx, req, nil)
}

// gatherStatus requests the status of all other nodes concurrently, and waits only briefly for the stores in silent, whose
// heartbeats have stopped. The entry of a node that does not respond has its name and address, but no start time.
func (st *Status) gatherStatus(ctx context.Context, req *clusterv1.NodeStatusRequest, silent []string) []*clusterv1.NodeStatusResponse {
	return shard.All(ctx, st.Peers.Others(), func(ctx context.Context, store string) *clusterv1.NodeStatusResponse {
		timeout := statusTimeout
		if slices.Contains(silent, store) {
			timeout = silentStatusTimeout
		}
		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		res, err := st.Router.NodeStatus(ctx, store, req)
		if err != nil {
			return &clusterv1.NodeStatusResponse{Node: st.Peers.Describe(store)}
		}
		return res
	})
}

func nodeStatus(s *clusterv1.NodeStatus) backend.NodeStatus {
	return backend.NodeStatus{
		ID: s.GetId(), Name: s.GetName(), Store: s.GetStore(), Address: s.GetAddress(), Version: s.GetVersion(),
		StartedMS: s.GetStartedMs(), Ready: s.GetReady(), ClockOK: s.GetClockOk(), ClockVirtual: s.GetClockVirtual(),
		EtcdVoter: s.GetEtcdVoter(), EtcdLearner: s.GetEtcdLearner(), Controller: s.GetController(),
		ZoneVersion: ZoneVersionOf(s), ZoneDataStale: s.GetZoneDataStale(), Behind: s.GetBehind(),
	}
}

func shardStatus(s *clusterv1.ShardStatus) backend.ShardStatus {
	return backend.ShardStatus{
		ID: s.GetId(), LeaderStore: s.GetLeaderStore(), ReplicaStores: s.GetReplicaStores(), Epoch: s.GetEpoch(),
		Established: s.GetEstablished(), Degraded: s.GetDegraded(), Applied: s.GetApplied(), Jobs: s.GetJobs(),
		Waiting: s.GetWaiting(), Ready: s.GetReady(), Leased: s.GetLeased(), Retrying: s.GetRetrying(), Dead: s.GetDead(),
		Held: s.GetHeld(), OldestWaitingMS: s.GetOldestWaitingMs(), Members: members(s),
		Blocked: s.GetBlocked(), RunningWorkflows: s.GetRunningWorkflows(), StalledSequences: s.GetStalledSequences(), Suspended: s.GetSuspended(),
	}
}

// NodeStatus describes this node and the replicas on it.
func (st *Status) NodeStatus(ctx context.Context, req *clusterv1.NodeStatusRequest) (*clusterv1.NodeStatusResponse, error) {
	res := &clusterv1.NodeStatusResponse{Node: st.Self()}
	res.Node.Ready, res.Node.ClockOk = len(st.NotReady()) == 0, st.Local.Clock.MayFire()
	res.Node.ClockVirtual, res.Node.ZoneDataStale = st.VirtualClock, st.ZoneDataStale(st.Local.Clock.Now())
	res.Node.EtcdVoter, res.Node.EtcdLearner = st.Role()
	res.Node.Controller, res.Node.Behind = st.IsController(), st.Due.Behind()
	for _, a := range st.Alarms.List() {
		res.Alarms = append(res.Alarms, &clusterv1.Alarm{Name: a.Name, Message: a.Message, SinceMs: a.SinceMS})
	}
	if st.Connectors != nil {
		res.Connectors = st.Connectors()
	}
	progress, err := st.Local.Host.Progress(ctx)
	if err != nil {
		return nil, err
	}
	oldest, due := st.Local.Dispatcher.OldestWaiting(), st.Due.Timers()
	var led []*clusterv1.ShardStatus
	for _, s := range st.Local.Host.Status() {
		one, err := st.replicaStatus(s, due[s.Shard])
		if err != nil {
			return nil, err
		}
		one.Progress = st.replicaProgress(s, progress[s.Shard])
		one.OldestWaitingMs = oldest[s.Shard]
		res.Shards = append(res.Shards, one)
		if s.Leader && s.Established {
			led = append(led, one)
		}
	}
	if req.GetCountTenants() {
		if err := st.countTenants(ctx, led); err != nil {
			return nil, err
		}
	}
	if req.GetTellLoads() {
		res.Loads = st.loads()
	}
	if req.GetListWorkers() {
		res.Workers = workersMessage(st.Workers.Report(st.Local.Clock.Now()))
	}
	if query := req.GetThroughput(); query != nil {
		res.Throughput = throughputMessage(st.ownThroughput(throughputQuery(query)))
	}
	for _, p := range st.Peers.Status() {
		res.Peers = append(res.Peers, &clusterv1.PeerStatus{Store: p.Store, Connected: p.Connected, SilentMs: p.SilentFor.Milliseconds()})
	}
	return res, nil
}

func (st *Status) replicaStatus(s replica.Status, due backlog.Timers) (*clusterv1.ShardStatus, error) {
	r := store.NewReader(st.Local.Engine, s.Shard)
	meta := rows.ReadMeta(r)
	if err := r.Err(); err != nil {
		return nil, err
	}
	due.CountAsReady(meta)
	one := &clusterv1.ShardStatus{
		Id: s.Shard, LeaderStore: s.LeaderStore, Epoch: s.Term, Established: s.Established, Degraded: s.Degraded,
		Applied: s.Applied, Jobs: meta.GetJobs(), Waiting: meta.GetWaiting(), Ready: meta.GetReady(), Leased: meta.GetLeased(),
		Retrying: meta.GetRetrying(), Dead: meta.GetDead(), Held: meta.GetHeld(), Committed: s.Commit,
		Blocked: meta.GetBlocked(), RunningWorkflows: meta.GetRunning(), StalledSequences: meta.GetStalledSequences(), Suspended: meta.GetSuspended(),
	}
	stores := st.Placement.ReplicaStores(s)
	for _, id := range voting(s.Conf) {
		one.ReplicaStores = append(one.ReplicaStores, stores[id])
	}
	for _, id := range s.Conf.Learners {
		one.LearnerStores = append(one.LearnerStores, stores[id])
	}
	return one, nil
}
