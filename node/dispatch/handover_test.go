package dispatch

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/polls"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// TestLeasesThatAnotherCallOfTheClaimHasAreNotGivenBack: a first call that is gone when the leases come leaves them to
// its retry; only when both are gone are they given back, once.
func TestLeasesThatAnotherCallOfTheClaimHasAreNotGivenBack(t *testing.T) {
	gone, cancel := context.WithCancel(t.Context())
	cancel()
	for range 20 { // what a call notices first, its end or the leases, is chance
		for _, retryGone := range []bool{false, true} {
			m := newFixture(t)
			req := backend.PollRequest{ClaimID: "c", Worker: "w", Queues: []string{"q"}, Max: 1, Wait: time.Minute}
			var p *polls.Poll
			m.d.mu.Lock()
			for range 2 {
				var err error
				if p, err = m.d.enter(&req, 0, true); err != nil {
					t.Fatal(err)
				}
			}
			m.d.polls.Credit(p, 0, 0, []*storagev1.Execution{{Tenant: "t", JobId: "a", ClaimId: "c", Fencing: 1}}, time.Now())
			m.d.mu.Unlock()
			if got, err := m.d.wait(gone, p, &req); len(got) != 0 || !errors.Is(err, context.Canceled) {
				t.Fatalf("the call that is gone got %v, %v", got, err)
			}
			if n := len(m.sh.takeReleases()); n != 0 {
				t.Fatalf("%d leases were given back that the retry has", n)
			}
			ctx, leases, released := t.Context(), 1, 0
			if retryGone {
				ctx, leases, released = gone, 0, 1
			}
			got, err := m.d.wait(ctx, p, &req)
			if len(got) != leases || !errors.Is(err, ctx.Err()) {
				t.Fatalf("the retry, gone %v, got %v, %v", retryGone, got, err)
			}
			if n := len(m.sh.takeReleases()); n != released {
				t.Fatalf("%d leases were given back, want %d", n, released)
			}
		}
	}
}

// TestACallCannotGiveBackWhatAnotherHas: a call that cannot deliver its leases gives them back, unless another call of
// the claim has been handed them, whether it waited along or came later.
func TestACallCannotGiveBackWhatAnotherHas(t *testing.T) {
	for name, c := range map[string]struct {
		joins, retries bool
		released       int
	}{
		"alone":         {released: 1},
		"waited along":  {joins: true},
		"retried later": {retries: true},
	} {
		m := newFixture(t)
		req := backend.PollRequest{ClaimID: "c", Worker: "w", Queues: []string{"q"}, Max: 1, Wait: time.Minute}
		m.d.mu.Lock()
		p, err := m.d.enter(&req, 0, true)
		if err == nil && c.joins {
			p, err = m.d.enter(&req, 0, true)
		}
		if err != nil {
			t.Fatal(err)
		}
		m.sh.leases.Add(&storagev1.Execution{ClaimId: "c", Fencing: 1})
		m.d.polls.Credit(p, 0, 0, []*storagev1.Execution{{Tenant: "t", JobId: "a", ClaimId: "c", Fencing: 1}}, time.Now())
		m.d.mu.Unlock()
		got, err := m.d.wait(t.Context(), p, &req)
		if err != nil || len(got) != 1 {
			t.Fatalf("%s: %v, %v", name, got, err)
		}
		if c.retries {
			m.d.mu.Lock()
			m.d.leases.MarkShared("c")
			m.d.mu.Unlock()
		}
		m.d.Release(got)
		if n := len(m.sh.takeReleases()); n != c.released {
			t.Errorf("%s: %d leases given back, want %d", name, n, c.released)
		}
		m.d.mu.Lock()
		m.sh.leases.End(&result.LeaseRef{ClaimID: "c", Fencing: 1})
		if m.d.leases.Release(got); len(m.sh.takeReleases()) != 1 {
			t.Errorf("%s: the claim is remembered beyond its leases", name)
		}
		m.d.mu.Unlock()
	}
}

// leasedRows is a fixture with rows of leases.
type leasedRows struct {
	*fixture
	rows map[string][]byte
}

func (l leasedRows) Rows(uint32) Rows { return l }

func (l leasedRows) Get(key []byte) ([]byte, bool) {
	value, ok := l.rows[string(key)]
	return value, ok
}

// TestATakeoverLeavesAWaitingPollWhatItHas: a poll has lease 1 and waits on for another shard's round, which may bring it
// one more, while the leadership of the first shard comes back. There stands lease 2 of its claim, too, of which it has not
// heard. It keeps the first, once, and the second is released, because a poll that has a lease takes no more.
func TestATakeoverLeavesAWaitingPollWhatItHas(t *testing.T) {
	for name, c := range map[string]struct {
		most          int
		got, released []uint64
	}{
		"it has room":       {most: 3, got: []uint64{1}, released: []uint64{2}},
		"it has all it may": {most: 2, got: []uint64{1}, released: []uint64{2}},
	} {
		m := newFixture(t)
		d := m.d
		l := leasedRows{m, map[string][]byte{}}
		d.loader.host = l
		leases := []*storagev1.Execution{
			{Tenant: "t", JobId: "a", ClaimId: "c", Fencing: 1}, {Tenant: "t", JobId: "b", ClaimId: "c", Fencing: 2},
		}
		for _, e := range leases {
			value, err := e.MarshalVT()
			if err != nil {
				t.Fatal(err)
			}
			l.rows[string(keys.Leased(e.Fencing))] = value
		}
		d.mu.Lock()
		p, err := d.enter(&backend.PollRequest{ClaimID: "c", Worker: "w", Queues: []string{"q"}, Max: c.most, Wait: time.Minute}, 0, true)
		if err != nil {
			t.Fatal(err)
		}
		d.polls.Reserve(p, 1, 0, time.Now())
		d.polls.Credit(p, 0, 0, leases[:1], time.Now())
		d.mu.Unlock()
		d.StepDown(0)
		d.Takeover(0, 2)
		sh := d.shards.byID[0]
		for _, e := range leases {
			sh.leases.Add(e)
		}
		if err := d.loader.adopt(sh); err != nil {
			t.Fatal(err)
		}
		var got, released []uint64
		granted, _ := p.Result()
		for _, e := range granted {
			got = append(got, e.Fencing)
		}
		for _, r := range sh.takeReleases() {
			released = append(released, r.Fencing)
		}
		if !slices.Equal(got, c.got) || !slices.Equal(released, c.released) {
			t.Errorf("%s: the poll has %v, given back are %v; want %v and %v", name, got, released, c.got, c.released)
		}
	}
}
