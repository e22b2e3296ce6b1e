package admission

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// disksOf returns the view of a node that has replicas of some of the shards 1, 2, 3 and 300.
func disksOf(node string, hosted ...uint32) *disks {
	return newDisks(node, shard.NewLiveMap(shard.EvenMap(1, 1, 2, 3, 300)), func(shard uint32) bool { return slices.Contains(hosted, shard) })
}

// broadcast passes the report of one node to another.
func broadcast(t *testing.T, from, to *disks) {
	t.Helper()
	messages, empty, err := from.state()
	if err != nil || empty == from.isLow.Load() {
		t.Fatalf("the state is empty: %v, error: %v", empty, err)
	}
	if err := to.receive("store-of-"+from.node, messages[0]); err != nil {
		t.Fatal(err)
	}
}

// expectRejected checks that exactly the given shards reject new work, and that they name node as the cause.
func expectRejected(t *testing.T, d *disks, node string, shards ...uint32) {
	t.Helper()
	for _, shard := range d.shards.Shards() {
		want := ""
		if slices.Contains(shards, shard) {
			want = backend.DiskReserveReason(node)
		}
		if got := d.rejection(shard); got != want {
			t.Errorf("shard %d at %s: %q, want %q", shard, d.node, got, want)
		}
	}
}

func TestALowDiskRejectsWorkOnlyInTheShardsThatItStores(t *testing.T) {
	n1, n2 := disksOf("n1", 1, 2), disksOf("n2", 2, 300)
	n2.isLow.Store(true)
	broadcast(t, n2, n1)
	expectRejected(t, n1, "n2", 2, 300)
	expectRejected(t, n2, "n2", 2, 300)
	n2.isLow.Store(false)
	broadcast(t, n2, n1)
	expectRejected(t, n1, "")
	expectRejected(t, n2, "")
	if got := n1.refused.Load(); got != 2 {
		t.Errorf("%d rejections are counted, want 2", got)
	}
}

func TestTheDiskReportOfAStoppedNodeExpires(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n1, n2 := disksOf("n1", 1), disksOf("n2", 1)
		n2.isLow.Store(true)
		broadcast(t, n2, n1)
		time.Sleep(levelsTTL)
		expectRejected(t, n1, "n2", 1)
		time.Sleep(time.Millisecond)
		expectRejected(t, n1, "")
		if n1.peers.any.Load() {
			t.Error("admission still takes the lock")
		}
	})
}

func TestAMalformedDiskReportIsRejected(t *testing.T) {
	for _, payload := range []string{"", "\x03n1", "\xffn1", "\x02n1\x80", "\x02n1\x01\x80\x80\x80\x80\x10"} {
		d := disksOf("n2")
		if err := d.receive("store", []byte(payload)); err == nil {
			t.Errorf("%q was accepted", payload)
		}
		expectRejected(t, d, "")
	}
}

func TestALowDiskIsReportedForTheShardsOfANewMap(t *testing.T) {
	n1, n2 := disksOf("n1"), disksOf("n2", 301)
	n2.isLow.Store(true)
	n1.shards.Publish(shard.EvenMap(2, 301, 302))
	n2.shards.Publish(shard.EvenMap(2, 301, 302))
	broadcast(t, n2, n1)
	expectRejected(t, n1, "n2", 301)
}
