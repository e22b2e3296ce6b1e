package etcdplane

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/internal/testutil/testserver"
)

// moveAll restarts all nodes at the given addresses, and returns when they have recorded them.
func moveAll(t *testing.T, nodes []*node, addrs ...string) {
	t.Helper()
	for _, n := range nodes {
		n.halt()
	}
	for i, n := range nodes {
		n.addr = addrs[i]
		n.open("")
	}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	var group errgroup.Group
	for _, n := range nodes {
		group.Go(func() error { return n.settle(ctx, nodes) })
	}
	must(t, group.Wait())
	members, err := nodes[0].server.Members(t.Context())
	must(t, err)
	for _, n := range nodes {
		if !slices.ContainsFunc(members, func(m control.Member) bool { return m.ID == n.server.MemberID() && m.PeerURL == n.url() }) {
			t.Errorf("%s is at %s, but the members are %+v", n.name, n.url(), members)
		}
	}
}

// settle does what a node does at its start: it passes on where its peers respond, and records its own address.
func (n *node) settle(ctx context.Context, peers []*node) error {
	for {
		for _, p := range peers {
			if err := n.server.Redirect(p.store, p.url()); err != nil {
				return err
			}
		}
		attempt, cancel := context.WithTimeout(ctx, 500*time.Millisecond)
		err := n.server.Ready(attempt)
		if err == nil {
			err = n.server.SetPeerURL(attempt)
		}
		if err != nil {
			<-attempt.Done()
		}
		cancel()
		if err == nil || ctx.Err() != nil {
			return err
		}
	}
}

func TestAllMembersMoveAtOnce(t *testing.T) {
	t.Parallel()
	nodes := []*node{newNode(t, "n1", "11111111-a"), newNode(t, "n2", "22222222-a"), newNode(t, "n3", "33333333-a")}
	formCluster(t, nodes...)
	nodes[0].put("/before", "1")
	moveAll(t, nodes, testserver.Addr(t), testserver.Addr(t), testserver.Addr(t))
	nodes[1].put("/between", "2")
	// Now each takes the address of another one, and their logs hold addresses that are out of date.
	moveAll(t, nodes, nodes[1].addr, nodes[2].addr, nodes[0].addr)
	equal(t, nodes[2].get("/before")+nodes[2].get("/between"), "12")
}

func TestAMemberThatMovedFarBehindGetsItsSnapshot(t *testing.T) {
	t.Parallel()
	nodes := []*node{newNode(t, "n1", "11111111-a"), newNode(t, "n2", "22222222-a"), newNode(t, "n3", "33333333-a")}
	formCluster(t, nodes...)
	moved := nodes[2]
	moved.stop()
	var writers errgroup.Group
	writers.SetLimit(64)
	for i := range 2 * catchUpEntries {
		writers.Go(func() error {
			_, err := nodes[0].server.Client().Put(t.Context(), fmt.Sprint("/key/", i), "1")
			return err
		})
	}
	must(t, writers.Wait())
	moved.addr = testserver.Addr(t)
	moved.open("")
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	must(t, moved.settle(ctx, nil))
	equal(t, moved.get("/key/0"), "1")
}
