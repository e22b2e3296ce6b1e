package route

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/store"
)

// leader is a node's dispatcher over a real state machine of the one shard that it leads: a log that commits at once.
type leader struct {
	*node
	shard      uint32
	dispatcher *dispatch.Dispatcher
	engine     *store.Memory
	wake       chan struct{}
	// payloadBytes is the size of the payloads that create uses.
	payloadBytes int

	mu      sync.Mutex
	mailbox []shard.Command
}

func newLeader(t *testing.T, n *node, shard uint32) *leader {
	l := &leader{node: n, shard: shard, engine: store.OpenMemory(), wake: make(chan struct{}, 1)}
	d, err := dispatch.New(dispatch.Config{}, l)
	if err != nil {
		t.Fatal(err)
	}
	l.dispatcher = d
	return l
}

func (l *leader) ProposeAll(all []shard.Command) {
	l.mu.Lock()
	l.mailbox = append(l.mailbox, all...)
	l.mu.Unlock()
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *leader) Rows(shard uint32) dispatch.Rows       { return store.NewReader(l.engine, shard) }
func (l *leader) ShardOf(tenant, jobID string) uint32   { return shardOf(tenant, jobID) }
func (l *leader) Now() int64                            { return time.Now().UnixMilli() }
func (l *leader) MayFire() bool                         { return true }
func (l *leader) Release(leases []*storagev1.Execution) { l.dispatcher.Release(leases) }

func (l *leader) Offers(queues []string) []string { return l.dispatcher.Offers(queues) }

func (l *leader) Held(claimID string) ([]*storagev1.Execution, []uint32, error) {
	return l.dispatcher.Held(claimID)
}

func (l *leader) Poll(ctx context.Context, req backend.PollRequest) ([]*storagev1.Execution, error) {
	return l.dispatcher.Poll(ctx, req)
}

// run is the log: what has come is the next entry. What it makes ready is hinted to every other node.
func (l *leader) run(ctx context.Context) error {
	rows := store.NewShard(l.engine, l.shard, store.NewCache(1<<20))
	machine := fsm.Open(l.shard, rows)
	index := uint64(0)
	apply := func(cmds []*storagev1.Command) ([]result.Result, result.Effects, error) {
		index++
		results, effects := machine.Apply(rows, index, &storagev1.Entry{Term: 1, StampMs: l.Now(), Commands: cmds})
		batch := l.engine.NewBatch()
		if err := rows.Flush(batch); err != nil {
			return nil, effects, err
		}
		_, err := l.engine.Commit(batch, false)
		rows.Committed()
		return results, effects, err
	}
	l.dispatcher.Takeover(l.shard, 1)
	_, effects, err := apply([]*storagev1.Command{
		{LeaderStart: &storagev1.LeaderStart{Term: 1, Store: l.store}}, {RaiseLevel: &storagev1.RaiseLevel{Level: bound.MaxLevel}},
	})
	l.dispatcher.Applied(l.shard, &effects)
	for err == nil {
		select {
		case <-ctx.Done():
			return nil
		case <-l.wake:
		}
		l.mu.Lock()
		batch := l.mailbox
		l.mailbox = nil
		l.mu.Unlock()
		cmds := make([]*storagev1.Command, len(batch))
		for i, p := range batch {
			cmds[i] = p.Command
		}
		var results []result.Result
		if results, effects, err = apply(cmds); err != nil {
			return err
		}
		l.dispatcher.Applied(l.shard, &effects)
		for i, p := range batch {
			p.Done(results[i], nil)
		}
		if len(effects.Ready) > 0 {
			for _, other := range l.c.nodes {
				if other != l.node && slices.Contains(other.poller.Interest(), "q") {
					other.poller.Hinted(l.store, []string{"q"})
				}
			}
		}
	}
	return err
}

// create accepts n one-shots that are due now, and returns when they are.
func (l *leader) create(t *testing.T, from, n int) {
	cmd := &storagev1.CreateJobs{}
	for i := range n {
		cmd.Items = append(cmd.Items, &storagev1.CreateJob{
			Tenant: "t", JobId: fmt.Sprintf("%d:%d", l.shard, from+i), Hash: []byte("01234567"),
			Schedule: &storagev1.Schedule{AtMs: l.Now()}, CatchUp: storagev1.CatchUp_CATCH_UP_ALL,
			Template: &storagev1.Template{
				Queue: "q", LeaseMs: 3600_000, Retry: &storagev1.RetryPolicy{MaxAttempts: 1}, Payload: make([]byte, l.payloadBytes),
			},
		})
	}
	done := make(chan error, 1)
	l.ProposeAll([]shard.Command{{Shard: l.shard, Command: &storagev1.Command{CreateJobs: cmd}, Done: func(res result.Result, err error) {
		if err == nil && (res.Refusal != nil || res.Items[0].Refusal != nil) {
			err = fmt.Errorf("refused: %v %v", res.Refusal, res.Items)
		}
		done <- err
	}}})
	if err := <-done; err != nil {
		t.Error(err)
	}
}

// leased is how many leases stand in the rows.
func (l *leader) leased() int { return l.count(keys.KindLeased) }

// count is the number of rows of a kind.
func (l *leader) count(kind byte) (n int) {
	l.Rows(l.shard).Scan([]byte{kind}, []byte{kind + 1}, func(_, _ []byte) bool {
		n++
		return true
	})
	return n
}

// threeLeaders starts three nodes that each lead one shard, until the test ends.
func threeLeaders(t *testing.T) (*cluster, []*leader) {
	c, a, b, other := three(t)
	ctx, stop := context.WithCancel(context.Background())
	var running sync.WaitGroup
	var leaders []*leader
	for i, n := range []*node{a, b, other} {
		l := newLeader(t, n, uint32(i+1))
		leaders = append(leaders, l)
		n.mu.Lock()
		n.local = l
		n.mu.Unlock()
		n.poller.local = l
	}
	for _, l := range leaders {
		running.Go(func() {
			if err := l.dispatcher.Run(ctx); !errors.Is(err, context.Canceled) {
				t.Errorf("dispatcher of %s: %v", l.store, err)
			}
		})
		running.Go(func() {
			if err := l.run(ctx); err != nil {
				t.Error(err)
			}
		})
	}
	t.Cleanup(func() {
		stop()
		running.Wait()
	})
	return c, leaders
}

// The byte limit holds for the leases of all leaders together, and no leader leases what does not fit.
func TestTheByteLimitSpansLeaders(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const each, maxBytes = 3, 500 << 10 // five leases fit
		_, leaders := threeLeaders(t)
		for _, l := range leaders {
			l.payloadBytes = 99 << 10
			l.create(t, 0, each)
			for l.count(keys.KindReady) < each {
				time.Sleep(time.Millisecond)
			}
		}
		for claim, delivered := 0, 0; delivered < each*len(leaders); claim++ {
			req := backend.PollRequest{ClaimID: fmt.Sprint("c", claim), Worker: "w", Queues: []string{"q"}, Max: 100, MaxBytes: maxBytes, Wait: time.Minute}
			leases, err := leaders[0].poller.Poll(t.Context(), req)
			if err != nil || len(leases) < 1 || len(leases) > 5 {
				t.Fatalf("claim %d: %d leases, %v", claim, len(leases), err)
			}
			if again, err := leaders[1].poller.Poll(t.Context(), req); err != nil || len(again) != len(leases) {
				t.Errorf("repeated at another node: %d leases after %d, %v", len(again), len(leases), err)
			}
			delivered += len(leases)
			if leased := leaders[0].leased() + leaders[1].leased() + leaders[2].leased(); leased != delivered {
				t.Fatalf("%d leased, %d delivered", leased, delivered)
			}
		}
	})
}

// TestPollsOverRealDispatchers lets polls, some of whose callers leave at any moment, race for the work of three leaders.
// In the end every execution has been delivered once, and no lease stands that nobody has.
func TestPollsOverRealDispatchers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		seed := testtier.Seed(t)
		random := rand.New(rand.NewPCG(seed, 2))
		c, leaders := threeLeaders(t)
		const total = 3000
		d := &deliveries{total: total, seen: map[string]int{}, all: make(chan struct{})}
		polling, end := context.WithCancel(context.Background())
		var polls sync.WaitGroup
		for i := range 45 {
			source := rand.New(rand.NewPCG(seed, uint64(100+i)))
			n := c.nodes[string(rune('a'+i%3))]
			polls.Go(func() {
				for k := 0; polling.Err() == nil; k++ {
					d.poll(t, polling, n, fmt.Sprintf("c%d-%d", i, k), source)
				}
			})
		}
		for made := 0; made < total; {
			n := min(1+random.IntN(25), total-made)
			leaders[random.IntN(3)].create(t, made, n)
			made += n
		}
		select {
		case <-d.all:
		case <-time.After(30 * time.Second):
			t.Error("not everything was delivered")
		}
		end()
		polls.Wait()
		leased := 0
		for _, l := range leaders {
			leased += l.leased()
		}
		if leased != total || len(d.seen) != total {
			t.Errorf("%d of %d executions delivered, %d leases", len(d.seen), total, leased)
		}
		t.Logf("%d polls, %d callers left", d.polls, d.left)
	})
}

// deliveries counts what the polls' callers got.
type deliveries struct {
	total int

	mu          sync.Mutex
	seen        map[string]int
	polls, left int
	all         chan struct{}
}

// poll makes one call; of three, one leaves early.
func (d *deliveries) poll(t *testing.T, ctx context.Context, n *node, claim string, source *rand.Rand) {
	if source.IntN(3) == 0 {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Duration(source.IntN(30_000))*time.Microsecond)
		defer cancel()
	}
	most := 1 + source.IntN(8)
	got, err := n.poller.Poll(ctx, poll(claim, most, 5*time.Second))
	d.mu.Lock()
	defer d.mu.Unlock()
	d.polls++
	switch {
	case err != nil && ctx.Err() != nil:
		d.left++
	case err != nil:
		t.Errorf("poll: %v", err)
	case len(got) > most:
		t.Errorf("%d leases for a poll of %d", len(got), most)
	}
	for _, e := range got {
		if d.seen[e.JobId]++; d.seen[e.JobId] > 1 {
			t.Errorf("%s was delivered %d times", e.JobId, d.seen[e.JobId])
		}
	}
	if len(got) > 0 && len(d.seen) == d.total {
		close(d.all)
	}
}
