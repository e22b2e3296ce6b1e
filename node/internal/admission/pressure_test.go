package admission

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/node/clock"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

func TestLowPrioritiesAreRefusedFirst(t *testing.T) {
	for _, tc := range []struct {
		lag  time.Duration
		want int
	}{{-time.Hour, 0}, {2*time.Second - 1, 0}, {2 * time.Second, 1}, {12*time.Second - 1, 5}, {12 * time.Second, 6}, {time.Hour, 10}} {
		if got := refusedByLag(tc.lag); got != tc.want {
			t.Errorf("lag of %v: %d priorities are refused, must be %d", tc.lag, got, tc.want)
		}
	}
	for _, tc := range []struct {
		ageMS int64
		want  int
	}{{0, 0}, {10_000, 0}, {10_001, 1}, {11_000, 1}, {11_001, 2}, {19_000, 9}, {19_001, 10}, {1 << 40, 10}} {
		if got := refusedByAge(tc.ageMS, 10_000); got != tc.want {
			t.Errorf("age of %d ms: %d priorities are refused, must be %d", tc.ageMS, got, tc.want)
		}
	}
}

func TestShedLevelsSurviveEncoding(t *testing.T) {
	for _, s := range []shedLevels{{}, {lag: 10}, {queues: map[string]int{"a": 1, "mail": 10}}, {lag: 3, queues: map[string]int{"q": 2}}} {
		got, err := decodeShedLevels(s.encode())
		if err != nil || got.lag != s.lag || !maps.Equal(got.queues, s.queues) {
			t.Errorf("%v became %v (%v)", s, got, err)
		}
	}
	for _, bad := range []string{"", "\x0b", "\x00\x0bq\x00", "\x00\x01q"} {
		if got, err := decodeShedLevels([]byte(bad)); err == nil {
			t.Errorf("%q was read as %v", bad, got)
		}
	}
	many := shedLevels{queues: map[string]int{}}
	for i := range 10_000 {
		many.queues[strings.Repeat("q", 120)+fmt.Sprint(i)] = 1
	}
	if got, err := decodeShedLevels(many.encode()); err != nil || len(got.queues) == 0 || len(got.queues) >= len(many.queues) {
		t.Errorf("%d queues are told (%v)", len(got.queues), err)
	}
}

// Lag affects the shards of the node that reports it. Backlog age affects the queue in all shards. Reports expire.
func TestShedLevelsApplyUntilTheyExpire(t *testing.T) {
	p, now := newPressure(), time.Now()
	if p.any.Load() {
		t.Error("there is pressure from the start")
	}
	p.learn("a", shedLevels{lag: 2}, now)
	p.learn("b", shedLevels{queues: map[string]int{"mail": 6}}, now)
	for _, tc := range []struct {
		leader, queue string
		priority      int
		after         time.Duration
		want          time.Duration
	}{
		{"a", "other", 1, 0, time.Second},
		{"a", "other", 2, 0, 0},
		{"c", "other", 0, 0, 0},
		{"", "", 0, 0, 0},
		{"c", "mail", 5, 0, 5 * time.Second},
		{"c", "mail", 6, 0, 0},
		{"c", "mail", 5, levelsTTL, 5 * time.Second},
		{"c", "mail", 5, levelsTTL + 1, 0},
	} {
		err := p.admit(tc.leader, tc.queue, tc.priority, now.Add(tc.after))
		var overloaded *shard.Overloaded
		if (err != nil) != (tc.want > 0) || err != nil && (!errors.As(err, &overloaded) || overloaded.RetryAfter != tc.want) {
			t.Errorf("%v: got %v", tc, err)
		}
	}
	if lag, age := p.refusedLag.Load(), p.refusedAge.Load(); lag != 1 || age != 2 {
		t.Errorf("%d and %d were counted", lag, age)
	}
	p.learn("a", shedLevels{}, now)
	p.learn("b", shedLevels{}, now)
	if p.any.Load() {
		t.Error("the pressure does not end")
	}
}

// Nothing fires here. The lag is the age of the oldest timer, but what fell due in an outage counts only since the node leads.
func TestWorkIsRefusedWhileFiringIsBehind(t *testing.T) {
	c := &manualClock{now: time.UnixMilli(1_800_000_000_000)}
	n, apply := stalledController(t, c)
	apply(&storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1, Store: "s1"}})
	apply(&storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.MaxLevel}})
	for id, in := range map[string]time.Duration{"old": -time.Hour, "new": 3 * time.Second} {
		apply(&storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: []*storagev1.CreateJob{{
			Tenant: "default", JobId: id, Hash: []byte("8 bytes."), CatchUp: storagev1.CatchUp_CATCH_UP_ALL,
			Schedule: &storagev1.Schedule{AtMs: c.now.Add(in).UnixMilli()},
			Template: &storagev1.Template{Queue: "q", LeaseMs: 30_000, Retry: &storagev1.RetryPolicy{MaxAttempts: 1, FactorThousandths: 1000}},
		}}}})
	}
	n.Local.Dispatcher.Takeover(0, 1)
	_, err := n.Local.Dispatcher.Load(t.Context())
	ok(t, err)
	n.Local.Dispatcher.Plan()
	after := func(d time.Duration, lagSeconds float64, refused int) {
		t.Helper()
		c.now = c.now.Add(d)
		s, err := n.shedLevels()
		ok(t, err)
		if got := n.Stats().FiringLag.Seconds(); got != lagSeconds || s.lag != refused {
			t.Errorf("the lag is %v s and %d priorities are refused; want %v s and %d", got, s.lag, lagSeconds, refused)
		}
	}
	fireOne := &storagev1.Command{Advance: &storagev1.Advance{Limit: 1}}
	after(time.Second, 0, 0)
	after(4*time.Second, 5, 2)
	apply(fireOne)
	after(time.Second, 3, 1)
	apply(fireOne)
	after(time.Second, 0.999, 0) // the dispatcher still counts due timers, which cannot be older than the last advance
}

// stalledController returns a controller whose dispatcher's proposals are dropped. apply changes the rows of shard 0 without
// notifying the dispatcher.
func stalledController(t *testing.T, c *manualClock) (n *Controller, apply func(*storagev1.Command)) {
	t.Helper()
	quiet := slog.New(slog.DiscardHandler)
	guard, err := clock.New(clock.Config{StepLimit: time.Second, Sources: c, Logger: quiet}, 0)
	ok(t, err)
	engine, err := store.OpenPebble(t.TempDir(), store.Options{Logger: quiet, OnFatal: func(err error) { panic(err) }})
	ok(t, err)
	t.Cleanup(func() { ok(t, engine.Close()) })
	local := &hosted.Shards{Engine: engine, Clock: guard, Host: &replica.Host{}}
	n = &Controller{Config: Config{Local: local}, pressure: newPressure(), disks: &disks{}, quotas: &quotas{}}
	n.Local.Dispatcher, err = dispatch.New(dispatch.Config{Clock: func() time.Time { return c.now }, Logger: quiet}, stalledHost{guard, engine})
	ok(t, err)
	rows := store.NewShard(engine, 0, store.NewCache(1<<20))
	machine, index := fsm.Open(0, rows), uint64(0)
	return n, func(cmd *storagev1.Command) {
		t.Helper()
		index++
		machine.Apply(rows, index, &storagev1.Entry{Term: 1, StampMs: guard.Now(), Commands: []*storagev1.Command{cmd}})
		batch := engine.NewBatch()
		ok(t, rows.Flush(batch))
		_, err := engine.Commit(batch, false)
		ok(t, err)
		rows.Committed()
	}
}

// stalledHost is a dispatch.Host that drops all proposals.
type stalledHost struct {
	hosted.Clock
	engine *store.Pebble
}

func (stalledHost) ProposeAll([]shard.Command)        {}
func (stalledHost) ShardOf(_, _ string) uint32        { return 0 }
func (h stalledHost) Rows(shard uint32) dispatch.Rows { return store.NewReader(h.engine, shard) }

func ok(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// manualClock advances only when a test moves it.
type manualClock struct{ now time.Time }

func (c *manualClock) Wall() int64 { return c.now.UnixNano() }
func (c *manualClock) Boot() int64 { return c.now.UnixNano() }

// If the settings cannot be read because the shard has moved away, the next measurement reads them again.
func TestBoundsAreReadAgain(t *testing.T) {
	p, rows := newPressure(), &settingsRows{err: store.ErrReplaced}
	if err := p.readBounds(rows); !errors.Is(err, store.ErrReplaced) {
		t.Fatal(err)
	}
	rows.err = nil
	rows.put(&storagev1.QueueSettings{Name: "q", ShedAfterMs: 5000})
	if err := p.readBounds(rows); err != nil || p.bounds["q"] != 5000 {
		t.Errorf("bounds %v, error %v", p.bounds, err)
	}
}

func TestOnlyTheBoundsOfChangedQueuesAreReadAgain(t *testing.T) {
	p, rows := newPressure(), &settingsRows{}
	for _, name := range []string{"a", "b", "c", "d"} {
		rows.put(&storagev1.QueueSettings{Name: name, ShedAfterMs: 5000})
	}
	ok(t, p.readBounds(rows))
	rows.put(&storagev1.QueueSettings{Name: "a", ShedAfterMs: 1000})
	rows.put(&storagev1.QueueSettings{Name: "b", ShedAfterMs: 5000, Deleted: true})
	p.settingsChanged([]result.SettingRef{
		{Scope: keys.ScopeQueue, Name: "a"}, {Scope: keys.ScopeQueue, Name: "b"}, {Scope: keys.ScopeTenant, Name: "c"},
	})
	rows.reads = 0
	ok(t, p.readBounds(rows))
	if want := map[string]int64{"a": 1000, "c": 5000, "d": 5000}; !maps.Equal(p.bounds, want) || rows.reads != 2 {
		t.Errorf("%d reads gave the bounds %v, want 2 and %v", rows.reads, p.bounds, want)
	}
}

// settingsRows are a shard's rows of queues. It counts those that are read.
type settingsRows struct {
	values map[string][]byte
	reads  int
	err    error
}

func (r *settingsRows) put(q *storagev1.QueueSettings) {
	if r.values == nil {
		r.values = map[string][]byte{}
	}
	r.values[string(keys.Queue(q.Name))] = settings.Row{Queue: q}.Encode()
}

func (r *settingsRows) Get(key []byte) ([]byte, bool) {
	r.reads++
	value, ok := r.values[string(key)]
	return value, ok
}

func (r *settingsRows) Together(fn func()) { fn() }
func (r *settingsRows) Err() error         { return r.err }
func (r *settingsRows) Scan(_, _ []byte, fn func(key, value []byte) bool) {
	for key, value := range r.values {
		if r.reads++; !fn([]byte(key), value) {
			return
		}
	}
}
