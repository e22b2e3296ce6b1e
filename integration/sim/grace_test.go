package sim

import (
	"fmt"
	"slices"
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const tenSecondLeaseMS = 10_000

// interruption is a fault that recurs more often than a lease lasts.
type interruption struct {
	name   string
	nodes  int
	every  int64
	inject func(s *script, shard uint32)
}

var interruptions = []interruption{
	{"transfer every 6 s", 3, 6 * second, transferToNextNode},
	{"transfer every second", 3, second, transferToNextNode},
	{"crash every 8 s", 3, 8 * second, func(s *script, shard uint32) { s.leader(shard).crash(2 * second) }},
	{"restart of a single node every 6 s", 1, 6 * second, func(s *script, shard uint32) { s.leader(shard).crash(second) }},
	{"stall of a single node for 4 s in 7", 1, 7 * second, func(s *script, shard uint32) { s.leader(shard).freeze(4 * second) }},
}

func transferToNextNode(s *script, shard uint32) {
	next := (slices.Index(s.nodes, s.leader(shard)) + 1) % len(s.nodes)
	s.transfer(shard, s.nodes[next].store)
}

// start repeats the fault until the script ends. It returns a counter of the faults.
func (i interruption) start(s *script, shard uint32) (count *int) {
	count = new(int)
	var repeat func()
	repeat = func() {
		if s.leader(shard) != nil {
			i.inject(s, shard)
			*count++
		}
		s.after(i.every, repeat)
	}
	s.after(i.every/2, repeat)
	return count
}

func underEachInterruption(t *testing.T, test func(s *script, i interruption)) {
	for _, i := range interruptions {
		for seed := range uint64(2) {
			t.Run(fmt.Sprintf("%s, seed %d", i.name, seed), func(t *testing.T) {
				playOn(t, i.nodes, Config{Seed: seed, Quiet: true}, func(s *script) { test(s, i) })
			})
		}
	}
}

func TestADeadWorkersJobIsDeliveredAgainWhileOutagesRecur(t *testing.T) {
	for name, timeoutMS := range map[string]int64{"lease": 0, "attempt timeout": 8000} {
		t.Run(name, func(t *testing.T) {
			underEachInterruption(t, func(s *script, i interruption) {
				j := s.create("j", s.due(), func(item *storagev1.CreateJob) {
					item.Template.LeaseMs, item.Template.AttemptTimeoutMs = tenSecondLeaseMS, timeoutMS
				})
				s.lease("dead")
				faults := i.start(s, j.shard)
				s.until("the first lease has ended", func() bool { return *s.report.counter(LeaseLost)+*s.report.counter(TimedOut) > 0 })
				e := s.lease("living")
				if e.Attempt != 2 || *faults < 2 {
					s.t.Errorf("attempt %d was delivered after %d faults; want the second, after several", e.Attempt, *faults)
				}
			})
		})
	}
}

func TestALivingWorkerKeepsItsLeaseWhileOutagesRecur(t *testing.T) {
	underEachInterruption(t, func(s *script, i interruption) {
		j := s.create("j", s.due(), func(item *storagev1.CreateJob) { item.Template.LeaseMs = tenSecondLeaseMS })
		e := s.lease("living")
		i.start(s, j.shard)
		for range 10 {
			s.pass(tenSecondLeaseMS * millisecond / 3)
			s.beat(e)
		}
		s.succeeded(e)
	})
}

// The worker misses the short periods of service between outages that each last longer than its lease.
func TestOutagesDoNotUseUpAGracePeriod(t *testing.T) {
	play(t, 2, func(s *script) {
		s.create("j", s.due(), func(item *storagev1.CreateJob) { item.Template.LeaseMs = tenSecondLeaseMS })
		e := s.lease("living")
		for range 3 {
			s.outage(15 * second)
			s.pass(2 * second)
		}
		s.succeeded(e)
	})
}
