package node

import (
	"github.com/carillon-scheduler/carillon/internal/throughput"
	"github.com/carillon-scheduler/carillon/node/internal/observe"
	"github.com/carillon-scheduler/carillon/rpc"
)

// assembleThroughput creates the history behind GetThroughput, and the metrics of monitored jobs and of demand.
func (n *Node) assembleThroughput(s *services, options *rpc.Options) {
	s.status.History = throughput.NewHistory(n.local.Clock.Now())
	options.Throughput = s.status.ClusterThroughput
	s.loops = append(s.loops, namedLoop{"backlog samples", s.status.SampleBacklogs})
	s.collectors = append(s.collectors, &observe.JobCollector{Local: n.local}, &observe.DemandCollector{Local: n.local, Cluster: s.gateway})
}
