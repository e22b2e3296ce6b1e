package dispatch

import (
	"cmp"
	"maps"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// AskingPace is the least time between two askings for permits. After those that brought none it doubles up to
	// askingIdle, which is well within the time for which the keeper counts on what was asked for.
	AskingPace = 20 * time.Millisecond
	askingIdle = 160 * time.Millisecond
	// A queue without workers is asked for only for unattendedFor after something of it was held back, which is longer than askingIdle: then
	// its permits lie where its work is. In case that asking was lost it is made again at multiples of remindEveryMS, by all nodes together.
	unattendedFor = 200 * time.Millisecond
	remindEveryMS = 10_000
	// askingRounds is how often an asking goes round: what others gave back is granted in the next round.
	askingRounds = 4
	// askingBatch is how many limits one word is about at most: each shard may have a part of each.
	askingBatch = 100
)

// Asking gets for the shards led here what limits allow them, once. The state machines decide (fsm/grants.go); this says which
// words go between them, and whatever of those is lost, late or done twice changes nothing but the time it takes. Who carries
// them calls Next and Answered in turn until Next returns none.
type Asking struct {
	shardOf func(tenant, jobID string) uint32
	asks    map[limitName]*storagev1.AskItem
	// grants are what the keepers answered; sent is what was said last, and grantsSent the grants that it brings.
	grants     map[limitName]*storagev1.Grants
	sent       []Word
	grantsSent [][]*storagev1.Grant
	// steps counts what was answered: askings and bringings by turns. moved: some were brought, still: none in the last round.
	steps        int
	moved, still bool
}

// Word is a command for a shard, whoever leads it.
type Word struct {
	Shard   uint32
	Command *storagev1.Command
}

// NewAsking asks for what Wants says, in a cluster of these shards, in order. shardOf is a job's shard; limits are kept by that of
// their name.
func NewAsking(wants []Want, shards []uint32, shardOf func(tenant, jobID string) uint32) *Asking {
	a := &Asking{shardOf: shardOf, asks: map[limitName]*storagev1.AskItem{}}
	for _, w := range wants {
		n := limitName{w.Of, w.Name}
		item := a.asks[n]
		if item == nil {
			item = &storagev1.AskItem{Of: w.Of, Name: w.Name, Era: w.Era, Shards: shards}
			a.asks[n] = item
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

// Next is what is to be said next, all at once; nothing: the asking is over.
func (a *Asking) Next() []Word {
	a.sent, a.grantsSent = nil, nil
	switch {
	case a.still || a.steps == 2*askingRounds:
	case a.steps%2 == 0:
		a.ask()
	default:
		a.bring()
	}
	return a.sent
}

// Answered takes in the results of what Next returned, in its order; an empty one: no answer came.
func (a *Asking) Answered(results []fsm.Result) {
	if a.steps++; a.steps%2 == 1 {
		a.granted(results)
	} else {
		a.taken(results)
	}
}

// Moved says whether any shard has other permits than before.
func (a *Asking) Moved() bool { return a.moved }

// Rest is how long to wait before the next asking, if after the one before it was last: a multiple of AskingPace, after each of
// which Spares may end it.
func (a *Asking) Rest(last time.Duration) time.Duration {
	if a.moved {
		return AskingPace
	}
	return min(max(2*last, AskingPace), askingIdle)
}

// Spares says whether a shard was granted permits that it asked for and wants no more, or has ended executions whose permits it was to
// give up. They lie unused until the keeper hears of it.
func (a *Asking) Spares(wants []Want) bool {
	return slices.ContainsFunc(wants, func(w Want) bool {
		g := fsm.GrantOf(a.grants[limitName{w.Of, w.Name}], w.Shard)
		return g != nil && (g.Parts > 0 && g.WantParts && !w.Parts ||
			w.Concurrency < min(g.Concurrency, g.WantConcurrency) ||
			max(w.Running, g.Concurrency) < g.HeldConcurrency)
	})
}

// ask asks the shards that keep the limits.
func (a *Asking) ask() {
	items := map[uint32][]*storagev1.AskItem{}
	for _, n := range sortedNames(a.asks) {
		keeper := a.shardOf(n.of.String(), n.name)
		items[keeper] = append(items[keeper], a.asks[n])
	}
	for _, shard := range slices.Sorted(maps.Keys(items)) {
		for part := range slices.Chunk(items[shard], askingBatch) {
			a.sent = append(a.sent, Word{shard, &storagev1.Command{AskPermits: &storagev1.AskPermits{Items: part}}})
		}
	}
}

func (a *Asking) granted(results []fsm.Result) {
	a.grants = map[limitName]*storagev1.Grants{}
	for i, r := range results {
		for j, item := range r.Items {
			ask := a.asks[nameOf(a.sent[i].Command.AskPermits.Items[j])]
			ask.Taken = nil
			if item.Grants != nil {
				a.grants[nameOf(ask)] = item.Grants
			}
		}
	}
}

// bring brings to shards the grants that they are not known to have, or of which they have more than they are to.
func (a *Asking) bring() {
	items, grants := map[uint32][]*storagev1.PermitItem{}, map[uint32][]*storagev1.Grant{}
	for _, n := range sortedNames(a.grants) {
		g := a.grants[n]
		for _, grant := range g.Shards {
			if grant.Taken == grant.Version && grant.HeldConcurrency <= grant.Concurrency {
				continue
			}
			grants[grant.Shard] = append(grants[grant.Shard], grant)
			items[grant.Shard] = append(items[grant.Shard], &storagev1.PermitItem{
				Of: n.of, Name: n.name, Era: g.Era, Version: grant.Version, Concurrency: grant.Concurrency, Parts: grant.Parts, NextMs: g.NextMs,
			})
		}
	}
	for _, shard := range slices.Sorted(maps.Keys(items)) {
		a.grantsSent = slices.AppendSeq(a.grantsSent, slices.Chunk(grants[shard], askingBatch))
		for part := range slices.Chunk(items[shard], askingBatch) {
			a.sent = append(a.sent, Word{shard, &storagev1.Command{SetPermits: &storagev1.SetPermits{Items: part}}})
		}
	}
}

// taken notes what the shards took, for the keepers to be told of in the next round.
func (a *Asking) taken(results []fsm.Result) {
	a.still = true
	for i, r := range results {
		for j, item := range r.Items {
			if item.Taken == nil {
				continue // its limits are others by now
			}
			if was := a.grantsSent[i][j]; item.Taken.Version != was.Taken || item.Taken.Concurrency < was.HeldConcurrency {
				a.moved, a.still = true, false
			}
			ask := a.asks[nameOf(a.sent[i].Command.SetPermits.Items[j])]
			ask.Taken = append(ask.Taken, item.Taken)
		}
	}
}

// nameOf is whose limits an item is about.
func nameOf(item interface {
	GetOf() storagev1.LimitOf
	GetName() string
}) limitName {
	return limitName{item.GetOf(), item.GetName()}
}

func sortedNames[V any](names map[limitName]V) []limitName {
	return slices.SortedFunc(maps.Keys(names), func(x, y limitName) int {
		return cmp.Or(cmp.Compare(x.of, y.of), cmp.Compare(x.name, y.name))
	})
}
