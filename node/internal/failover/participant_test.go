package failover

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/peer"
)

// testNode is a Participant on a real directory.
type testNode struct {
	*Participant
	t     *testing.T
	dir   *datadir.Dir
	isNew bool
	// stopped is what the Participant has passed to Reopen.
	stopped func() error
}

func newTestNode(t *testing.T) *testNode {
	dir, err := datadir.Open(t.TempDir(), "a")
	ok(t, err)
	t.Cleanup(func() { ok(t, dir.Close()) })
	n := &testNode{t: t, dir: dir}
	n.open()
	return n
}

func (n *testNode) open() {
	p, err := Open(Config{
		Self: Node{Store: "a"}, Region: "us", Dir: n.dir, IsNew: func() bool { return n.isNew },
		Reopen: func(stopped func() error) { n.stopped = stopped }, Logger: slog.New(slog.DiscardHandler),
	})
	ok(n.t, err)
	n.Participant, n.stopped = p, nil
}

func (n *testNode) join(epoch uint64, id string, replaces ...string) error {
	_, err := n.fence(n.t.Context(), Attempt{
		Failover: control.Failover{Epoch: epoch, ID: id}, ClusterID: n.dir.Ident().ClusterID, To: "us", Nodes: []Node{{Store: "a"}}, Replaces: replaces,
	})
	return err
}

func (n *testNode) failover(epoch uint64, id string) peer.Failover {
	return peer.Failover{ClusterID: n.dir.Ident().ClusterID, Epoch: epoch, ID: id}
}

func TestAFencedNodeRefusesCompetingAttempts(t *testing.T) {
	n := newTestNode(t)
	ok(t, n.join(2, "first"))
	n.open()
	if !n.IsFenced() || !n.requested.IsZero() {
		t.Fatal("after a crash, the node must be fenced and wait for the command")
	}
	if n.join(2, "second") == nil || n.join(3, "second") == nil || n.join(2, "second", "first") == nil {
		t.Error("it has accepted a competing attempt")
	}
	ok(t, n.join(2, "first"))
	first := *n.record()
	ok(t, n.join(3, "second", "first"))
	if n.save(first) == nil || n.finish(&first.Attempt) == nil || n.join(2, "first") == nil {
		t.Error("the replaced attempt can continue")
	}
	ok(t, n.finish(&n.record().Attempt))
	if n.open(); n.IsFenced() || n.Last() != n.failover(3, "second") || n.join(3, "third") == nil {
		t.Errorf("after the end, its last failover is %v", n.Last())
	}
}

func TestOnlyALaterFailoverOfItsOwnClusterStopsANode(t *testing.T) {
	n := newTestNode(t)
	ok(t, n.join(3, "own"))
	for _, f := range []peer.Failover{n.failover(2, "replaced"), n.failover(3, "own")} {
		n.open()
		if n.PeerDiffers(f, true); n.stopped != nil || n.isCommitted != (f.ID == "own") {
			t.Errorf("a fenced node has misjudged %v", f)
		}
	}
	ok(t, n.finish(&n.record().Attempt))
	n.open()
	for _, f := range []peer.Failover{{}, n.failover(2, "earlier"), n.failover(3, "rival"), {ClusterID: "other", Epoch: 9, ID: "x"}} {
		if n.PeerDiffers(f, true); n.stopped != nil {
			t.Fatalf("%v has stopped it", f)
		}
	}
	if n.PeerDiffers(n.failover(4, "later"), false); n.stopped == nil || !strings.Contains(n.stopped().Error(), "failed over without this node") {
		t.Error("a later failover has not stopped it")
	}
}

func TestANewNodeAdoptsTheFailoverOfTheNodeThatItDials(t *testing.T) {
	n, theirs := newTestNode(t), peer.Failover{ClusterID: "other", Epoch: 2, ID: "x"}
	n.isNew = true
	if n.PeerDiffers(theirs, false); n.stopped != nil {
		t.Fatal("it follows a node that it has not dialed")
	}
	n.PeerDiffers(theirs, true)
	ok(t, n.stopped())
	n.open()
	if n.PeerDiffers(peer.Failover{}, true); n.Last() != theirs || n.stopped != nil {
		t.Errorf("its last failover is %v", n.Last())
	}
}
