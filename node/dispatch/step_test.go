package dispatch_test

import (
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// stepped is a host and a dispatcher in one goroutine, by a clock that stands unless the test moves it.
type stepped struct {
	*world
	t     *testing.T
	clock time.Time
}

func newStepped(t *testing.T, cfg dispatch.Config) *stepped {
	s := &stepped{t: t, clock: time.UnixMilli(1_800_000_000_000)}
	cfg.Clock = func() time.Time { return s.clock }
	s.world = newWorld(t, 1, cfg, cfg.Clock)
	s.lead(s.shards[0])
	return s
}

// settle does what is to be done now, until nothing is.
func (s *stepped) settle() (sleep time.Duration) {
	for {
		sleep = s.d.Plan()
		more, err := s.d.Load(s.t.Context())
		if err != nil {
			s.t.Fatal(err)
		}
		s.mu.Lock()
		batch := s.mailbox
		s.mailbox = nil
		s.mu.Unlock()
		if len(batch) > 0 {
			s.apply(s.shards[0], batch)()
		}
		if plan, load := s.d.Woken(); !plan && !load && !more && len(batch) == 0 {
			return sleep
		}
	}
}

// begin begins a poll that is to wait.
func (s *stepped) begin(claim string, n int) *dispatch.Waiter {
	leases, w, err := s.d.Begin(backend.PollRequest{ClaimID: claim, Worker: "w", Queues: []string{"q"}, Max: n, Wait: time.Second})
	if err != nil || leases != nil || w == nil {
		s.t.Fatalf("poll %s: %v, %v, %v", claim, leases, w, err)
	}
	return w
}

func (s *stepped) createOne(in time.Duration) {
	go s.create(job{id: "j", in: in})
	for <-s.wake; len(s.mailbox) == 0; <-s.wake {
	}
}

// put applies a command at once: nothing is planned or loaded for it yet.
func (s *stepped) put(cmd *storagev1.Command) {
	s.apply(s.shards[0], []proposed{{0, cmd, func(r result.Result, err error) {
		if err != nil || r.Refusal != nil {
			s.t.Fatalf("not applied: %+v, %v", r.Refusal, err)
		}
	}}})()
}

func (s *stepped) mayOfferMore(when string, want bool) {
	s.t.Helper()
	if got := s.d.MayOfferMore(); got != want {
		s.t.Errorf("%s: may offer more: %t, want %t", when, got, want)
	}
}

// A dispatcher that is driven step by step needs neither Run nor a clock that goes by itself: a timer fires at its instant
// into the hands of who waits, and a claim that is made again has the same lease.
func TestSteppingOnAManualClock(t *testing.T) {
	s := newStepped(t, dispatch.Config{})
	s.settle()
	s.createOne(300 * time.Millisecond)
	if sleep := s.settle(); sleep <= 0 || sleep > 300*time.Millisecond {
		t.Errorf("with a timer in 300 ms it sleeps for %v", sleep)
	}
	w := s.begin("c", 1)
	s.settle()
	if got, over := w.Over(); over {
		t.Fatalf("over before anything is due: %v", got)
	}
	s.clock = s.clock.Add(300 * time.Millisecond)
	s.settle()
	got, over := w.Over()
	if !over || len(got) != 1 {
		t.Fatalf("due: %v, %v", got, over)
	}
	again, _, err := s.d.Begin(backend.PollRequest{ClaimID: "c", Worker: "w", Queues: []string{"q"}, Max: 1, Wait: time.Second})
	if err != nil || len(again) != 1 || again[0].Fencing != got[0].Fencing || keys.ExecutionID(again[0]) != keys.ExecutionID(got[0]) {
		t.Errorf("the claim again: %v, %v", again, err)
	}
}

// A wait that is over ends a poll with nothing; one of two calls that wait together goes alone.
func TestStepsExpire(t *testing.T) {
	s := newStepped(t, dispatch.Config{})
	s.settle()
	first, second := s.begin("c", 1), s.begin("c", 1)
	if !first.Expire() {
		t.Error("the first of two calls still waits")
	}
	if second.Expire() {
		t.Error("the last call has gone without the poll")
	}
	if got, over := second.Over(); !over || len(got) != 0 {
		t.Errorf("expired: %v, %v", got, over)
	}
}

func TestMoreMayBeOfferedUntilRowsAreRead(t *testing.T) {
	s := newStepped(t, dispatch.Config{})
	s.put(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Paused: true}})
	s.settle()
	s.createOne(0)
	s.settle()
	s.mayOfferMore("paused", false)
	s.put(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 2}})
	s.mayOfferMore("settings are to be read", true)
	s.pause = func() { s.mayOfferMore("settings are being read", true) }
	if _, err := s.d.Load(t.Context()); err != nil {
		t.Fatal(err)
	}
	s.mayOfferMore("rows are to be read", true)
	s.pause = func() { s.mayOfferMore("rows are being read", true) }
	s.settle()
	s.mayOfferMore("rows were read", false)
}

func TestMoreMayBeOfferedUntilNewPermitsArePlanned(t *testing.T) {
	s := newStepped(t, dispatch.Config{})
	s.put(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 1, Limits: &storagev1.Limits{Era: 1, Concurrency: 10}}})
	s.settle()
	s.createOne(0)
	s.settle()
	permit := func(version uint64) {
		s.put(&storagev1.Command{SetPermits: &storagev1.SetPermits{Items: []*storagev1.PermitItem{{
			Of: storagev1.LimitOf_LIMIT_OF_QUEUE, Name: "q", Era: 1, Version: version, Concurrency: uint32(version),
		}}}})
	}
	s.mayOfferMore("held back", false)
	permit(1)
	s.mayOfferMore("permitted", true)
	s.settle()
	s.mayOfferMore("offered", false)
	permit(2)
	s.mayOfferMore("permitted more, with nothing held back", false)
}
