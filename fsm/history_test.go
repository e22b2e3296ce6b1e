package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/permits"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func (c *crowd) rescue() {
	for _, sh := range c.shards {
		BeginHistory(sh.s, uint64(c.nowMS)*1000)
		sh.m = Open(sh.id, sh.s)
	}
}

// The surviving disk has lost the end of one shard's log: either the coordinator's or that of the shard with the work.
func TestLimitedQueueRunsAfterARescue(t *testing.T) {
	for behind := range 2 {
		c := newCrowd(t, 1, 2, &storagev1.Limits{Era: 1, Concurrency: 1})
		for _, sh := range c.shards {
			sh.fill(3)
		}
		movePermitTo := func(i int) {
			c.nowMS += 2 * permits.SliceMS
			c.agree(c.shards[i])
		}
		movePermitTo(0)
		old := c.shards[behind].s.clone()
		for _, i := range []int{1, 0, 1, 0}[:4-behind] {
			movePermitTo(i)
		}
		c.shards[behind].s = old
		c.rescue()
		movePermitTo(1)
		if other, got := c.shards[0].claim(3), c.shards[1].claim(3); other != 0 || got != 1 {
			t.Errorf("with shard %d behind, the shard that asked started %d executions and the other %d", behind+1, got, other)
		}
	}
}

func TestRescueDoesNotRefillARateLimit(t *testing.T) {
	c := newCrowd(t, 1, 1, &storagev1.Limits{Era: 1, Rate: &storagev1.Rate{Starts: 1, PerMs: bound.HourMS}})
	sh := c.shards[0]
	sh.fill(3)
	for i, want := range []int{1, 0, 1} {
		if c.agree(sh); sh.claim(3) != want {
			t.Errorf("round %d did not start %d executions", i, want)
		}
		c.rescue()
		c.nowMS += 40 * bound.MinuteMS
	}
}
