package shares

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/permits"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timing"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// requestRounds is the most rounds in one exchange. Permits given up in one round are granted in the next.
	requestRounds = 4
	// requestBatch is the most limits in one command. It is small because each limit may have a grant for every shard.
	requestBatch = 100
)

// Asking is one permit exchange, which obtains for the shards led here the permits that their limits allow. Each round
// sends the shards' demand to the limits' coordinators and then delivers the resulting grants to the shards.
//
// The state machines make every decision (see package fsm), and an Asking only produces the commands that pass between
// them. A lost, late or duplicated command costs time but is otherwise harmless. The caller alternates between Next and
// Answered until Next returns no commands. An Asking is not safe for concurrent use.
type Asking struct {
	shardOf  func(tenant, jobID string) uint32
	requests map[Name]*storagev1.AskItem
	// grants holds the coordinators' latest responses. sent is the last result of Next, and grantsSent holds the grants
	// that each of those commands delivers.
	grants     map[Name]*storagev1.Grants
	sent       []shard.Command
	grantsSent [][]*storagev1.Grant
	// steps counts the completed steps, which alternate between requesting and delivering. moved means that some
	// shard's permits have changed, and unchanged that none did in the last round.
	steps            int
	moved, unchanged bool
}

// NewAsking starts an exchange for the result of Dispatcher.Wants. shards lists all shards of the cluster in order.
// shardOf maps a job to its shard, and is also applied to a limit's kind and name to find its coordinator.
func NewAsking(wants []Want, shards []uint32, shardOf func(tenant, jobID string) uint32) *Asking {
	a := &Asking{shardOf: shardOf, requests: map[Name]*storagev1.AskItem{}}
	for _, w := range wants {
		n := Name{w.Of, w.Name}
		item := a.requests[n]
		if item == nil {
			item = &storagev1.AskItem{Of: w.Of, Name: w.Name, Era: w.Era, Shards: shards}
			a.requests[n] = item
		}
		if item.Era == w.Era {
			item.Wants = append(item.Wants, &storagev1.Want{
				Shard: w.Shard, Concurrency: w.Concurrency, Parts: w.Parts, OldestMs: w.OldestMS, PassedOver: w.PassedOver,
				OwedConcurrency: w.OwedConcurrency, OwedParts: w.OwedParts,
			})
		}
	}
	return a
}

// SetMapVersion names the version of the shard map from which the arguments of NewAsking came. It is needed once a shard has been
// split: a coordinator then replaces the parent's grant, and refuses requests from older maps. Call it before Next.
func (a *Asking) SetMapVersion(version uint64) {
	if version <= 1 {
		return // the first map is implied, as it is for nodes that cannot split
	}
	for _, item := range a.requests {
		item.MapVersion = version
	}
}

// Next returns the commands of the next step, which may be sent concurrently. It returns none when the exchange is
// over.
func (a *Asking) Next() []shard.Command {
	a.sent, a.grantsSent = nil, nil
	switch {
	case a.unchanged || a.steps == 2*requestRounds:
	case a.steps%2 == 0:
		a.request()
	default:
		a.deliver()
	}
	return a.sent
}

// Answered records the results of the commands that Next returned, in the same order. A zero Result means that there
// was no response.
func (a *Asking) Answered(results []result.Result) {
	if a.steps++; a.steps%2 == 1 {
		a.granted(results)
	} else {
		a.taken(results)
	}
}

// Moved reports whether the exchange changed the permits of any shard.
func (a *Asking) Moved() bool { return a.moved }

// Rest returns how long to wait before the next exchange, given the previous wait. The result is a multiple of
// dispatch.AskingPace. After each such interval the caller may check Spares and end the wait early.
func (a *Asking) Rest(last time.Duration) time.Duration {
	if a.moved {
		return timing.MinExchangeInterval
	}
	return min(max(2*last, timing.MinExchangeInterval), timing.MaxExchangeInterval)
}

// Spares reports whether a shard no longer needs permits that it was granted, or has finished executions whose permits
// it was asked to give up. Those permits are unused until the next exchange informs the coordinator.
func (a *Asking) Spares(wants []Want) bool {
	return slices.ContainsFunc(wants, func(w Want) bool {
		g := permits.GrantOf(a.grants[Name{w.Of, w.Name}], w.Shard)
		return g != nil && (g.Parts > 0 && g.WantParts && !w.Parts ||
			w.Concurrency < min(g.Concurrency, g.WantConcurrency) ||
			max(w.Running, g.Concurrency) < g.HeldConcurrency)
	})
}

// request builds the commands that send the demand to each limit's coordinator.
func (a *Asking) request() {
	items := map[uint32][]*storagev1.AskItem{}
	for _, n := range sortedNames(a.requests) {
		coordinator := a.shardOf(n.Of.String(), n.Name)
		items[coordinator] = append(items[coordinator], a.requests[n])
	}
	for _, shard := range slices.Sorted(maps.Keys(items)) {
		for part := range slices.Chunk(items[shard], requestBatch) {
			a.send(shard, &storagev1.Command{AskPermits: &storagev1.AskPermits{Items: part}})
		}
	}
}

func (a *Asking) granted(results []result.Result) {
	a.grants = map[Name]*storagev1.Grants{}
	for i, r := range results {
		for j, item := range r.Items {
			request := a.requests[nameOf(a.sent[i].Command.AskPermits.Items[j])]
			request.Taken = nil
			if item.Grants != nil {
				a.grants[nameOf(request)] = item.Grants
			}
		}
	}
}

// deliver builds the commands that deliver grants to shards that have not acknowledged them, or that still use more
// concurrency than they are granted.
func (a *Asking) deliver() {
	items, grants := map[uint32][]*storagev1.PermitItem{}, map[uint32][]*storagev1.Grant{}
	for _, n := range sortedNames(a.grants) {
		g := a.grants[n]
		for _, grant := range g.Shards {
			if grant.Taken == grant.Version && grant.HeldConcurrency <= grant.Concurrency {
				continue
			}
			grants[grant.Shard] = append(grants[grant.Shard], grant)
			items[grant.Shard] = append(items[grant.Shard], &storagev1.PermitItem{
				Of: n.Of, Name: n.Name, Era: g.Era, Version: grant.Version, Concurrency: grant.Concurrency, Parts: grant.Parts, NextMs: g.NextMs,
			})
		}
	}
	for _, shard := range slices.Sorted(maps.Keys(items)) {
		a.grantsSent = slices.AppendSeq(a.grantsSent, slices.Chunk(grants[shard], requestBatch))
		for part := range slices.Chunk(items[shard], requestBatch) {
			a.send(shard, &storagev1.Command{SetPermits: &storagev1.SetPermits{Items: part}})
		}
	}
}

// taken records the shards' acknowledgements, which the next round reports to the coordinators.
func (a *Asking) taken(results []result.Result) {
	a.unchanged = true
	for i, r := range results {
		for j, item := range r.Items {
			if item.Taken == nil {
				continue // the shard's limits have changed since the grant
			}
			if was := a.grantsSent[i][j]; item.Taken.Version != was.Taken || item.Taken.Concurrency < was.HeldConcurrency {
				a.moved, a.unchanged = true, false
			}
			request := a.requests[nameOf(a.sent[i].Command.SetPermits.Items[j])]
			request.Taken = append(request.Taken, item.Taken)
		}
	}
}

// nameOf returns the name of the limit that an item refers to.
func nameOf(item interface {
	GetOf() storagev1.LimitOf
	GetName() string
}) Name {
	return Name{item.GetOf(), item.GetName()}
}

func sortedNames[V any](names map[Name]V) []Name {
	return slices.SortedFunc(maps.Keys(names), func(x, y Name) int {
		return cmp.Or(cmp.Compare(x.Of, y.Of), cmp.Compare(x.Name, y.Name))
	})
}

func (a *Asking) send(shardID uint32, cmd *storagev1.Command) {
	a.sent = append(a.sent, shard.Command{Shard: shardID, Command: cmd})
}
