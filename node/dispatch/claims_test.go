package dispatch

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/ready"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// loaded is a dispatcher that leads n shards of which nothing is to be read. Its proposals get no answer.
func loaded(t testing.TB, shards int) *Dispatcher {
	d := newFixtureWith(t, Config{MaxReady: 1 << 20}).d
	for id := 1; id < shards; id++ {
		d.lead(t, uint32(id))
	}
	return d
}

// arrive adds a waiting poll.
func (d *Dispatcher) arrive(t testing.TB, claimID string, most int, queues ...string) {
	req := &backend.PollRequest{ClaimID: claimID, Worker: "w", Queues: queues, Max: most, Wait: time.Minute}
	if _, err := d.enter(req, 0, true); err != nil {
		t.Fatal(err)
	}
}

// becomeReady adds a ready execution.
func (d *Dispatcher) becomeReady(t testing.TB, shard uint32, queue string, nominal int64) {
	ref, err := query.DecodeReady(keys.Ready(&storagev1.Execution{
		Tenant: "t", JobId: fmt.Sprint(nominal), Incarnation: 1, NominalMs: nominal,
		Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE, Template: &storagev1.Template{Queue: queue},
	}))
	if err != nil {
		t.Fatal(err)
	}
	d.shards.byID[shard].index.Add(&ref)
}

// TestPollsAreServedInTheOrderInWhichTheyCame, whatever queues they name: each takes from the queue that has had the fewest
// turns in polls of the same queues, and there the oldest of what those before it have left.
func TestPollsAreServedInTheOrderInWhichTheyCame(t *testing.T) {
	for seed := range uint64(500) {
		random := rand.New(rand.NewPCG(seed, 5))
		d := loaded(t, 1+random.IntN(3))
		queues := make([]string, 1+random.IntN(6))
		for i := range queues {
			queues[i] = fmt.Sprint("q", i)
		}
		type place struct {
			queue string
			shard uint32
		}
		ready := map[place][]int64{}
		for i := range int64(random.IntN(40)) {
			nominal := i * (timing.OlderMS + 1) // or a shard that already has picks would be preferred
			at := place{queues[random.IntN(len(queues))], uint32(random.IntN(len(d.shards.led)))}
			ready[at] = append(ready[at], nominal)
			d.becomeReady(t, at.shard, at.queue, nominal)
		}
		want, picks := map[string][]int64{}, map[string]int{}
		for i := range random.IntN(25) {
			random.Shuffle(len(queues), func(i, k int) { queues[i], queues[k] = queues[k], queues[i] })
			claim, most, names := fmt.Sprint("c", i), 1+random.IntN(4), queues[:1+random.IntN(len(queues))]
			d.arrive(t, claim, most, names...)
			names = slices.Sorted(slices.Values(names))
			in := fmt.Sprint(names)
			for most > 0 {
				var oldest place
				next := math.MaxInt
				for _, name := range names {
					had, first := picks[in+name], place{}
					for at, list := range ready {
						if at.queue == name && len(list) > 0 && (first.queue == "" || list[0] < ready[first][0]) {
							first = at
						}
					}
					switch {
					case first.queue == "":
					case oldest.queue == "":
						oldest = first
					case picks[in+oldest.queue] <= had:
						next = min(next, had)
					default:
						oldest, next = first, picks[in+oldest.queue]
					}
				}
				if oldest.queue == "" {
					break
				}
				n := min(most, len(ready[oldest]), max(1, next-picks[in+oldest.queue]))
				want[claim] = append(want[claim], ready[oldest][:n]...)
				ready[oldest] = ready[oldest][n:]
				picks[in+oldest.queue] += n
				most -= n
			}
			slices.Sort(want[claim])
		}
		maps.DeleteFunc(want, func(_ string, list []int64) bool { return len(list) == 0 })
		got := map[string][]int64{}
		proposals, _ := d.plan(time.Now(), nil)
		for _, p := range proposals {
			claim := p.Command.Claim
			for _, key := range claim.Picks {
				ref, err := query.DecodeReady(key)
				if err != nil {
					t.Fatal(err)
				}
				got[claim.ClaimId] = append(got[claim.ClaimId], ref.NominalMS)
			}
			slices.Sort(got[claim.ClaimId])
		}
		if !maps.EqualFunc(got, want, slices.Equal) {
			t.Fatalf("seed %d: claimed %v, want %v", seed, got, want)
		}
	}
}

// The benchmarks below are of what is done in one go under the lock for which the replica loop waits. Of the first ones
// what happens between plans is the larger part by far, which the figure leaves out: -benchtime 20x.
const (
	benchmarkQueues = 5000
	benchmarkShards = 16
)

// manyQueues is a dispatcher with a waiting poll for each queue.
func manyQueues(b *testing.B) *Dispatcher {
	d := loaded(b, benchmarkShards)
	for i := range benchmarkQueues {
		d.arrive(b, fmt.Sprint("claim-", i), 1, fmt.Sprint("queue-", i))
	}
	return d
}

// BenchmarkPlanOfReady is a plan when a poll waits for one ready execution in each of many queues.
func BenchmarkPlanOfReady(b *testing.B) {
	ready := func(b *testing.B) *Dispatcher {
		d := manyQueues(b)
		for i := range benchmarkQueues {
			d.becomeReady(b, uint32(i%benchmarkShards), fmt.Sprint("queue-", i), int64(i))
		}
		return d
	}
	b.Run("all shards take part", func(b *testing.B) {
		for range b.N {
			b.StopTimer()
			d := ready(b)
			b.StartTimer()
			if proposals, _ := d.plan(time.Now(), nil); len(proposals) != benchmarkShards*commandLimit {
				b.Fatalf("%d claims", len(proposals))
			}
		}
	})
	b.Run("one shard takes part and has nothing", func(b *testing.B) {
		d := ready(b)
		for _, sh := range d.shards.led {
			sh.round = &round{shard: sh}
		}
		d.lead(b, benchmarkShards)
		for b.Loop() {
			if proposals, _ := d.plan(time.Now(), nil); len(proposals) != 0 {
				b.Fatalf("%d claims", len(proposals))
			}
		}
	})
}

func TestAClaimJoinsAnEntryUnlessAnotherShardHasMuchOlderWork(t *testing.T) {
	for lead, want := range map[int64]uint32{timing.OlderMS: 1, timing.OlderMS + 1: 0} {
		d := loaded(t, 2)
		d.becomeReady(t, 0, "q", 1)
		d.becomeReady(t, 1, "q", 1+lead)
		d.arrive(t, "c", 1, "q")
		proposals, _ := d.plan(time.Now(), map[uint32][]*storagev1.Command{1: {{Completions: &storagev1.Completions{}}}})
		if len(proposals) != 1 || proposals[0].Shard != want {
			t.Errorf("shard 0 is %d ms older: proposed %v, want a claim in shard %d", lead, proposals, want)
		}
	}
}

// A tenant that is far ahead waits for a busy shard; other queues do not.
func TestABusyShardHoldsUpItsOwnQueueOnly(t *testing.T) {
	m := newFixtureWith(t, Config{})
	d, busy := m.d, m.d.lead(t, 1)
	for i := range 5 {
		m.add(readyRef(t, "a", "ahead", "", fmt.Sprint("x", i)))
		m.add(readyRef(t, "b", "other", "", fmt.Sprint("z", i)))
		busy.index.Add(new(readyRef(t, "a", "behind", "", fmt.Sprint("y", i))))
	}
	// Rejected picks are charged too, which puts the tenant far ahead.
	m.sh.index.Access.IsOpen = true
	q := d.ready.Acquire("a")
	for range 1000 {
		var c ready.Claim
		s, _ := q.Slice(q.OpenRanks(), 1, &timing.Alarm{Now: time.Now()})
		d.ready.Picker.Take(&c, &s, 1, math.MaxInt)
		d.ready.Picker.PutBack(&c)
	}
	now := time.Now()
	busy.round = &round{shard: busy, began: now}
	both, err := d.enter(&backend.PollRequest{ClaimID: "1", Queues: []string{"a", "b"}, Max: 1, Wait: time.Minute}, 0, true)
	if err != nil {
		t.Fatal(err)
	}
	only, err := d.enter(&backend.PollRequest{ClaimID: "2", Queues: []string{"b"}, Max: 1, Wait: time.Minute}, 0, true)
	if err != nil {
		t.Fatal(err)
	}
	if _, sleep := d.plan(now, nil); both.Reserved() == 0 || only.Reserved() == 0 {
		t.Errorf("of 5 ready in b: a poll of a and b gets %d, one of b %d; the planner sleeps %v", both.Reserved(), only.Reserved(), sleep)
	}
}

func TestABusyShardWithSomethingFarOlderIsWaitedForAWhile(t *testing.T) {
	for _, c := range []struct {
		name, key string
		leadMS    int64
		busy      time.Duration
		want      int
	}{
		{"far older", "", timing.FarOlderMS + 1, 0, 0},
		{"a little older", "", timing.FarOlderMS, 0, 1},
		{"busy for long", "", timing.FarOlderMS + 1, timing.BusyShardWait, 1},
		{"of another key", "k", timing.FarOlderMS + 1, 0, 1},
	} {
		m := newFixture(t)
		d, now := m.d, time.Now()
		busy := d.lead(t, 1)
		busy.round = &round{shard: busy, began: now.Add(-c.busy)}
		m.add(readyRef(t, "q", "t", "", "young"))
		busy.index.Add(new(readyRefAt(t, "q", "t", c.key, "old", 1-c.leadMS)))
		p, err := d.enter(&backend.PollRequest{ClaimID: "1", Queues: []string{"q"}, Max: 1, Wait: time.Minute}, 0, true)
		if err != nil {
			t.Fatal(err)
		}
		if d.plan(now, nil); p.Reserved() != c.want {
			t.Errorf("%s: the poll gets %d, want %d", c.name, p.Reserved(), c.want)
		}
	}
}
