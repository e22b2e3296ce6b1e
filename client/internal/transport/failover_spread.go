package transport

import (
	"context"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
)

// Spreader moves the client to a random node that leads shards, when none leads most of them. Otherwise the node at the first address
// would forward the calls of all clients. Each client has a fixed order of preference, so they spread again after a rolling restart.
type Spreader struct {
	prober Prober
	search search
	order  []int
	// chosen is the endpoint that the last search found, or -1.
	chosen atomic.Int64
}

// NewSpreader returns a Spreader that runs its searches with spawn.
func NewSpreader(p Prober, spawn func(func(context.Context))) *Spreader {
	s := &Spreader{prober: p, search: search{spawn: spawn}, order: rand.Perm(len(p.Endpoints.URLs))}
	s.chosen.Store(-1)
	return s
}

// AtChoice reports whether the endpoint in use is the one that s has chosen.
func (s *Spreader) AtChoice() bool { return s.chosen.Load() == int64(s.prober.Endpoints.Current()) }

// Observe starts a search if a response's hint says that the leaders are spread, unless the client is at its first choice.
func (s *Spreader) Observe(hint routing.LeaderHint) {
	isSettled := s.AtChoice() && s.chosen.Load() == int64(s.order[0])
	if hint == routing.LeaderNone && len(s.order) > 1 && !isSettled {
		s.search.start(s.choose)
	}
}

func (s *Spreader) choose(ctx context.Context) {
	endpoints := s.prober.Endpoints
	from := endpoints.Current()
	for _, at := range s.order {
		index := uint32(at)
		if endpoints.avoids(index, time.Now()) {
			continue
		}
		if role := s.prober.Role(ctx, index); role.Hint == routing.LeaderNone && role.Home != "" && s.prober.Probe(ctx, index) == Healthy {
			endpoints.move(from, index, time.Now())
			s.chosen.Store(int64(at))
			return
		}
	}
}
