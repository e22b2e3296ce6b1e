package route

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// slowRelease is a node that gives leases back when it is told to.
type slowRelease struct {
	*node
	entered, goOn chan struct{}
}

func (s slowRelease) Release(leases []*storagev1.Execution) {
	select {
	case s.entered <- struct{}{}:
	default:
	}
	<-s.goOn
	s.node.Release(leases)
}

// What is on its way back when a node stops goes on as what comes later does.
func TestLeasesUnderWayWhenTheStopBeginsAreGivenBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b")
		c.lead(2, "b")
		a, b := c.nodes["a"], c.nodes["b"]
		b.poller = NewPoller(b.router, PollerConfig{Map: numbered(2)})
		slow := slowRelease{b, make(chan struct{}, 1), make(chan struct{})}
		b.mu.Lock()
		b.local = slow
		b.mu.Unlock()
		p := NewPoller(a.router, PollerConfig{Leaders: func() []string { return []string{"b"} }, Map: numbered(2)})
		const leases = 2*maxReleasesPerCall + 1
		var list []*storagev1.Execution
		for i := range leases {
			list = append(list, &storagev1.Execution{Tenant: "t", JobId: fmt.Sprint("2:", i), ClaimId: "c", Fencing: uint64(i)})
		}
		p.Release(list)
		ctx, cancel := context.WithCancel(t.Context())
		ended := make(chan error, 1)
		go func() { ended <- p.Run(ctx) }()
		<-slow.entered
		cancel()
		close(slow.goOn)
		if err := <-ended; !errors.Is(err, context.Canceled) {
			t.Errorf("Run: %v", err)
		}
		b.work.mu.Lock()
		defer b.work.mu.Unlock()
		if n := len(b.work.released); n != leases || a.router.Counters().ReleasesDropped != 0 {
			t.Errorf("%d of %d leases were given back, %d were dropped", n, leases, a.router.Counters().ReleasesDropped)
		}
	})
}

// withLease is a node whose rows hold one lease, under every key.
type withLease struct {
	*node
	rows.Reader
	row      []byte
	released chan *storagev1.Execution
}

func (w withLease) View(_ context.Context, _ uint32, _ bool, fn func(rows.Reader) error) error {
	return fn(w)
}
func (w withLease) Get([]byte) ([]byte, bool)             { return w.row, true }
func (w withLease) Release(leases []*storagev1.Execution) { w.released <- leases[0] }

// The leader's dispatcher counts running executions by queue and fairness key. A release without them would occupy a slot
// under a concurrency limit until the leadership ends.
func TestALeaseReleasedByAnotherNodeKeepsItsQueueAndFairnessKey(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, "a", "b")
		c.withPollers("a", "b")
		lease := &storagev1.Execution{
			Tenant: "t", JobId: "2:1", ClaimId: "c", Fencing: 7, Template: &storagev1.Template{Queue: "q", FairnessKey: "k"},
		}
		row, err := lease.MarshalVT()
		if err != nil {
			t.Fatal(err)
		}
		b := c.nodes["b"]
		leader := withLease{node: b, row: row, released: make(chan *storagev1.Execution, 1)}
		b.mu.Lock()
		b.local = leader
		b.mu.Unlock()
		c.nodes["a"].poller.Release([]*storagev1.Execution{lease})
		if got := (<-leader.released).Template; got.GetQueue() != "q" || got.GetFairnessKey() != "k" {
			t.Errorf("the lease was released with the template %v", got)
		}
	})
}
