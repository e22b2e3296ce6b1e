package hosted

import (
	"maps"
	"slices"
	"sync"

	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// The quarantine files are a leader's part in the quarantine of restored shards. The state machine refuses to fire anything in such a
// shard. They keep the node from trying, and carry out the release once an operator has begun it.
//
// The replica loop calls the QuarantineGate, which never blocks. QuarantineReleaser.Run and QuarantineAwaited.Run are the only goroutines.

// QuarantineGate tracks which of the shards that this node leads are in quarantine, and raises an alarm while there are any. It is safe for
// concurrent use.
type QuarantineGate struct {
	alarms *alarm.Board
	// releasable is notified when a shard may have a release to continue.
	releasable loop.Signal

	mu sync.Mutex
	// terms has this node's term of leadership of each shard in quarantine.
	terms map[uint32]uint64
}

// NewQuarantineGate returns a gate without shards.
func NewQuarantineGate(alarms *alarm.Board) *QuarantineGate {
	return &QuarantineGate{alarms: alarms, releasable: loop.NewSignal(), terms: map[uint32]uint64{}}
}

// Add records that this node has begun to lead a shard that is in quarantine.
func (g *QuarantineGate) Add(shard uint32, term uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.terms[shard] = term
	g.updateAlarm()
	g.releasable.Notify()
}

// Remove records that a shard has left quarantine, or is no longer led here. It returns the term that Add was given.
func (g *QuarantineGate) Remove(shard uint32) (term uint64) {
	g.mu.Lock()
	defer g.mu.Unlock()
	term, ok := g.terms[shard]
	if ok {
		delete(g.terms, shard)
		g.updateAlarm()
	}
	return term
}

// Applied is called for each log entry of a shard in the gate.
func (g *QuarantineGate) Applied(effects *result.Effects) {
	if effects.ReleaseBegan {
		g.releasable.Notify()
	}
}

// Has reports whether this node leads the shard and it is in quarantine.
func (g *QuarantineGate) Has(shard uint32) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	_, ok := g.terms[shard]
	return ok
}

// Shards returns the shards for which Has is true, in ascending order.
func (g *QuarantineGate) Shards() []uint32 {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Sorted(maps.Keys(g.terms))
}

func (g *QuarantineGate) updateAlarm() {
	g.alarms.Set("quarantine", len(g.terms) > 0,
		"the cluster was restored from a backup or has failed over, and nothing fires; see 'carillon backup status', then run 'carillon backup release'")
}
