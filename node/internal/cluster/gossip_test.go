package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/dispatch"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// A list of queues arrives unchanged, or truncated to what fits in one message.
func TestQueuesFitAMessage(t *testing.T) {
	few := []string{"a", "b.c", strings.Repeat("x", 128)}
	if got := DecodeNames(EncodeNames(few)); !slices.Equal(got, few) {
		t.Errorf("%q came as %q", few, got)
	}
	if got := DecodeNames(EncodeNames(nil)); len(got) > 0 {
		t.Errorf("nothing came as %q", got)
	}
	var many []string
	for i := range dispatch.MaxInterest {
		many = append(many, fmt.Sprintf("%0128d", i))
	}
	payload := EncodeNames(many)
	got := DecodeNames(payload)
	if len(payload) > peer.MaxMessage || len(payload) < peer.MaxMessage-129 || !slices.Equal(got, many[:len(got)]) {
		t.Errorf("%d queues came in %d bytes", len(got), len(payload))
	}
}

// recordingTransport records each message as "recipient/kind/payload".
type recordingTransport struct {
	noTransport
	mu   sync.Mutex
	sent []string
}

func (r *recordingTransport) SendMessage(to string, kind byte, payload []byte) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sent = append(r.sent, fmt.Sprintf("%s/%d/%s", to, kind, payload))
}

// take returns the messages since the last call, sorted because peers are addressed in no particular order.
func (r *recordingTransport) take() []string {
	r.mu.Lock()
	defer r.mu.Unlock()
	sent := r.sent
	r.sent = nil
	slices.Sort(sent)
	return sent
}

const testPeriod = time.Second

// gossipFixture runs a Gossip with one topic and the peers a and b. It must be used in a synctest bubble.
type gossipFixture struct {
	*Gossip
	t         *testing.T
	transport recordingTransport
	// state is the topic's payload as a string, or the error that State returns.
	state   atomic.Pointer[any]
	samples atomic.Int64
	result  chan error
}

func startGossip(t *testing.T, onDemand bool, state any) *gossipFixture {
	f := &gossipFixture{t: t, result: make(chan error, 1)}
	f.set(state)
	peers := NewPeers("self", nil)
	peers.transport = &f.transport
	peers.Set([]control.StoreRecord{
		{UUID: "self", Addr: "self:1", State: control.StoreUp},
		{UUID: "a", Addr: "a:1", State: control.StoreUp},
		{UUID: "b", Addr: "b:1", State: control.StoreUp},
	})
	f.Gossip = NewGossip(peers, slog.New(slog.DiscardHandler))
	f.Publish(Topic{Kind: KindInterest, Period: testPeriod, OnDemand: onDemand, State: f.sample})
	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		defer close(f.result)
		f.result <- f.Run(ctx)
	}()
	t.Cleanup(func() {
		cancel()
		if err := <-f.result; err != nil {
			t.Errorf("Run returned %v", err)
		}
	})
	return f
}

func (f *gossipFixture) set(state any) { f.state.Store(&state) }

func (f *gossipFixture) sample() (messages [][]byte, empty bool, err error) {
	f.samples.Add(1)
	state := *f.state.Load()
	if payload, ok := state.(string); ok {
		return [][]byte{[]byte(payload)}, payload == "", nil
	}
	return nil, false, state.(error)
}

// expect lets d pass, and checks that each peer was sent exactly these payloads since the last call.
func (f *gossipFixture) expect(d time.Duration, payloads ...string) {
	f.t.Helper()
	time.Sleep(d)
	synctest.Wait()
	var want []string
	for _, payload := range payloads {
		want = append(want, "a/1/"+payload, "b/1/"+payload)
	}
	slices.Sort(want)
	if got := f.transport.take(); !slices.Equal(got, want) {
		f.t.Errorf("sent %q, want %q", got, want)
	}
}

func TestGossipRepeatsTheStateEveryPeriod(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startGossip(t, false, "x")
		g.expect(0, "x")
		g.expect(testPeriod - time.Millisecond)
		g.expect(time.Millisecond, "x")
		g.expect(3*testPeriod, "x", "x", "x")

		// Changed sends at once, and does not shift the schedule.
		g.expect(testPeriod / 2)
		g.set("y")
		g.Changed(KindInterest)
		g.expect(0, "y")
		g.expect(testPeriod/2, "y")
	})
}

func TestGossipSendsAnEmptyStateOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startGossip(t, false, "")
		g.expect(3 * testPeriod) // peers assume an empty state at the start
		g.set("x")
		g.expect(testPeriod, "x")
		g.set("")
		g.expect(5*testPeriod, "")
		g.set("y")
		g.expect(testPeriod, "y")
	})
}

func TestGossipSuspendsAnOnDemandTopicUntilChanged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startGossip(t, true, "")
		for range 2 { // the topic is suspended at the start, and again after its state became empty
			before := g.samples.Load()
			g.set("x")
			g.Changed(KindLeaders) // another topic
			g.expect(3 * time.Hour)
			if n := g.samples.Load() - before; n != 0 {
				t.Errorf("the suspended topic was sampled %d times", n)
			}
			g.Changed(KindInterest)
			g.expect(0, "x")
			g.expect(2*testPeriod, "x", "x")
			g.set("")
			g.expect(testPeriod, "")
		}
	})
}

func TestGossipStopsWhenStateFails(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := startGossip(t, false, "x")
		g.expect(0, "x")
		broken := errors.New("broken")
		g.set(broken)
		g.expect(testPeriod)
		select {
		case err := <-g.result:
			if !errors.Is(err, broken) {
				t.Errorf("Run returned %v, want %v", err, broken)
			}
		default:
			t.Error("Run has not returned")
		}
	})
}
