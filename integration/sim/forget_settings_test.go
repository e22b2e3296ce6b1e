package sim

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestALimitCountsTheLeasesOfAForgottenOneWhileLeadersCrash(t *testing.T) {
	play(t, 4, func(s *script) {
		everywhere := func(cmd *storagev1.Command) {
			for _, shard := range s.shardIDs() {
				s.ask(shard, cmd)
			}
		}
		limit := func(version uint64) *storagev1.Command {
			return &storagev1.Command{PutQueue: &storagev1.QueueSettings{
				Name: "q0", Version: version, Limits: &storagev1.Limits{Era: version, Concurrency: 1},
			}}
		}
		everywhere(limit(1))
		j := s.create("first", s.due(), longLease)
		running := s.lease("a")

		tombstone := &storagev1.QueueSettings{Name: "q0", Version: 2, Deleted: true}
		everywhere(&storagev1.Command{PutQueue: tombstone})
		forget := &storagev1.Command{ForgetSettings: &storagev1.ForgetSettings{Queues: []*storagev1.QueueSettings{tombstone}}}
		s.crew.send(j.shard, forget, ignore)
		s.pass(s.between(millisecond, 10*millisecond))
		s.crashLeader(j.shard)
		everywhere(forget)
		s.crew.send(j.shard, limit(1), ignore) // a delayed command, which is refused however often it is retried
		s.pass(second)
		if q := settings.ReadQueue(s.leader(j.shard).rows(j.shard), "q0"); q != nil {
			s.t.Errorf("the shard still has %v", q)
		}

		everywhere(limit(3))
		s.create("second", s.due(), longLease)
		var next []*storagev1.Execution
		s.worker("b", func(leases []*storagev1.Execution) { next = leases })
		if s.pass(2 * second); len(next) > 0 {
			s.t.Error("two executions run under a limit of one")
		}
		s.complete(running)
		s.until("the second job starts", func() bool { return len(next) > 0 })
	})
}
