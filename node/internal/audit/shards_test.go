package audit

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// memoryRows is an rows.State in memory.
type memoryRows map[string][]byte

func (r memoryRows) Get(key []byte) ([]byte, bool) { value, ok := r[string(key)]; return value, ok }
func (r memoryRows) Set(key, value []byte)         { r[string(key)] = value }
func (r memoryRows) Delete(key []byte)             { delete(r, string(key)) }

func (r memoryRows) DeleteRange(start, end []byte) {
	maps.DeleteFunc(r, func(key string, _ []byte) bool { return key >= string(start) && key < string(end) })
}

func (r memoryRows) Scan(start, end []byte, fn func(key, value []byte) bool) {
	for _, key := range slices.Sorted(maps.Keys(r)) {
		if key >= string(start) && key < string(end) && !fn([]byte(key), r[key]) {
			return
		}
	}
}

type testShard struct {
	rows    memoryRows
	machine *fsm.Machine
	// A shard that is down has no leader. One that hangs has a leader that never responds.
	down, hangs bool
}

// cluster is four shards with real state machines. A write takes a millisecond.
type cluster struct {
	t *testing.T

	mu      sync.Mutex
	shards  map[uint32]*testShard
	entries int
	last    uint32
}

func newCluster(t *testing.T) *cluster {
	c := &cluster{t: t, shards: map[uint32]*testShard{}}
	for id := range uint32(4) {
		s := &testShard{rows: memoryRows{}}
		s.machine = fsm.Open(id+1, s.rows)
		s.apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1}})
		s.apply(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.MaxLevel}})
		c.shards[id+1] = s
	}
	return c
}

func (s *testShard) apply(cmd *storagev1.Command) result.Result {
	results, _ := s.machine.Apply(s.rows, 1, &storagev1.Entry{Term: 1, StampMs: time.Now().UnixMilli(), Commands: []*storagev1.Command{cmd}})
	return results[0]
}

// change calls fn for the given shards, or for all.
func (c *cluster) change(fn func(*testShard), ids ...uint32) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for id, s := range c.shards {
		if len(ids) == 0 || slices.Contains(ids, id) {
			fn(s)
		}
	}
}

func (c *cluster) setDown(down bool, ids ...uint32) {
	c.change(func(s *testShard) { s.down = down }, ids...)
}

func (c *cluster) Current() *shard.Map { return shard.EvenMap(1, c.Shards()...) }

func (c *cluster) Shards() []uint32 { return []uint32{1, 2, 3, 4} }

func (c *cluster) ShardOf(string, string) uint32 { return 1 }

func (c *cluster) hasLeader(id uint32) (has bool) {
	c.change(func(s *testShard) { has = !s.down }, id)
	return has
}

func (c *cluster) Do(ctx context.Context, id uint32, cmd *storagev1.Command) (res result.Result, err error) {
	time.Sleep(time.Millisecond)
	hangs := false
	c.change(func(s *testShard) {
		if hangs = s.hangs; !hangs {
			res, c.entries, c.last = s.apply(cmd), c.entries+1, id
		}
	}, id)
	if hangs {
		<-ctx.Done()
		return res, ctx.Err()
	}
	return res, nil
}

var errNoQuorum = errors.New("no quorum")

func (c *cluster) View(_ context.Context, id uint32, stale bool, fn func(rows.Reader) error) (err error) {
	c.change(func(s *testShard) {
		if err = errNoQuorum; stale || !s.down {
			err = fn(s.rows)
		}
	}, id)
	return err
}

// start runs a log until stop is called or the test ends.
func (c *cluster) start(dir string) (log *Log, stop func()) {
	log = New(Config{
		Shards: c, HasLeader: c.hasLeader, Now: func() int64 { return time.Now().UnixMilli() },
		Node: "n1", Dir: dir, Logger: slog.New(slog.DiscardHandler),
	})
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		if err := log.Run(ctx); err != nil {
			c.t.Error(err)
		}
	})
	stop = func() { cancel(); running.Wait() }
	c.t.Cleanup(stop)
	return log, stop
}

// list returns all pages of a query. An unset limit or end of the time range selects everything.
func (c *cluster) list(q backend.AuditQuery) (all []*storagev1.AuditRecord, pages int) {
	c.t.Helper()
	q.Limit, q.UntilMS = cmp.Or(q.Limit, 1000), cmp.Or(q.UntilMS, 1<<60)
	for {
		records, next, err := Reader{c}.ListAudit(c.t.Context(), q)
		if err != nil || len(records) > q.Limit {
			c.t.Fatalf("%d records: %v", len(records), err)
		}
		if all, pages, q.Cursor = append(all, records...), pages+1, next; next == nil {
			return all, pages
		}
	}
}

// expect checks the actions and outcomes of all records, newest first.
func (c *cluster) expect(want ...string) {
	c.t.Helper()
	var got []string
	records, _ := c.list(backend.AuditQuery{})
	for _, rec := range records {
		got = append(got, rec.Action+"="+rec.Outcome)
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("records are %q, want %q", got, want)
	}
}
