package route

import (
	"context"
	"net/http"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1/clusterv1connect"
)

// Env is the clock, scheduler and network on which commands and claims run. A node leaves it nil and gets the system
// clock, goroutines and HTTP. The simulation supplies virtual ones, so that it runs this package's code deterministically.
// Router.View and Poller.Run always use real timers, and the simulation does not call them.
type Env interface {
	// Now returns the current time.
	Now() time.Time
	// Sleep waits for d. If ctx ends first, it returns the cause.
	Sleep(ctx context.Context, d time.Duration) error
	// WithTimeout behaves like context.WithTimeout on this clock.
	WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc)
	// AfterFunc behaves like context.AfterFunc.
	AfterFunc(ctx context.Context, f func()) (stop func() bool)
	// Parallel calls fn(0) to fn(n-1) concurrently and returns when all of them have returned.
	Parallel(n int, fn func(i int))
	// Client returns a client for the node at addr. The client must report to the httptrace.ClientTrace of a call's context
	// when it has a connection, because only a call that may have been sent has an ambiguous outcome.
	Client(addr string) clusterv1connect.NodeServiceClient
}

// Faults are deliberate bugs. The simulation turns one on to prove that its checks detect it. Nodes never set them.
type Faults struct {
	// ClaimsSkipShards answers a claim that may have undelivered leases without waiting for every shard to report them.
	// ADR 0027 describes the bug.
	ClaimsSkipShards bool
}

// systemEnv is the Env of a real node.
type systemEnv struct {
	http   *http.Client
	scheme string
}

func (systemEnv) Now() time.Time { return time.Now() }

func (systemEnv) Sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return context.Cause(ctx)
	case <-time.After(d):
		return nil
	}
}

func (systemEnv) WithTimeout(ctx context.Context, d time.Duration) (context.Context, context.CancelFunc) {
	return context.WithTimeout(ctx, d)
}

func (systemEnv) AfterFunc(ctx context.Context, f func()) func() bool {
	return context.AfterFunc(ctx, f)
}

// Parallel makes one of the calls on the caller's goroutine, because n is usually 1.
func (systemEnv) Parallel(n int, fn func(i int)) {
	if n == 0 {
		return
	}
	var others sync.WaitGroup
	for i := 1; i < n; i++ {
		others.Go(func() { fn(i) })
	}
	fn(0)
	others.Wait()
}

func (e systemEnv) Client(addr string) clusterv1connect.NodeServiceClient {
	return NewClient(e.http, e.scheme, addr)
}
