package dispatch

import (
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	sharding "github.com/carillon-scheduler/carillon/shard"
)

// fixture is a dispatcher that leads shard 0, and its host. Its proposals get no response.
type fixture struct {
	d  *Dispatcher
	sh *shard
	// keys holds the sorted keys of the rows that scans find.
	keys []string
}

func newFixture(t testing.TB) *fixture { return newFixtureWith(t, Config{MaxReady: 64}) }

func newFixtureWith(t testing.TB, cfg Config) *fixture {
	m := &fixture{}
	d, err := New(cfg, m)
	if err != nil {
		t.Fatal(err)
	}
	m.d, m.sh = d, d.lead(t, 0)
	return m
}

func (*fixture) ProposeAll([]sharding.Command) {}
func (*fixture) ShardOf(string, string) uint32 { return 0 }
func (*fixture) Now() int64                    { return 0 }
func (*fixture) MayFire() bool                 { return true }
func (m *fixture) Rows(uint32) Rows            { return m }
func (*fixture) Err() error                    { return nil }
func (*fixture) Get([]byte) ([]byte, bool)     { return nil, false }
func (*fixture) Together(fn func())            { fn() }

func (m *fixture) Scan(start, end []byte, fn func(key, value []byte) bool) {
	at, _ := slices.BinarySearch(m.keys, string(start))
	for at < len(m.keys) && m.keys[at] < string(end) && fn([]byte(m.keys[at]), nil) {
		at++
	}
}

func (m *fixture) add(ref result.ReadyRef) {
	m.keys = append(m.keys, string(ref.Key))
	slices.Sort(m.keys)
	m.sh.index.Add(&ref)
}

// lead takes over a shard and loads it.
func (d *Dispatcher) lead(t testing.TB, id uint32) *shard {
	d.Takeover(id, 1)
	d.loadAll(t)
	return d.shards.byID[id]
}

func (d *Dispatcher) loadAll(t testing.TB) {
	for more, err := true, error(nil); more; {
		if more, err = d.Load(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
}

func (sh *shard) takeReleases() []*storagev1.Completion { return sh.leases.BeginRelease(roundLimit) }

// readyRef is an execution of priority 0 that is ready.
func readyRef(t *testing.T, queue, tenant, key, id string) result.ReadyRef {
	t.Helper()
	return readyRefAt(t, queue, tenant, key, id, 1)
}

func readyRefAt(t *testing.T, queue, tenant, key, id string, dueMS int64) result.ReadyRef {
	t.Helper()
	ref, err := query.DecodeReady(keys.Ready(&storagev1.Execution{
		Tenant: tenant, JobId: id, Incarnation: 1, NominalMs: dueMS, Kind: storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE,
		Template: &storagev1.Template{Queue: queue, FairnessKey: key},
	}))
	if err != nil {
		t.Fatal(err)
	}
	return ref
}
