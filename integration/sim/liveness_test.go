package sim

import (
	"fmt"
	"testing"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func TestJobsRunSoonAfterALeaderFails(t *testing.T) {
	const failover = 4500 * millisecond // This allows for a second round of the election.
	cut := func(s *script, from *node, to ...*node) {
		for _, n := range to {
			s.net.cut[[2]string{from.name, n.name}] = true
		}
	}
	for _, failure := range []struct {
		name   string
		within int64
		inject func(s *script, leader, a, b *node)
	}{
		{"transfer", second, func(s *script, _, a, _ *node) { s.transfer(s.shardOf(tenants[0], "j"), a.store) }},
		{"crash", failover, func(_ *script, l, _, _ *node) { l.crash(60 * second) }},
		{"stall", failover, func(_ *script, l, _, _ *node) { l.freeze(60 * second) }},
		{"failed disk", failover, func(s *script, l, _, _ *node) { s.failDisk(l) }},
		{"isolation", failover, func(s *script, l, a, b *node) { cut(s, l, a, b); cut(s, a, l); cut(s, b, l) }},
		{"cannot send", failover, func(s *script, l, a, b *node) { cut(s, l, a, b) }},
		{"cannot receive", failover, func(s *script, l, a, b *node) { cut(s, a, l); cut(s, b, l) }},
		{"one link cut", failover, func(s *script, l, a, _ *node) { cut(s, l, a); cut(s, a, l) }},
	} {
		for seed := range uint64(3) {
			t.Run(fmt.Sprintf("%s, seed %d", failure.name, seed), func(t *testing.T) {
				playOn(t, 3, Config{Seed: seed, Quiet: true}, func(s *script) {
					s.pass(second)
					s.moveLeadersTo(s.nodes[0])
					s.create("j", s.due(), longLease)
					failure.inject(s, s.nodes[0], s.nodes[1], s.nodes[2])
					failed, leased := s.now, false
					for i := range 6 { // Some workers pick the failed node, and wait there.
						s.worker(fmt.Sprint("w", i), func([]*storagev1.Execution) { leased = true })
					}
					if s.until("the job is leased", func() bool { return leased }); s.now-failed > failure.within {
						t.Errorf("the job was leased %d ms after the failure", (s.now-failed)/millisecond)
					}
				})
			})
		}
	}
}

func TestAConcurrencyLimitStaysInUseUnderABacklog(t *testing.T) {
	const limit, samples = 20, 100
	playOn(t, 3, Config{Seed: 1, Quiet: true}, func(s *script) {
		s.crew.putLimits(ofQueue, &storagev1.Limits{Concurrency: limit}, false, nil)
		s.until("all shards have the limit", func() bool { return s.crew.pausing == 0 })
		// The first shard's backlog ends early, so its permits have to move.
		s.crew.createMany("j", 1, 100, []string{""}, ignore)
		s.crew.createMany("j", 2, 700, []string{""}, ignore)
		for i := range limit {
			s.crew.poll(fmt.Sprint("w", i))
		}
		s.pass(second)
		sum := 0
		for range samples {
			s.pass(80 * millisecond)
			sum += s.model.limits.running
		}
		mean := float64(sum) / samples
		if t.Logf("%.1f of %d permits were in use on average", mean, limit); mean < 0.9*limit {
			t.Error("want at least nine tenths")
		}
	})
}
