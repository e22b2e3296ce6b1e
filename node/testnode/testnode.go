// Package testnode runs a node in a test's own process. The tests of package node use it too, so it cannot import that package,
// and the caller supplies the function that runs the node. clienttest is built on it, so it imports only the standard library.
//
// The package is not stable: any release may change it.
package testnode

import (
	"context"
	"sync"
	"testing"
	"time"
)

const startTimeout = 2 * time.Minute

// Node is a running node, which reports a value of type R when it is ready. It is safe for concurrent use.
type Node[R any] struct {
	// Cancel begins the shutdown without waiting for it.
	Cancel context.CancelFunc

	t            testing.TB
	ready, ended chan struct{}
	running      R
}

// Start calls run in a goroutine, and stops it when the test ends. An error from run fails the test.
//
//	running := testnode.Start(t, func(ctx context.Context, ready func(*node.Running)) error {
//		cfg.Ready = ready
//		return node.Run(ctx, cfg)
//	}).AwaitReady()
func Start[R any](t testing.TB, run func(ctx context.Context, ready func(R)) error) *Node[R] {
	// The test's context ends before its cleanup functions run, and those may still need the node.
	ctx, cancel := context.WithCancel(context.Background())
	n := &Node[R]{t: t, Cancel: cancel, ready: make(chan struct{}), ended: make(chan struct{})}
	var first sync.Once // a node becomes ready again after a failover
	ready := func(running R) {
		first.Do(func() {
			n.running = running
			close(n.ready)
		})
	}
	go func() {
		defer close(n.ended)
		if err := run(ctx, ready); err != nil {
			t.Errorf("the server ended: %v", err)
		}
	}()
	t.Cleanup(n.Stop)
	return n
}

// AwaitReady waits until the node is ready, and returns what it reported.
func (n *Node[R]) AwaitReady() R {
	n.t.Helper()
	select {
	case <-n.ready:
	case <-n.ended:
		n.t.Fatal("the server ended before it was ready")
	case <-time.After(startTimeout):
		n.t.Fatalf("the server is not ready after %s", startTimeout)
	}
	return n.running
}

// Stop shuts the node down and waits for it. It may be called more than once.
func (n *Node[R]) Stop() {
	n.Cancel()
	<-n.ended
}

// StopEarly makes the node begin to stop before the cleanup functions run, so that the nodes of a cluster stop together.
func (n *Node[R]) StopEarly() *Node[R] {
	context.AfterFunc(n.t.Context(), n.Cancel)
	return n
}
