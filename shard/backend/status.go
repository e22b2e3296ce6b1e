package backend

import (
	"context"

	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// StatusReporter describes the cluster.
type StatusReporter interface {
	// Cluster describes the cluster as this node sees it. It includes the topTenants tenants with the most jobs, and the topHot
	// tenants and fairness keys with the most work. A value of 0 skips that count.
	Cluster(ctx context.Context, topTenants, topHot int) (ClusterStatus, error)
}

// ClusterStatus describes nodes and shards.
type ClusterStatus struct {
	ClusterID string
	Nodes     []NodeStatus
	Shards    []ShardStatus
	Alarms    []Alarm
	Version   string
	// Connectors lists those of the nodes that responded.
	Connectors []Connector
	// ControlVoters counts the control plane's voters, reachable or not. It is 0 if the responding node is not a member.
	ControlVoters int
	// Tenants lists the tenants with the most jobs, largest first. UncountedShards is the number of shards whose jobs were
	// not all counted.
	Tenants         []TenantLoad
	UncountedShards int
	// HotTenants and HotKeys have the most starts or the most ready executions. Started counts all starts in the last
	// minute.
	HotTenants, HotKeys []HotSpot
	Started             int64
	// Archive is nil if the responding node has no continuous backup.
	Archive *ArchiveStatus
}

// ArchiveStatus describes the continuous backup.
type ArchiveStatus struct {
	Location, History string
	// RecoveryPointMS is the newest time that can be restored, or 0 if there is none.
	RecoveryPointMS int64
	// HeldLogBytes is the size of the entries that the responding node keeps because they are not archived.
	HeldLogBytes uint64
	// AwaitingBase lists the shards whose recent changes cannot be restored until their next base, in ascending order.
	AwaitingBase []uint32
	// KeyChange says what still needs an earlier key. It is empty if the current key restores everything.
	KeyChange string
	// Problem says why archiving fails, and on which node. It is empty if archiving works.
	Problem string
}

// Connector is a relay, notifier or outbox relay on one node.
type Connector struct {
	Kind, Name, Node string
	// State is a value of carillon.v1.ConnectorState.
	State   int32
	Problem string
	SinceMS int64
}

// HotSpot is the work of a tenant, or of one of its fairness keys in a queue.
type HotSpot struct {
	Tenant, Queue, FairnessKey string
	Started, Ready             int64
}

// TenantLoad is a tenant's number of jobs. More is set if the count is only a lower bound.
type TenantLoad struct {
	Tenant string
	Jobs   uint64
	More   bool
}

// Alarm is a condition that an operator should see until it ends.
type Alarm struct {
	Name    string
	Message string
	SinceMS int64
	// Node is the name of the node that raises it.
	Node string
}

// NodeStatus describes one node.
type NodeStatus struct {
	ID        uint64
	Name      string
	Store     string
	Address   string
	Version   string
	StartedMS int64
	Ready     bool
	ClockOK   bool
	// ClockVirtual reports that the node's clock moves only when it is advanced.
	ClockVirtual bool
	// State is the desired state of the node's store, or StateUnknown if it could not be read from the control plane.
	State StoreState
	// SilentSinceMS is the time since which the node has been unreachable, or 0 if it is reachable.
	SilentSinceMS int64
	// EtcdVoter and EtcdLearner give the node's role in the control plane. Controller is set on the node that places
	// replicas.
	EtcdVoter, EtcdLearner, Controller bool
	// ClockOffsetMS is that node's clock minus the local clock. It is valid only if ClockKnown is set.
	ClockOffsetMS int64
	ClockKnown    bool
	// Replicas counts the replicas on the node, including learners.
	Replicas int
	// ZoneVersion is the version of its time zone data, and ZoneDataStale that the data is more than a year old.
	ZoneVersion   string
	ZoneDataStale bool
	// Region and Zone are the node's locality. Either may be empty.
	Region, Zone string
	// Behind is nil unless the node is behind with starting jobs.
	Behind *clusterv1.NodeBacklog
}

// ShardStatus describes one shard at its leader.
type ShardStatus struct {
	ID              uint32
	LeaderStore     string
	ReplicaStores   []string
	Epoch           uint64
	Established     bool
	Degraded        bool
	Applied         uint64
	Jobs            uint64
	Waiting         uint64
	Ready           uint64
	Leased          uint64
	Retrying        uint64
	Dead            uint64
	Held            uint64
	OldestWaitingMS int64
	// LastVerifiedMS is when the last complete verification ended, or 0.
	LastVerifiedMS int64
	// Members lists all replicas as the leader sees them. It is empty if no leader has reported.
	Members []ReplicaStatus
	// These are the gauges of sequences and workflows; see carillonv1.Backlog.
	Blocked, RunningWorkflows, StalledSequences uint64
	// Suspended is the part of Retrying that sleeps or waits.
	Suspended uint64
}

// ReplicaStatus is one replica of a shard as its leader sees it.
type ReplicaStatus struct {
	Store   string
	Learner bool
	// Lag is the number of log entries that the replica has not confirmed.
	Lag uint64
	// Snapshot reports that the replica is receiving a snapshot, and Active that it responded within the last few seconds.
	Snapshot, Active bool
}
