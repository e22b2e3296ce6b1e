package node

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/dispatch/shares"
	"github.com/carillon-scheduler/carillon/node/expand"
	"github.com/carillon-scheduler/carillon/node/internal/admin"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/internal/maintenance"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
	"github.com/carillon-scheduler/carillon/store"
)

// The dispatcher does not run here, so the claim causes no round and only the second idle check can detect it.
func TestWorkIsNotSettledWhenAClaimComesMeanwhile(t *testing.T) {
	logger := slog.New(slog.DiscardHandler)
	engine, err := store.OpenPebble("pebble", store.Options{FS: store.NewMemoryFS(), Logger: logger})
	if err != nil {
		t.Fatal(err)
	}
	defer engine.Close()
	d, err := dispatch.New(dispatch.Config{Logger: logger}, emptyHost{engine})
	if err != nil {
		t.Fatal(err)
	}
	d.Takeover(0, 1)
	if _, err := d.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	key := append(keys.ReadyStreamPrefix("q", 0, "default", ""), "an execution"...)
	d.Applied(0, &result.Effects{Ready: []result.ReadyRef{{Key: key, Queue: "q", Tenant: "default"}}})
	local := &hosted.Shards{Dispatcher: d, Map: shard.NewLiveMap(&shard.Map{})}
	r := &Running{
		dispatcher: d, work: &admin.ClockWork{Local: local, Expander: &expand.Expander{}, Tasks: &maintenance.Tasks{}},
	}
	r.work.Permits = onPermitRequest(func() {})
	if work, err := r.Work(t.Context()); err != nil || !work.Settled || work.Queues["q"].Ready != 1 {
		t.Fatalf("without a claim: %+v, %v", work, err)
	}
	r.work.Permits = onPermitRequest(func() { // called between the two idle checks
		if _, _, err := d.Begin(backend.PollRequest{ClaimID: "c", Worker: "w", Queues: []string{"q"}, Max: 1, Wait: time.Second}); err != nil {
			t.Fatal(err)
		}
	})
	if work, err := r.Work(t.Context()); err != nil || work.Settled {
		t.Errorf("with a claim that is about to get what is ready: %+v, %v", work, err)
	}
}

// onPermitRequest calls itself and reports that nothing is throttled.
type onPermitRequest func()

func (f onPermitRequest) Ask(context.Context) *shares.Asking {
	f()
	return nil
}

// emptyHost has shards without rows, and a clock that does not move.
type emptyHost struct{ engine store.Engine }

func (emptyHost) ProposeAll([]shard.Command)        {}
func (h emptyHost) Rows(shard uint32) dispatch.Rows { return store.NewReader(h.engine, shard) }
func (emptyHost) ShardOf(_, _ string) uint32        { return 0 }
func (emptyHost) Now() int64                        { return 1_800_000_000_000 }
func (emptyHost) MayFire() bool                     { return true }
