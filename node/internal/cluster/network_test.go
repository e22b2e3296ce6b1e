package cluster

import (
	"context"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/lineage"
	"github.com/carillon-scheduler/carillon/node/peer"
	"github.com/carillon-scheduler/carillon/node/route"
	clusterv1 "github.com/carillon-scheduler/carillon/proto/carillon/cluster/v1"
)

// A node that does not serve yet does not offer its clock for comparison.
func TestAStartingNodeVouchesForNoClock(t *testing.T) {
	if h := new(Network).health(); h.ClockOK || h.WallMS == 0 {
		t.Errorf("%+v", h)
	}
}

// obliging responds to probes and requests for its status. It is also a disk without a history.
type obliging struct {
	route.Member
	DiskGuard
}

func (obliging) Announcement(b []byte, _ bool) []byte { return b }

func (obliging) Probe(context.Context, *clusterv1.ProbeRequest) (*clusterv1.ProbeResponse, error) {
	return &clusterv1.ProbeResponse{}, nil
}

func (obliging) NodeStatus(context.Context, *clusterv1.NodeStatusRequest) (*clusterv1.NodeStatusResponse, error) {
	return &clusterv1.NodeStatusResponse{}, nil
}

// startNetwork runs the network of a store until the test ends, and returns it with its address.
func startNetwork(t *testing.T, store string) (*Network, string) {
	secret, err := peer.ParseSecret([]byte("the secret of this test's cluster"))
	if err != nil {
		t.Fatal(err)
	}
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	nw, err := OpenNetwork(NetworkConfig{
		Listener: listener, MaxWaiting: 8, Secrets: []peer.Secret{secret}, Store: store, Boot: 1, Peers: NewPeers(store, lineage.New()),
		Member: obliging{}, Disk: obliging{}, Logger: slog.New(slog.DiscardHandler),
	})
	if err != nil {
		t.Fatal(err)
	}
	group := loop.NewGroup()
	nw.Start(group, group)
	t.Cleanup(func() { _, _ = group.Stop(), nw.Close() })
	return nw, listener.Addr().String()
}

func TestANodeFromBeforeTheBaseLevelMayOnlyProbeUntilItIsUpgraded(t *testing.T) {
	caller, callerAddr := startNetwork(t, "caller")
	called, addr := startNetwork(t, "called")
	client := route.NewClient(caller.cfg.Peers.Client, "https", addr)
	for _, level := range []uint32{bound.BaseLevel - 1, bound.BaseLevel} {
		called.cfg.Peers.Set([]control.StoreRecord{{UUID: "caller", NodeID: 1, Addr: callerAddr, State: control.StoreUp, Level: level}})
		isOld := level < bound.BaseLevel
		if _, err := client.Probe(t.Context(), &clusterv1.ProbeRequest{}); err != nil {
			t.Errorf("a probe at level %d: %v", level, err)
		}
		if _, err := client.NodeStatus(t.Context(), &clusterv1.NodeStatusRequest{}); (err != nil) != isOld {
			t.Errorf("a call over HTTP at level %d: %v", level, err)
		}
		if err := forwardEmptyRequest(t.Context(), caller, addr); (err != nil) != isOld {
			t.Errorf("a call on the connection for forwarding at level %d: %v", level, err)
		}
	}
}

// forwardEmptyRequest returns nil if the node at addr responds, on a connection of its own, to a request without commands.
func forwardEmptyRequest(ctx context.Context, from *Network, addr string) error {
	conn, err := from.Mesh.DialCalls(ctx, addr)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	out, responded := newOutbox(), false
	out.send(frame{kind: kindPropose, id: 1, argument: uint32(time.Minute.Milliseconds())})
	err = transfer(ctx, conn, out, func(frame) {
		responded = true
		cancel()
	})
	if responded {
		return nil
	}
	return err
}
