package route

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/node/dispatch"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func isOpen(err error) bool {
	var unavailable *shard.Unavailable
	return errors.As(err, &unavailable) && unavailable.Ambiguous
}

func TestHowLongShardsAreWaitedFor(t *testing.T) {
	const never = time.Hour
	for _, test := range []struct {
		name string
		// tell is from when on each shard tells; the first has a lease of that length, if any.
		tell  []time.Duration
		lease time.Duration
		took  time.Duration
		whole bool
		open  bool
	}{
		{name: "all are there", tell: []time.Duration{0, 0}, whole: true},
		{name: "an election", tell: []time.Duration{0, time.Second}, lease: time.Minute, took: time.Second, whole: true},
		{name: "one stays away", tell: []time.Duration{0, never}, took: findTimeout},
		{name: "one stays away from a short lease", tell: []time.Duration{0, never}, lease: 3 * time.Second, took: time.Second},
		{name: "an outage ends late", tell: []time.Duration{2 * time.Second, 4 * time.Second}, took: 4 * time.Second, whole: true},
		{name: "an outage goes on", tell: []time.Duration{never, never}, took: findTimeout, open: true},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				began := time.Now()
				isWhole := func(reported []uint32) bool { return len(reported) == len(test.tell) }
				leases, whole, err := findLeases(t.Context(), systemEnv{}, isWhole, func() (*clusterv1.HeldResponse, error) {
					found := &clusterv1.HeldResponse{}
					for shard, from := range test.tell {
						if time.Since(began) >= from {
							found.Shards = append(found.Shards, uint32(shard), uint32(shard)) // also by the leader before
						}
					}
					if test.lease > 0 && (test.whole || time.Since(began) == 0) { // its leader misses the later looks
						found.Executions = []*storagev1.Execution{{LeaseLengthMs: test.lease.Milliseconds()}}
					}
					return found, nil
				})
				if isOpen(err) != test.open || whole != test.whole || len(leases) != min(int(test.lease), 1) {
					t.Errorf("%d leases, whole: %v, %v", len(leases), whole, err)
				}
				if took := time.Since(began); took < test.took || took >= test.took+findMaxPause {
					t.Errorf("took %v, want %v", took, test.took)
				}
			})
		})
	}
}

// electLate leaves a shard without a leader until n, which leads it then, has been asked for leases once.
func (n *node) electLate(shard uint32) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.leads[shard] = false
	n.onHeld = func() { n.c.lead(shard, n.store) }
}

func TestARetriedClaimWaitsForAnElection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, other := three(t)
		b.work.add(2, "q", 2)
		first, err := a.poller.Poll(t.Context(), poll("c1", 5, time.Minute))
		if err != nil || len(first) != 2 {
			t.Fatalf("%v, %v", jobs(first), err)
		}
		other.work.add(3, "q", 20)
		b.electLate(2)
		retry := poll("c1", 5, time.Minute)
		retry.FirstTry = false
		if again, err := other.poller.Poll(t.Context(), retry); err != nil || !slices.Equal(jobs(again), jobs(first)) {
			t.Errorf("%v became %v, %v", jobs(first), jobs(again), err)
		}
	})
}

// deposed is a leader that hears of no more than one of the leases that it makes.
type deposed struct{ *node }

func (d deposed) Poll(ctx context.Context, req backend.PollRequest) ([]*storagev1.Execution, error) {
	leases, err := d.node.Poll(ctx, req)
	if err != nil || len(leases) == 0 {
		return nil, err
	}
	d.electLate(shardOf("", leases[0].JobId))
	return leases[:1], dispatch.ErrInDoubt
}

func TestWhatADeposedLeaderHasLeasedIsDelivered(t *testing.T) {
	for _, way := range []string{"here", "at another node"} {
		t.Run(way, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				_, at, b, other := three(t)
				b.local = deposed{b}
				if way == "here" {
					at, b.poller.local = b, b.local
				}
				b.work.add(2, "q", 3)
				b.work.onTake = func() { other.work.addQuietly(3, "q", 20) }
				got, err := at.poller.Poll(t.Context(), poll("c1", 4, time.Minute))
				if ids := strings.Join(jobs(got), " "); err != nil || ids != "2:b:1 2:b:2 2:b:3" {
					t.Errorf("%s, %v", ids, err)
				}
				if _, leased := other.work.counts(); leased != 0 {
					t.Errorf("%d were leased beside those in doubt", leased)
				}
			})
		})
	}
}

// The response is lost, and the shard has since moved with its leases. The old leader has other work, but a claim that took it could own
// more leases than it can return.
func TestLeasesAreFoundThatMovedAfterALostResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, b, other := three(t)
		b.work.add(2, "q", 3)
		b.dropAnswers = true
		b.work.onTake = func() {
			b.work.mu.Lock()
			moved := b.work.leases
			b.work.leases, b.work.onTake = map[string][]*storagev1.Execution{}, nil
			b.work.mu.Unlock()
			other.work.mu.Lock()
			other.work.leases = moved
			other.work.mu.Unlock()
			a.work.addQuietly(1, "q", 20)
			b.work.addQuietly(3, "q", 20)
			c.lead(2, "c")
			c.lead(3, "b")
			b.restoreAfterThis()
		}
		got, err := a.poller.Poll(t.Context(), poll("c1", 5, time.Minute))
		if ids := strings.Join(jobs(got), " "); err != nil || ids != "2:b:1 2:b:2 2:b:3" {
			t.Errorf("%s, %v", ids, err)
		}
	})
}

// A hint can come from a new leader that this node does not know as one yet, while the deposed leader still reports on the shard.
func TestLeasesAreFoundAtAHintingStoreAfterALostResponse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, _, other := three(t)
		c.lead(3, "b")
		other.leads[3] = true
		a.poller.cfg.Leaders = func() []string { return []string{"a", "b", "b"} }
		other.work.addQuietly(3, "q", 2)
		other.dropAnswers = true
		other.work.onTake = other.restoreAfterThis
		a.poller.hints.want([]string{"q"})
		a.poller.Hinted("c", []string{"q"})
		got, err := a.poller.Poll(t.Context(), poll("c1", 5, time.Minute))
		if err != nil || len(got) != 2 {
			t.Errorf("got %v and the error %v, want both jobs", jobs(got), err)
		}
	})
}

// A store that the claim polled may have been replaced since without knowing it, so it must not report for its successor.
func TestOnlyKnownLeadersReportOnTheirShards(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, _, deposed := three(t)
		c.lead(3, "a")
		a.leads[3], deposed.leads[3] = false, true
		a.poller.cfg.Leaders = func() []string { return []string{"a", "b", "a"} }
		call := &pollCall{p: a.poller, ctx: t.Context(), req: new(poll("c1", 5, 0)), asked: []string{"c"}}
		found, err := call.queryLeases()
		if got := slices.Sorted(slices.Values(found.GetShards())); err != nil || !slices.Equal(got, []uint32{1, 2}) {
			t.Errorf("shards %v reported, with the error %v; want 1 and 2", got, err)
		}
	})
}

// A cancel ends its worker's long poll with an answer, after which the worker would make another claim.
func TestAClaimThatIsInterruptedInDoubtStaysOpen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, _ := three(t)
		ctx, interrupt := context.WithCancelCause(t.Context())
		b.leads[2], b.onHeld = false, func() { interrupt(backend.ErrHeartbeatNow) }
		retry := poll("c1", 5, time.Minute)
		retry.FirstTry = false
		if got, err := a.poller.Poll(ctx, retry); !isOpen(err) {
			t.Errorf("%v, %v", jobs(got), err)
		}
	})
}

func TestARetryWaitsForEveryShardOfTheCurrentMap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, a, b, _ := three(t)
		live := shard.NewLiveMap(shard.EvenMap(1, 1, 2, 3))
		a.poller = NewPoller(a.router, PollerConfig{Leaders: a.poller.cfg.Leaders, Map: live})
		c.lead(4, b.store)
		b.work.add(4, "q", 2)
		first, err := a.poller.Poll(t.Context(), poll("c1", 5, time.Minute))
		if err != nil || len(first) != 2 {
			t.Fatalf("%v, %v", jobs(first), err)
		}
		// The shards 1 to 3 report at once. They are all of the old map, and as many as the new map has.
		live.Publish(shard.EvenMap(2, 2, 3, 4))
		b.electLate(4)
		a.work.add(1, "q", 20)
		retry := poll("c1", 5, time.Minute)
		retry.FirstTry = false
		if again, err := a.poller.Poll(t.Context(), retry); err != nil || !slices.Equal(jobs(again), jobs(first)) {
			t.Errorf("the retry got %v, %v; want %v", jobs(again), err, jobs(first))
		}
	})
}

func TestAfterALossOnlyOneLateClaimPerWorkerQueriesTheLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, _ := three(t)
		var lostAt time.Time
		for i, step := range []struct {
			age     time.Duration
			worker  string
			queries bool
		}{
			{0, "w", true}, {repeatWindow - 1, "w", true}, {repeatWindow, "w", true}, {repeatWindow, "w", false},
			{0, "w", true}, {repeatWindow, "w", true}, {claimMemory - 1, "w", false}, {claimMemory - 1, "x", true}, {claimMemory, "y", false},
		} {
			if step.age == 0 {
				lostAt = time.Now()
				a.router.Suspect("c", true)
				a.router.Suspect("c", false)
			}
			time.Sleep(time.Until(lostAt.Add(step.age)))
			var queried atomic.Bool
			b.mu.Lock()
			b.onHeld = func() { queried.Store(true) }
			b.mu.Unlock()
			req := poll(strconv.Itoa(i), 1, 0)
			req.Worker = step.worker
			if _, err := a.poller.Poll(t.Context(), req); err != nil || queried.Load() != step.queries {
				t.Errorf("step %d: queried: %t, error: %v", i, queried.Load(), err)
			}
		}
	})
}
