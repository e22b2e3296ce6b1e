package admission

import (
	"encoding/binary"
	"errors"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

// lowDisk is the report of a node whose free disk space is below its reserve. It lists every shard that has a replica there,
// because a follower stores as much as its leader.
type lowDisk struct {
	node   string
	shards map[uint32]bool
}

// encode returns one byte for the length of the node's name, the name, and the shards as unsigned varints.
func (d lowDisk) encode() []byte {
	payload := append([]byte{byte(len(d.node))}, d.node...)
	for shard := range d.shards {
		payload = binary.AppendUvarint(payload, uint64(shard))
	}
	return payload
}

func decodeLowDisk(payload []byte) (lowDisk, error) {
	if len(payload) == 0 || int(payload[0]) >= len(payload) {
		return lowDisk{}, errors.New("decode disk report: missing or truncated node name")
	}
	end := 1 + int(payload[0])
	d := lowDisk{node: string(payload[1:end]), shards: map[uint32]bool{}}
	for payload = payload[end:]; len(payload) > 0; {
		shard, n := binary.Uvarint(payload)
		if n <= 0 || shard > math.MaxUint32 {
			return lowDisk{}, errors.New("decode disk report: invalid shard number")
		}
		d.shards[uint32(shard)], payload = true, payload[n:]
	}
	return d, nil
}

// peerDisks holds the reports of the other nodes that are below their reserve.
type peerDisks struct {
	// any is false while there are no reports. That is nearly always so, and lowNode then takes no lock.
	any atomic.Bool

	mu      sync.Mutex
	byStore map[string]reportedDisk
}

// reportedDisk is a node's report and the time at which it expires. A node that has stopped thus no longer blocks its shards.
type reportedDisk struct {
	lowDisk
	until time.Time
}

// learn records what a store reported. A report without shards withdraws the previous one.
func (p *peerDisks) learn(store string, d lowDisk) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(d.shards) == 0 {
		delete(p.byStore, store)
	} else {
		p.byStore[store] = reportedDisk{d, time.Now().Add(levelsTTL)}
	}
	p.any.Store(len(p.byStore) > 0)
}

// lowNode returns the name of a node that has a replica of shard and is below its reserve, or "".
func (p *peerDisks) lowNode(shard uint32) string {
	if !p.any.Load() {
		return ""
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for store, d := range p.byStore {
		if now.After(d.until) {
			delete(p.byStore, store)
		} else if d.shards[shard] {
			return d.node
		}
	}
	p.any.Store(len(p.byStore) > 0)
	return ""
}

// disks decides which shards reject new work for lack of disk space.
type disks struct {
	// node is this node's name, and isLow is true while it is below its reserve.
	node  string
	isLow atomic.Bool
	// hosts reports whether a shard has a replica on this node.
	hosts  func(shard uint32) bool
	shards *shard.LiveMap
	peers  peerDisks
	// refused counts the submissions for which rejection returned a reason.
	refused atomic.Uint64
}

func newDisks(node string, shards *shard.LiveMap, hosts func(shard uint32) bool) *disks {
	return &disks{node: node, shards: shards, hosts: hosts, peers: peerDisks{byStore: map[string]reportedDisk{}}}
}

// rejection returns the reason why a shard accepts no new work, or "".
func (d *disks) rejection(shard uint32) string {
	node := d.lowNode(shard)
	if node == "" {
		return ""
	}
	d.refused.Add(1)
	return backend.DiskReserveReason(node)
}

// lowNode returns the name of a node, possibly this one, that has a replica of shard and is below its reserve, or "".
func (d *disks) lowNode(shard uint32) string {
	if d.isLow.Load() && d.hosts(shard) {
		return d.node
	}
	return d.peers.lowNode(shard)
}

// state returns this node's report for the gossip loop.
func (d *disks) state() (messages [][]byte, empty bool, err error) {
	isLow, report := d.isLow.Load(), lowDisk{node: d.node, shards: map[uint32]bool{}}
	for _, shard := range d.shards.Shards() {
		if isLow && d.hosts(shard) {
			report.shards[shard] = true
		}
	}
	return [][]byte{report.encode()}, !isLow, nil
}

// receive handles the report of another node.
func (d *disks) receive(from string, payload []byte) error {
	report, err := decodeLowDisk(payload)
	if err == nil {
		d.peers.learn(from, report)
	}
	return err
}

// SetBelowReserve records whether this node's free disk space is below its reserve, and notifies the other nodes. While it is,
// every shard with a replica on this node rejects new work.
func (c *Controller) SetBelowReserve(below bool) {
	c.disks.isLow.Store(below)
	c.Gossip.Changed(cluster.KindLowDisk)
}
