package transport

import (
	"context"
	"sync"
	"time"

	"github.com/carillon-scheduler/carillon/internal/api/routing"
)

// Health is the result of probing a node. Greater is better.
type Health int

const (
	// Unreachable means that the node does not respond.
	Unreachable Health = iota
	// Isolated means that the node reports that it cannot reach a majority.
	Isolated
	// Degraded means that the node cannot serve some shards, which may be true of every
	// node.
	Degraded
	// Healthy means none of the above.
	Healthy
)

// Prober measures the health of nodes.
type Prober struct {
	Endpoints *Endpoints
	// Check is cheap enough to be repeated. Probe examines a node before the client moves to it.
	Check, Probe func(ctx context.Context, index uint32) Health
	// Role asks a node who leads, at the cost of a Check.
	Role func(ctx context.Context, index uint32) Role
}

// Role is what a node says about the leaders. It is zero if the node does not respond.
type Role struct {
	Hint routing.LeaderHint
	// Home is the node's own name, if it is healthy and leads a shard.
	Home string
}

// best probes the nodes other than from, and returns the healthiest. Among equals it
// takes the next in order, so that repeated moves visit them all.
func (p Prober) best(ctx context.Context, from uint32) (index uint32, h Health) {
	ctx, cancel := context.WithCancel(ctx)
	var probes sync.WaitGroup
	defer probes.Wait()
	defer cancel()
	others := p.Endpoints.After(from)
	results := make([]chan Health, len(others))
	for i, other := range others {
		results[i] = make(chan Health, 1)
		probes.Go(func() { results[i] <- p.Probe(ctx, other) })
	}
	for i := 0; i < len(others) && h < Healthy; i++ {
		if got := <-results[i]; got > h {
			index, h = others[i], got
		}
	}
	return index, h
}

// ReturnToPrimary switches back to the first endpoint if that is healthy.
func (p Prober) ReturnToPrimary(ctx context.Context) {
	if p.Probe(ctx, 0) == Healthy {
		p.Endpoints.goBack(time.Now())
	}
}
