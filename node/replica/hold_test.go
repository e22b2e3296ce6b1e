package replica

import "testing"

// newHoldScene returns a cluster whose logs are truncated above 4 KiB, unless they are held.
func newHoldScene(t *testing.T, archiveLogBytes uint64) *catchUpScene {
	t.Helper()
	seedElections(t, 11)
	c, err := newCluster(11, Faults{})
	if err != nil {
		t.Fatal(err)
	}
	c.logBytes = 4 << 10
	for _, m := range c.members {
		if err := c.start(m); err != nil {
			t.Fatal(err)
		}
		m.core.cfg.ArchiveLogBytes = archiveLogBytes
	}
	if err := c.settle(); err != nil {
		t.Fatal(err)
	}
	return &catchUpScene{cluster: c, t: t, from: c.leader(1)}
}

// eachReplica calls fn for every replica of shard 1.
func (s *catchUpScene) eachReplica(fn func(*Core, Status)) {
	s.passTicks(2)
	for _, m := range s.members {
		if r := m.core.replicas.byID[1]; r != nil {
			fn(m.core, m.core.statusOf(r))
		}
	}
}

func TestEveryReplicaHoldsItsLogUntilItIsArchived(t *testing.T) {
	s := newHoldScene(t, 1<<20)
	s.write(300)
	archived := s.leading().applied.index
	s.write(300)
	s.eachReplica(func(c *Core, status Status) {
		if status.LogFirst != groupStart.index+1 || status.HeldLogBytes != status.LogBytes {
			t.Errorf("a replica that knows no archived index has %+v", status)
		}
		c.Archived(1, archived)
	})
	s.eachReplica(func(c *Core, status Status) {
		log, _, err := OpenStoredLog(c.engine, 1)
		next := archived + 1
		if err == nil {
			err = log.Scan(archived, func(index, _ uint64, _ byte, _ []byte) bool {
				next = index + 1
				return true
			})
		}
		if err != nil || log.Truncated != archived || next != status.Applied+1 {
			t.Errorf("entries %d to %d are readable (%v), want %d to %d", log.Truncated+1, next-1, err, archived+1, status.Applied)
		}
		if log.Scan(archived-1, func(uint64, uint64, byte, []byte) bool { return true }) == nil {
			t.Error("a truncated entry was skipped without an error")
		}
	})
}

func TestTheLargestHoldIsDroppedUntilTheArchiveAdvances(t *testing.T) {
	for name, budget := range map[string]uint64{"beyond the budget": 8 << 10, "at the disk reserve": 1 << 20} {
		t.Run(name, func(t *testing.T) {
			s := newHoldScene(t, budget)
			s.eachReplica(func(c *Core, _ Status) { c.SetDiskLow(budget == 1<<20) })
			s.write(600)
			base := s.leading().applied.index
			s.eachReplica(func(c *Core, status Status) {
				if !status.Hold.Dropped || status.HeldLogBytes != 0 || status.LogBytes > s.logBytes || c.Counters().HoldsDropped != 1 {
					t.Errorf("%d holds were dropped, and the replica has %+v", c.Counters().HoldsDropped, status)
				}
				c.Archived(1, base)
			})
			s.write(10)
			s.eachReplica(func(_ *Core, status Status) {
				if status.Hold != (Hold{After: base}) || status.HeldLogBytes == 0 {
					t.Errorf("after a base at %d, the replica has %+v", base, status)
				}
			})
		})
	}
}
