package node

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/internal/eventlog"
	"github.com/carillon-scheduler/carillon/node/internal/consumers"
	"github.com/carillon-scheduler/carillon/rpc"
)

// assembleEvents configures the retention of events, and connects the API to the named consumers.
func (n *Node) assembleEvents(s *services, options *rpc.Options) {
	s.housekeeper.EventsMaxAge = cmp.Or(n.cfg.EventRetention, defaultEventRetention)
	s.housekeeper.EventsMaxBytes = uint64(cmp.Or(n.cfg.EventRetentionBytes, defaultEventRetentionBytes))

	store := consumers.Store{Records: s.records}
	options.Consumers = store
	monitor := &consumers.Monitor{
		Store: store, Log: eventlog.NewReader(s.gateway, options.ClusterID), NowMS: n.local.Clock.Now, Alarms: s.alarms, Logger: n.logger,
	}
	s.loops = append(s.loops, namedLoop{"event consumer monitor", monitor.Run})
	s.collectors = append(s.collectors, monitor)
}
