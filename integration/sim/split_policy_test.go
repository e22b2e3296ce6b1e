package sim

import (
	"maps"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/split"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// splitAutomatically lets whichever node is the controller start the splits that its policy calls for.
func (s *script) splitAutomatically(auto *control.AutoSplitRecord) {
	policies := map[*node]*split.Policy{}
	var check func()
	check = func() {
		s.after(200*millisecond, check)
		n := s.byStore(s.plane.officer)
		if n == nil || !n.live() {
			clear(policies)
			return
		}
		if policies[n] == nil {
			policies[n] = &split.Policy{}
		}
		sizes := map[uint32]split.Size{}
		for _, id := range s.shardIDs() {
			if leader := s.leader(id); leader != nil {
				sizes[id] = split.Size{Jobs: split.PendingJobs(rows.ReadMeta(leader.rows(id)))}
			}
		}
		state, ok := s.plane.readSplit(n)
		state.Placement, state.NowMS = s.plane.view, epochMS+splitClockSpeed*s.now/millisecond
		if ok {
			*auto = split.WithNodes(*auto, state, nil, sizes)
		}
		if due := policies[n].Next(state, *auto, sizes); ok && due.Shard != 0 && due.Obstacle == "" {
			n.spawn(func() { n.startSplit(due.Shard) })
		}
	}
	check()
}

func TestAFourthNodeGetsItsShareOnlyWithAutomaticSplits(t *testing.T) {
	playSplits(t, 4, func(s *script) {
		var auto control.AutoSplitRecord
		auto.MaxJobs, auto.MaxBytes, auto.NewNodeDelayMS = 1000, 1, 60_000
		s.splitAutomatically(&auto)
		if s.pass(5 * second); s.plane.split.Phase != "" {
			t.Fatalf("automatic splits are off, but there is %+v", s.plane.split)
		}
		auto.Enabled = true
		s.until("there are three shards", func() bool { return len(s.shardIDs()) == 3 })
		s.outage(second)
		s.until("each node has six replicas and leads a shard", func() bool {
			view, replicas := s.plane.view, map[string]int{}
			for _, actual := range view.Actual {
				for _, r := range actual.Voters {
					replicas[r.Store]++
				}
			}
			leaders := slices.Compact(slices.Sorted(maps.Values(view.Leaders)))
			return len(leaders) == 4 && slices.Equal(slices.Collect(maps.Values(replicas)), []int{6, 6, 6, 6})
		})
		if s.pass(3 * second); len(s.shardIDs()) != 8 || s.plane.split.Phase != backend.SplitDone {
			t.Errorf("the shards are %v, and the last split is %+v", s.shardIDs(), s.plane.split)
		}
	})
}
