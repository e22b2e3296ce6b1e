package dispatch_test

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func TestHeldFindsLeasesAndTakesNone(t *testing.T) {
	inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
		w.create(numbered(10, job{})...)
		time.Sleep(time.Second)
		got := w.poll("c", 4, time.Second)
		if len(got) != 4 {
			t.Fatalf("%d leases", len(got))
		}
		held, _, err := w.d.Held("c")
		if err != nil || !slices.Equal(ids(held), ids(got)) {
			t.Errorf("held %v, %v; leased %v", ids(held), err, ids(got))
		}
		if held, _, err := w.d.Held("another"); err != nil || len(held) != 0 {
			t.Errorf("another claim holds %v, %v", ids(held), err)
		}
		// The retry has them now: the first call cannot give them back.
		w.d.Release(got)
		time.Sleep(time.Second)
		if n := w.rowsOf(keys.KindLeased); n != 4 {
			t.Errorf("%d leased after the first call gave back what its retry has", n)
		}
	})
}

// The connection of the first call has broken, and the leader has not noticed. A lease granted after the lookup would reach no worker.
func TestHeldEndsTheClaimsOpenPoll(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		w.create(numbered(1, job{in: 5 * time.Second})...)
		granted := make(chan int)
		go func() { granted <- len(w.poll("c", 1, time.Minute)) }()
		time.Sleep(time.Second)
		if held, shards, err := w.d.Held("c"); err != nil || len(held) != 0 || len(shards) != 1 {
			t.Fatalf("the lookup found %v in shards %v, with error %v", ids(held), shards, err)
		}
		if n := <-granted; n != 0 {
			t.Errorf("the poll got %d leases after the lookup had reported none", n)
		}
		if got := w.poll("c", 1, time.Minute); len(got) != 1 {
			t.Errorf("a new poll of the claim got %d leases, want 1", len(got))
		}
	})
}

// A lease is applied, and its leadership ends before it hears of it.
func TestAPollEndsInDoubtWithItsLeadership(t *testing.T) {
	cfg := dispatch.Config{IsAmbiguous: func(err error) bool { return errors.Is(err, errLost) }}
	for name, waited := range map[string]time.Duration{"ready": time.Minute, "leased as it fires": 0} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 1, cfg, func(t *testing.T, w *world) {
				told := func(when string, wantLeases, wantShards int) {
					t.Helper()
					if held, shards, err := w.d.Held("c"); err != nil || len(held) != wantLeases || len(shards) != wantShards {
						t.Errorf("%s: %v are held in shards %v, %v; want %d in %d", when, ids(held), shards, err, wantLeases, wantShards)
					}
				}
				w.create(numbered(3, job{in: time.Second})...)
				time.Sleep(waited)
				w.turn.Store(int64(4 * time.Second))
				ended := make(chan error)
				go func() {
					_, err := w.d.Poll(t.Context(), backend.PollRequest{ClaimID: "c", Worker: "w", Queues: []string{"q"}, Max: 5, Wait: time.Minute})
					ended <- err
				}()
				time.Sleep(2 * time.Second)
				told("on their way", 0, 0)
				w.depose(w.shards[0])
				if err := <-ended; !errors.Is(err, dispatch.ErrInDoubt) {
					t.Errorf("the poll ended with %v", err)
				}
				told("without a leader", 0, 0)
				w.lead(w.shards[0])
				time.Sleep(time.Second)
				told("by the next leader", 3, 1)
			})
		})
	}
}
