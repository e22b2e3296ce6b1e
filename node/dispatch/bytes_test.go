package dispatch_test

import (
	"fmt"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

const largePayload = 250 << 10

func limitedPoll(claim string, maxBytes int) backend.PollRequest {
	return backend.PollRequest{ClaimID: claim, Worker: "w", Queues: []string{"q"}, Max: 1000, MaxBytes: maxBytes, Wait: 5 * time.Second}
}

func idsOf(leases []*storagev1.Execution) (ids []string) {
	for _, e := range leases {
		ids = append(ids, e.JobId)
	}
	slices.Sort(ids)
	return ids
}

// Every job is delivered within the limit, none is leased and released, and a repeated claim gets the same leases.
func TestPollsKeepWithinTheirByteLimit(t *testing.T) {
	const maxBytes = 1 << 20
	for name, prepare := range map[string]func(*world){
		"falling due while the poll waits": func(*world) {},
		"ready":                            func(*world) { time.Sleep(2 * time.Second) },
		"timers read after a takeover":     func(w *world) { w.takeOverAll() },
		"ready and read after a takeover": func(w *world) {
			time.Sleep(2 * time.Second)
			w.takeOverAll()
		},
	} {
		t.Run(name, func(t *testing.T) {
			inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
				w.create(numbered(20, job{id: "large", in: time.Second, payloadBytes: largePayload})...)
				w.create(numbered(100, job{id: "small", in: time.Second})...)
				prepare(w)
				for delivered, claims := 0, 0; delivered < 120; claims++ {
					req := limitedPoll(fmt.Sprint("c", claims), maxBytes)
					leases := w.pollFor(req)
					if len(leases) == 0 || fsm.LeasesWithin(leases, maxBytes) < len(leases) || claims >= 120/(maxBytes/largePayload) {
						t.Fatalf("claim %d got %v", claims, idsOf(leases))
					}
					if again := w.pollFor(req); !slices.Equal(idsOf(again), idsOf(leases)) {
						t.Errorf("the repeated claim got %v, the first %v", idsOf(again), idsOf(leases))
					}
					if delivered += len(leases); w.rowsOf(keys.KindLeased) != delivered {
						t.Fatalf("%d leased, %d delivered", w.rowsOf(keys.KindLeased), delivered)
					}
				}
				if n := w.d.Stats().LeasesReleased; n != 0 {
					t.Errorf("%d leases were released", n)
				}
			})
		})
	}
}

func (w *world) takeOverAll() {
	for _, sh := range w.shards {
		w.depose(sh)
		w.lead(sh)
	}
	synctest.Wait()
}

func TestOnlyTheFirstLeaseOfAClaimMayExceedItsByteLimit(t *testing.T) {
	inWorld(t, 4, dispatch.Config{}, func(t *testing.T, w *world) {
		w.create(numbered(8, job{id: "j", in: time.Second, payloadBytes: largePayload})...)
		for _, claim := range []string{"falling due", "ready"} {
			if leases := w.pollFor(limitedPoll(claim, 1)); len(leases) != 1 {
				t.Errorf("%s: got %v", claim, idsOf(leases))
			}
			time.Sleep(time.Second)
		}
		continued := limitedPoll("continued", largePayload)
		continued.Continued = true
		if leases := w.pollFor(continued); len(leases) != 0 || w.rowsOf(keys.KindLeased) != 2 {
			t.Errorf("a continued claim got %v", idsOf(leases))
		}
	})
}

// A job can grow while its claim is in flight. What does not fit is ready again at once,
// even if the claim is being retried, and has not used an attempt.
func TestLeasesBeyondTheByteLimitAreReleased(t *testing.T) {
	inWorld(t, 1, dispatch.Config{}, func(t *testing.T, w *world) {
		jobs := numbered(8, job{in: time.Second})
		w.create(jobs...)
		var running sync.WaitGroup
		var leases []*storagev1.Execution
		running.Go(func() { leases = w.pollFor(limitedPoll("c", 1<<20)) })
		synctest.Wait()
		w.held.Store(true)
		for _, j := range jobs {
			w.Propose(0, &storagev1.Command{UpdateJob: &storagev1.UpdateJob{
				Tenant: "default", JobId: j.id, Fields: []string{"payload"}, Template: &storagev1.Template{Payload: make([]byte, largePayload)},
			}}, func(result.Result, error) {})
		}
		time.Sleep(1100 * time.Millisecond)
		w.held.Store(false)
		w.signal()
		running.Wait()
		if again := w.pollFor(limitedPoll("c", 1<<20)); len(leases) != 4 || !slices.Equal(idsOf(again), idsOf(leases)) {
			t.Errorf("got %v, then %v", idsOf(leases), idsOf(again))
		}
		time.Sleep(time.Second)
		rest := w.poll("rest", 1000, time.Second)
		if len(rest) != 4 || w.d.Stats().LeasesReleased != 4 || slices.ContainsFunc(rest, func(e *storagev1.Execution) bool { return e.Attempt != 1 }) {
			t.Errorf("then %v, with %d released", idsOf(rest), w.d.Stats().LeasesReleased)
		}
	})
}
