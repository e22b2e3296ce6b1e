package cluster

import (
	"encoding/binary"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/shard"
)

// mapEvery is how often a node repeats its map, once that has a split.
const mapEvery = 2 * time.Second

// Maps is the only way in which a running node's shard map changes. A newer map comes from a local replica that is sealed, from a
// peer's broadcast, or from the control plane. All three agree, because a map follows from seals, which are irreversible. The first
// two keep jobs running while the control plane is unavailable. It is safe for concurrent use.
type Maps struct {
	local  *hosted.Shards
	gossip *Gossip
	logger *slog.Logger
	fatal  func(error)
	// mu keeps an older map from being stored after a newer one.
	mu sync.Mutex
}

// NewMaps returns a Maps that exchanges maps through gossip. fatal reports a failure of the store and does not return.
func NewMaps(local *hosted.Shards, gossip *Gossip, logger *slog.Logger, fatal func(error)) *Maps {
	m := &Maps{local: local, gossip: gossip, logger: logger, fatal: fatal}
	gossip.Publish(Topic{Kind: KindMap, Period: mapEvery, State: m.state, OnDemand: true})
	gossip.Subscribe(KindMap, m.receive)
	gossip.Changed(KindMap)
	return m
}

// Current returns the node's map.
func (m *Maps) Current() *shard.Map { return m.local.Map.Current() }

// Learn stores and publishes next if it is newer than the node's map. It does not wait for the disk.
func (m *Maps) Learn(next *shard.Map) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if next.Version() <= m.Current().Version() {
		return
	}
	if err := hosted.AdvanceMap(m.local.Engine, next); err != nil {
		m.fatal(err)
	}
	m.local.Map.Publish(next)
	m.gossip.Changed(KindMap)
	m.logger.Info("the shard map has changed", "version", next.Version(), "shards", len(next.Shards()))
}

// Sealed learns the map after a split that a local replica has sealed. A node that has missed an earlier split must wait for the
// whole map instead.
func (m *Maps) Sealed(s shard.Split) {
	if next, err := m.Current().Apply(s); err == nil {
		m.Learn(next)
	}
}

// state puts the version before the map, so that a receiver decodes only a map that is new to it.
func (m *Maps) state() (messages [][]byte, empty bool, err error) {
	current := m.Current()
	return [][]byte{append(binary.AppendUvarint(nil, current.Version()), current.Encode()...)}, len(current.Splits()) == 0, nil
}

func (m *Maps) receive(_ string, payload []byte) error {
	version, n := binary.Uvarint(payload)
	if n <= 0 {
		return errors.New("decode slot map: invalid version")
	}
	if version <= m.Current().Version() {
		return nil
	}
	next, err := shard.DecodeMap(payload[n:])
	if err == nil {
		m.Learn(next)
	}
	return err
}
