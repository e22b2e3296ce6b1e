package node

import (
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/connectors"
	"github.com/carillon-scheduler/carillon/node/internal/failover"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
	"github.com/carillon-scheduler/carillon/node/internal/splitter"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// adminParts serve operators.
type adminParts struct {
	readiness *observe.Readiness
	regions   *failover.StandbyReporter
	archive   archiveParts
	// connectors is nil without Config.Connectors.
	connectors *connectors.Supervisor
	status     *admin.Status
	verifier   *admin.Verifier
	operator   *admin.Operator
	splits     *splitter.Service
}

func (n *Node) newAdmin(c *core, r routingParts, m maintenanceParts, shards shardParts) (adminParts, error) {
	readiness := n.newReadiness(c, r, m)
	regions := n.newRegionReporter(c, r, shards.host)
	disk := n.newDiskWatcher(c, r, m, shards.host)
	archive, err := n.newArchive(c, r, disk)
	if err != nil {
		return adminParts{}, err
	}
	supervisor := n.newConnectors(c, r, readiness, regions)
	history := n.newVerificationHistory(c, shards.host)
	status := &admin.Status{
		ClusterID: n.dir.Ident().ClusterID, Self: n.describeSelf, Local: n.local, Peers: n.peers, Placement: r.placement,
		Router: r.gateway.Router, Alarms: c.alarms, NotReady: readiness.Reasons, Role: n.member.Role, IsController: r.controller.Active,
		ZoneDataStale: n.zones.IsStale, Clustered: n.cfg.clustered(), VirtualClock: n.cfg.virtual(), Workers: &backend.Roster{},
		Locality: n.cfg.locality(), ControlMembers: n.member.LocalMembers, History: shards.activity, Archive: archive.status,
		Due: &admin.DueJobs{Reporter: shards.dispatcher.Due(), Clock: n.local.Clock}, LastVerified: history.LastVerified,
	}
	if supervisor != nil {
		status.Connectors = supervisor.Status
	}
	verifier := &admin.Verifier{
		Local: n.local, Checker: shards.checker, Proposer: r.gateway, Router: r.gateway.Router, Status: status, Logger: n.logger,
		IsStandby: r.placement.IsStandby, History: history, Cross: &admin.CrossChecker{Plane: c.plane, Viewer: r.gateway, Map: n.local.Map},
	}
	operator := &admin.Operator{
		Local: n.local, Plane: c.plane, Members: n.member.Members, Peers: n.peers, Leaders: r.leaders, Placement: r.placement,
		Transfers: r.transfers, RemoveMember: n.member.RemoveMember, Clustered: n.cfg.clustered(), Logger: n.logger,
	}
	c.addLoop("backlog samples", status.SampleBacklogs)
	c.addLoop("verification", verifier.Run)
	return adminParts{
		readiness: readiness, regions: regions, archive: archive, connectors: supervisor, status: status, verifier: verifier,
		operator: operator, splits: n.newSplits(c, r, verifier, disk, archive),
	}, nil
}

// newReadiness creates the checks behind /readyz.
func (n *Node) newReadiness(c *core, r routingParts, m maintenanceParts) *observe.Readiness {
	readiness := &observe.Readiness{
		Local: n.local, Leaders: r.leaders, Admission: m.admission, Isolated: r.isolation.Active, DiskStalled: r.stalls.PrefersPeers,
		Forming: m.levels.Forming,
		ReachesLeader: func(shard uint32) bool {
			return r.leaders.Known(shard) && !r.gateway.Router.Suspects(r.leaders.Of(shard))
		},
		CatchingUp: func() ([]string, bool) { return nil, true },
	}
	if n.cfg.clustered() {
		catchUp := cluster.NewCatchUp(r.placement, r.leaders.Known, n.member.LocalMembers)
		readiness.CatchingUp = catchUp.Pending
		c.addLoop("catching up", catchUp.Run)
	}
	return readiness
}

// newVerificationHistory creates the history that schedules verifications and raises their alarms.
func (n *Node) newVerificationHistory(c *core, host *replica.Host) *admin.History {
	history := admin.NewHistory(admin.HistoryConfig{
		Records: c.plane, Map: n.local.Map, Every: n.cfg.VerifyEvery, Alarms: c.alarms, Logger: n.logger,
		Replicas: func() (hosted, led []uint32) {
			for _, status := range host.Status() {
				hosted = append(hosted, status.Shard)
				if status.Established {
					led = append(led, status.Shard)
				}
			}
			return hosted, led
		},
	})
	c.addLoop("verification history", history.Run)
	c.addMetrics(history)
	return history
}
