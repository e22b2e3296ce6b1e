package ready

import (
	"maps"
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// settingsRows are a shard's rows of settings, by key.
type settingsRows map[string][]byte

func (r settingsRows) Get(key []byte) ([]byte, bool) {
	value, ok := r[string(key)]
	return value, ok
}

func (r settingsRows) Scan(start, end []byte, fn func(key, value []byte) bool) {
	for _, key := range slices.Sorted(maps.Keys(r)) {
		if key >= string(start) && key < string(end) && !fn([]byte(key), r[key]) {
			return
		}
	}
}

func (r settingsRows) put(row settings.Row) result.SettingRef {
	p := row.Pause()
	r[string(keys.Settings(p.Scope, p.Name))] = row.Encode()
	return result.SettingRef{Scope: p.Scope, Name: p.Name}
}

func (r settingsRows) takeOver(t *testing.T, ix *Index, id uint32) *Shard {
	t.Helper()
	loaded, err := ReadSettings(r)
	if err != nil {
		t.Fatal(err)
	}
	sh := ix.AddShard(id, timers.NewIndex(0, time.Time{}), shares.NewShard())
	ix.SetSettings(sh, loaded)
	return sh
}

func (r settingsRows) apply(t *testing.T, sh *Shard, changed ...result.SettingRef) {
	t.Helper()
	changes, err := ReadChanges(r, changed)
	if err != nil {
		t.Fatal(err)
	}
	sh.ix.ChangeSettings(sh, changes)
}

func randomSetting(random *rand.Rand, names []string) settings.Row {
	name, isPaused, isDeleted := names[random.IntN(len(names))], random.IntN(3) == 0, random.IntN(4) == 0
	var limits *storagev1.Limits
	if n := random.Uint32N(3); n > 0 {
		limits = &storagev1.Limits{Era: 1, Rate: &storagev1.Rate{Starts: n, PerMs: 1000}}
	}
	switch random.IntN(3) {
	case 0:
		priorities := []*storagev1.PriorityShares{nil, {Strict: true}}[random.IntN(2)]
		return settings.Row{Queue: &storagev1.QueueSettings{Name: name, Paused: isPaused, Deleted: isDeleted, Limits: limits, Shares: priorities}}
	case 1:
		weight := random.Uint32N(4)
		return settings.Row{Tenant: &storagev1.TenantSettings{Name: name, Paused: isPaused, Deleted: isDeleted, Limits: limits, Weight: weight}}
	default:
		return settings.Row{Rule: &storagev1.PauseRule{Id: name, Deleted: isDeleted, Tenant: []string{"", "a"}[random.IntN(2)]}}
	}
}

func TestChangesLeaveTheSameSettingsAsATakeover(t *testing.T) {
	random, stored, names := rand.New(rand.NewPCG(1, 2)), settingsRows{}, []string{"a", "b", "c"}
	sh := stored.takeOver(t, New(Config{}), 1)
	for step := range 500 {
		var changed []result.SettingRef
		for range 1 + random.IntN(3) {
			changed = append(changed, stored.put(randomSetting(random, names)))
		}
		stored.apply(t, sh, changed...)
		want := stored.takeOver(t, New(Config{}), 1)
		inEffect := func(sh *Shard) []any {
			s := sh.settings
			return []any{s.pausedQueues, s.pausedTenants, s.ruleTenants, sh.ix.shares, sh.ix.weights, sh.permits.HasLimits()}
		}
		if !reflect.DeepEqual(inEffect(sh), inEffect(want)) {
			t.Fatalf("step %d: the settings are %v, want %v", step, inEffect(sh), inEffect(want))
		}
		for _, name := range names {
			for _, n := range []shares.Name{shares.Queue(name), shares.Tenant(name)} {
				if got := sh.permits.Limits(n); !proto.Equal(got, want.permits.Limits(n)) {
					t.Fatalf("step %d: the limits of %v are %v, want %v", step, n, got, want.permits.Limits(n))
				}
			}
		}
	}
}

func TestTheWeightsOfAShardThatLagsEndWithItsLeadership(t *testing.T) {
	ix, current, lagging := New(Config{}), settingsRows{}, settingsRows{}
	first, second := current.takeOver(t, ix, 1), lagging.takeOver(t, ix, 2)
	current.apply(t, first, current.put(settings.Row{Tenant: &storagev1.TenantSettings{Name: "a", Version: 2, Weight: 9}}))
	lagging.apply(t, second, lagging.put(settings.Row{Tenant: &storagev1.TenantSettings{Name: "a", Version: 1, Weight: 5}}))
	if ix.DropShard(second); ix.weights["a"] != 9 {
		t.Errorf("the tenant's weight is %d, want 9", ix.weights["a"])
	}
}
