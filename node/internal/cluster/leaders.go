package cluster

import (
	"encoding/binary"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
)

const (
	// leadersEvery is how often a node repeats the list of shards that it leads, because a message may be lost.
	leadersEvery = time.Second
	// leaderExpiry is how long a leadership counts without being repeated. A node that has failed cannot withdraw its list.
	leaderExpiry = 10 * time.Second
	// maxReportedShards limits the number of shards accepted from one message.
	maxReportedShards = 1 << 16
)

// Leaders tracks which store leads each shard, so that requests can be routed. For a shard with a replica on this node the
// information comes from raft, and for the others from the broadcasts of their leaders. It is safe for concurrent use.
type Leaders struct {
	local *hosted.Shards
	cache leaderCache

	mu sync.RWMutex
	// byShard holds the latest broadcast leadership of each shard.
	byShard map[uint32]leadership
}

// NewLeaders returns a table that exchanges leaderships through gossip.
func NewLeaders(local *hosted.Shards, gossip *Gossip) *Leaders {
	l := &Leaders{local: local, byShard: map[uint32]leadership{}}
	gossip.Publish(Topic{Kind: KindLeaders, Period: leadersEvery, State: l.state})
	gossip.Subscribe(KindLeaders, func(from string, payload []byte) error {
		reported, err := decodeLeaderships(payload)
		if err == nil {
			l.learn(from, reported, time.Now())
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
	return [][]byte{encodeLeaderships(terms)}, false, nil
}

// leadership identifies the leader of a shard and its raft term.
type leadership struct {
	store string
	term  uint64
	// heard is when the leader last announced it.
	heard time.Time
}

// overrides reports whether the announcement is better than what the local replica knows, given as its leader and term.
func (a leadership) overrides(leader string, term uint64) bool {
	return a.store != "" && (leader == "" || a.term > term) && time.Since(a.heard) < leaderExpiry
}

// announced returns the latest broadcast leadership of a shard. Its store is empty if there is none.
func (l *Leaders) announced(shard uint32) leadership {
	l.mu.RLock()
	defer l.mu.RUnlock()
	return l.byShard[shard]
}

// learn replaces the leaderships of a store with those it has reported, given as terms by shard. A higher term of another
// store takes precedence.
func (l *Leaders) learn(store string, reported map[uint32]uint64, now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for shard, known := range l.byShard {
		if _, still := reported[shard]; known.store == store && !still {
			delete(l.byShard, shard)
		}
	}
	for shard, term := range reported {
		if term >= l.byShard[shard].term {
			l.byShard[shard] = leadership{store: store, term: term, heard: now}
		}
	}
}

// encodeLeaderships encodes pairs of shard and term as unsigned varints.
func encodeLeaderships(terms map[uint32]uint64) (payload []byte) {
	for shard, term := range terms {
		payload = binary.AppendUvarint(binary.AppendUvarint(payload, uint64(shard)), term)
	}
	return payload
}

func decodeLeaderships(payload []byte) (map[uint32]uint64, error) {
	terms := map[uint32]uint64{}
	for len(payload) > 0 {
		shard, n := binary.Uvarint(payload)
		if n <= 0 || shard > 1<<32-1 {
			return nil, errors.New("decode leaderships: invalid shard number")
		}
		term, m := binary.Uvarint(payload[n:])
		if m <= 0 || len(terms) == maxReportedShards {
			return nil, errors.New("decode leaderships: invalid term or too many shards")
		}
		terms[uint32(shard)], payload = term, payload[n+m:]
	}
	return terms, nil
}

// Of returns the store that leads a shard, or "" if this node knows of none.
func (l *Leaders) Of(shard uint32) string {
	s, _ := l.local.Host.StatusOf(shard)
	if remote := l.announced(shard); remote.overrides(s.LeaderStore, s.Term) {
		return remote.store
	}
	return s.LeaderStore
}

// Known reports whether this node knows of a leader for a shard. A leader on this node counts only once it is established.
func (l *Leaders) Known(shard uint32) bool {
	leader := l.Of(shard)
	if leader != l.local.Store {
		return leader != ""
	}
	s, _ := l.local.Host.StatusOf(shard)
	return s.Established
}

// Missing returns for how many of all shards no leader is Known.
func (l *Leaders) Missing() (missing, all int) {
	shards := l.local.Map.Shards()
	for _, shard := range shards {
		if !l.Known(shard) {
			missing++
		}
	}
	return missing, len(shards)
}

// Stores returns the store of each known leader, in shard order. A store appears once for each shard that it leads. The caller
// must not modify the slice.
func (l *Leaders) Stores() []string {
	stores, _ := l.cached()
	return stores
}

// Hint says which node leads more than half of the shards.
func (l *Leaders) Hint() routing.LeaderHint {
	_, hint := l.cached()
	return hint
}

// LeadingStore returns this node's store if it leads a shard, and otherwise "".
func (l *Leaders) LeadingStore() string {
	if slices.Contains(l.Stores(), l.local.Store) {
		return l.local.Store
	}
	return ""
}

func hintFor(self string, leaders []string, shards int) routing.LeaderHint {
	led := map[string]int{}
	for _, store := range leaders {
		if led[store]++; 2*led[store] <= shards {
			continue
		}
		if store == self {
			return routing.LeaderSelf
		}
		return routing.LeaderOther
	}
	return routing.LeaderNone
}

func (l *Leaders) cached() ([]string, routing.LeaderHint) {
	c := &l.cache
	c.mu.Lock()
	defer c.mu.Unlock()
	if now := time.Now(); now.Sub(c.at) > leaderCacheTTL {
		c.at, c.stores = now, l.current()
		c.hint = hintFor(l.local.Store, c.stores, len(l.local.Map.Shards()))
	}
	return c.stores, c.hint
}

// current is Stores without the cache.
func (l *Leaders) current() (stores []string) {
	for _, shard := range l.local.Map.Shards() {
		if store := l.Of(shard); store != "" {
			stores = append(stores, store)
		}
	}
	return stores
}

// leaderCache holds the last results of Stores and Hint.
type leaderCache struct {
	mu     sync.Mutex
	at     time.Time
	stores []string
	hint   routing.LeaderHint
}

// leaderCacheTTL is how long a result of Stores is reused.
const leaderCacheTTL = 50 * time.Millisecond
