package cluster

import (
	"encoding/binary"
	"errors"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/hosted"
)

const (
	// leadsEvery is how often a node tells what it leads even if that has not changed: a message may be lost.
	leadsEvery = time.Second
	// maxReportedShards bounds the shards that are taken from one message.
	maxReportedShards = 1 << 16
)

// Leaders knows which store leads each shard. For a shard with a replica here, raft tells; for the others, their leaders' broadcasts do.
type Leaders struct {
	local *hosted.Shards
	cache leaderCache

	mu sync.RWMutex
	// at holds the latest broadcast leadership of each shard.
	at map[uint32]lead
}

// NewLeaders returns a table that exchanges leaderships through gossip.
func NewLeaders(local *hosted.Shards, gossip *Gossip) *Leaders {
	l := &Leaders{local: local, at: map[uint32]lead{}}
	gossip.Publish(Topic{Kind: KindLeaders, Period: leadsEvery, State: l.state})
	gossip.Subscribe(KindLeaders, func(from string, payload []byte) error {
		reported, err := decodeLeads(payload)
		if err == nil {
			l.learn(from, reported)
		}
		return err
	})
	return l
}

// state lists the shards that this node leads. An empty list is repeated too, because it withdraws earlier ones.
func (l *Leaders) state() (messages [][]byte, empty bool, err error) {
	terms := map[uint32]uint64{}
	for _, s := range l.local.Host.Status() {
		if s.Established {
			terms[s.Shard] = s.Term
		}
	}
	return [][]byte{encodeLeads(terms)}, false, nil
}

type lead struct {
	store string
	term  uint64
}

// heardOf is the latest leadership of a shard that was heard of; its store is empty if there is none.
func (l *Leaders) heardOf(shard uint32) lead {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.at[shard]
}

// learn takes in all that a store says it leads now, by shard.
func (l *Leaders) learn(store string, reported map[uint32]uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for shard, known := range l.at {
		if _, still := reported[shard]; known.store == store && !still {
			delete(l.at, shard)
		}
	}
	for shard, term := range reported {
		if term >= l.at[shard].term {
			l.at[shard] = lead{store: store, term: term}
		}
	}
}

// encodeLeads is a list of shards, each with its leadership's term.
func encodeLeads(terms map[uint32]uint64) (payload []byte) {
	for shard, term := range terms {
		payload = binary.AppendUvarint(binary.AppendUvarint(payload, uint64(shard)), term)
	}
	return payload
}

func decodeLeads(payload []byte) (map[uint32]uint64, error) {
	terms := map[uint32]uint64{}
	for len(payload) > 0 {
		shard, n := binary.Uvarint(payload)
		if n <= 0 || shard > 1<<32-1 {
			return nil, errors.New("decode leaderships: not a shard")
		}
		term, m := binary.Uvarint(payload[n:])
		if m <= 0 || len(terms) == maxReportedShards {
			return nil, errors.New("decode leaderships: not a term, or too many")
		}
		terms[uint32(shard)], payload = term, payload[n+m:]
	}
	return terms, nil
}

// Of is the store that leads a shard as far as this node knows, else empty.
func (l *Leaders) Of(shard uint32) string {
	s, _ := l.local.Host.StatusOf(shard)
	if heard := l.heardOf(shard); heard.store != "" && (s.LeaderStore == "" || heard.term > s.Term) {
		return heard.store
	}
	return s.LeaderStore
}

// Known says whether a shard has a leader that serves, as far as this node knows.
func (l *Leaders) Known(shard uint32) bool {
	leader := l.Of(shard)
	if leader != l.local.Store {
		return leader != ""
	}
	s, _ := l.local.Host.StatusOf(shard)
	return s.Established
}

// Stores are the stores that lead the shards, in order of these, as far as this node knows: one that leads several is there as
// often. The slice must not be changed.
func (l *Leaders) Stores() []string {
	c := &l.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); now.Sub(c.at) > leadersFor {
		c.at = now
		var stores []string
		for _, shard := range l.local.Slots.IDs {
			if store := l.Of(shard); store != "" {
				stores = append(stores, store)
			}
		}
		c.stores = stores
	}
	return c.stores
}

// leaderCache is what leaderStores returned last.
type leaderCache struct {
	mu     sync.Mutex
	at     time.Time
	stores []string
}

// leadersFor is for how long what is known of the leaders is taken for true without looking again.
const leadersFor = 50 * time.Millisecond
