package node

import "github.com/carillon-scheduler/carillon/node/internal/admin"

// assembleVerification gives the verifier its checks across shards, and the history that schedules it and raises its alarms.
func (n *Node) assembleVerification(s *services) {
	history := admin.NewHistory(admin.HistoryConfig{
		Records: s.records, Map: n.local.Map, Every: n.cfg.VerifyEvery, Alarms: s.alarms, Logger: n.logger,
		Replicas: func() (hosted, led []uint32) {
			for _, replica := range n.local.Host.Status() {
				if hosted = append(hosted, replica.Shard); replica.Established {
					led = append(led, replica.Shard)
				}
			}
			return hosted, led
		},
	})
	s.verifier.Cross = &admin.CrossChecker{Plane: s.plane, Viewer: s.gateway, Map: n.local.Map}
	s.verifier.History, s.status.LastVerified = history, history.LastVerified
	s.loops = append(s.loops, namedLoop{"verification history", history.Run})
	s.collectors = append(s.collectors, history)
}
