package dispatch

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"math"
	"sync"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// loadChunk is the most rows that the loader stores in one critical section.
	loadChunk = 1024
	// longRun is the number of consecutive level loads after which a waiting timer load goes first.
	longRun = 8
)

// loader reads settings, leases, timers and ready keys from storage into the other components. It runs on one
// goroutine, reads without the lock, and takes the lock to store what it has read. Its state is guarded by
// Dispatcher.mu.
type loader struct {
	cfg         *Config
	host        Host
	log         *slog.Logger
	mu          *sync.Mutex
	counts      *Counters
	wakePlanner chan struct{}
	shards      *shardSet
	budget      *memoryBudget
	ready       *readyIndex
	timers      *timerIndex
	interest    *interestTable
	leases      *leaseIndex
	polls       *pollTable

	pending pendingLoads
}

// pendingLoads holds the shards that wait for the loader, in one FIFO list for each kind of load. Levels wait in
// readyIndex.toLoad. Guarded by Dispatcher.mu.
type pendingLoads struct {
	takeovers []*shard
	settings  []*shard
	timers    []*shard
	censuses  []*shard
	// run counts the level loads since the last timer load.
	run int
	// loadingSettings is set from when a settings load leaves its list until the settings take effect.
	loadingSettings bool
}

// RunLoader is Run without the planner, for a host that calls PlanEntries.
func (d *Dispatcher) RunLoader(ctx context.Context) error {
	for {
		if err := ctx.Err(); err != nil {
			return err
		}
		more, err := d.Load(ctx)
		switch {
		case err != nil:
			return err
		case more:
			continue
		}
		select {
		case <-ctx.Done():
			return ctx.Err()
		case <-d.wakeLoader:
		}
	}
}

// nextLoad dequeues the next load and returns a function that runs it, or nil if there is none.
func (ld *loader) nextLoad() func(context.Context) error {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	j := &ld.pending
	switch {
	case len(j.takeovers) > 0:
		sh := shift(&j.takeovers)
		return func(ctx context.Context) error { return ld.loadShard(ctx, sh) }
	case len(j.settings) > 0:
		sh := shift(&j.settings)
		j.loadingSettings = true
		return func(context.Context) error { return ld.loadSettings(sh) }
	case len(j.timers) > 0 && (j.run >= longRun || len(ld.ready.toLoad) == 0 || ld.budget.full()):
		j.run = 0
		sh := shift(&j.timers)
		return func(context.Context) error { return ld.loadTimers(sh) }
	case len(ld.ready.toLoad) > 0 && (!ld.budget.full() || ld.ready.retire()):
		j.run++
		lvl := shift(&ld.ready.toLoad)
		return func(context.Context) error { return ld.loadLevel(lvl) }
	case len(j.censuses) > 0:
		sh := shift(&j.censuses)
		return func(context.Context) error { return ld.stepCensus(sh) }
	default:
		return nil
	}
}

func shift[T any](list *[]T) T {
	var zero T
	first := (*list)[0]
	(*list)[0] = zero
	*list = (*list)[1:]
	return first
}

// loadShard reads everything that a takeover needs and then marks the shard ready.
func (ld *loader) loadShard(ctx context.Context, sh *shard) error {
	began := ld.cfg.Clock()
	if ld.isDropped(sh) {
		return nil
	}
	for _, load := range []func(*shard) error{ld.loadSettings, ld.loadLeases, ld.loadTimers, ld.discover, ld.stepCensus} {
		if err := load(sh); err != nil {
			return err
		}
		if ctx.Err() != nil || ld.isDropped(sh) {
			return nil
		}
	}
	if err := ld.loadLevels(ctx, sh); err != nil {
		return err
	}
	ld.mu.Lock()
	defer ld.mu.Unlock()
	if sh.dropped {
		return nil
	}
	sh.ready = true
	for _, sq := range sh.inOrder() {
		ld.interest.markChanged(sq.queue)
	}
	signal(ld.wakePlanner)
	ld.log.Debug("shard loaded", "shard", sh.id, "term", sh.term, "timers", sh.timers.Scheduled(),
		"leases", sh.leases, "took", ld.cfg.Clock().Sub(began))
	return nil
}

func (ld *loader) isDropped(sh *shard) bool {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	return sh.dropped
}

// loadSettings reads and applies the settings of queues and tenants.
func (ld *loader) loadSettings(sh *shard) error {
	rows := ld.host.Rows(sh.id)
	loaded := settings{
		pausedQueues: map[string]bool{}, pausedTenants: map[string]bool{}, shares: map[string]Shares{}, weights: map[string]uint32{},
		limits: map[limitName]*storagev1.Limits{}, ruleTenants: map[string]bool{},
		level: storedMeta(rows).GetLevel(),
	}
	var err error
	scanSettings(rows, fsm.QueueKey(""), func(value []byte) {
		var s storagev1.QueueSettings
		if e := s.UnmarshalVT(value); e != nil {
			err = e
			return
		}
		if fsm.QueuePaused(&s) {
			loaded.pausedQueues[s.Name] = true
		}
		if shares, ok := sharesFrom(s.Shares); ok && !s.Deleted {
			loaded.shares[s.Name] = shares
		}
		if l := fsm.QueueLimits(&s); l != nil {
			loaded.limits[queueLimit(s.Name)] = l
		}
	})
	scanSettings(rows, fsm.TenantKey(""), func(value []byte) {
		var s storagev1.TenantSettings
		if e := s.UnmarshalVT(value); e != nil {
			err = e
			return
		}
		if fsm.TenantPaused(&s) {
			loaded.pausedTenants[s.Name] = true
		}
		if s.Weight > 1 && !s.Deleted {
			loaded.weights[s.Name] = s.Weight
		}
		if l := fsm.TenantLimits(&s); l != nil {
			loaded.limits[tenantLimit(s.Name)] = l
		}
	})
	scanSettings(rows, fsm.PauseRuleKey(""), func(value []byte) {
		var r storagev1.PauseRule
		if err = cmp.Or(err, r.UnmarshalVT(value)); !r.Deleted && !r.Pause.GetOver() {
			loaded.ruleTenants[r.Tenant] = true
		}
	})
	permits, buckets := readPermits(rows)
	if err == nil {
		err = rows.Err()
	}
	if err != nil {
		return fmt.Errorf("load settings of shard %d: %w", sh.id, err)
	}
	ld.mu.Lock()
	defer ld.mu.Unlock()
	ld.pending.loadingSettings = false
	if !sh.dropped {
		limited := len(loaded.limits)+len(sh.settings.limits) > 0
		ld.ready.setSettings(sh, loaded)
		ld.timers.setLimits()
		if limited {
			ld.ready.setLimits(sh, permits, buckets)
		}
		signal(ld.wakePlanner)
	}
	return nil
}

// scanSettings calls fn for each settings row of one kind. unnamed is that kind's key for the empty name.
func scanSettings(rows fsm.Reader, unnamed []byte, fn func(value []byte)) {
	prefix := unnamed[:len(unnamed)-1]
	rows.Scan(prefix, fsm.PrefixEnd(prefix), func(_, value []byte) bool {
		fn(value)
		return true
	})
}

// requestTimers queues the shard if it has timers to read or to admit, and reports whether it did. The caller must hold the lock.
func (ld *loader) requestTimers(sh *shard, nowMS int64) bool {
	if sh.loadingTimers || sh.timers.NextLoadMS() > nowMS && sh.timers.Arrived() == nil {
		return false
	}
	sh.loadingTimers = true
	ld.pending.timers = append(ld.pending.timers, sh)
	return true
}

// loadTimers reads the shard's next timers. It also admits those that are due, so that a backlog does not have to pass through the planner.
func (ld *loader) loadTimers(sh *shard) error {
	nowMS := ld.host.Now()
	ld.mu.Lock()
	defer ld.mu.Unlock()
	if sh.timers.NextLoadMS() <= nowMS {
		load := sh.timers.BeginLoad(nowMS)
		ld.mu.Unlock()
		rows := ld.host.Rows(sh.id)
		fromMS, err := lowWater(rows), error(nil)
		if ld.cfg.Faults.DueTimersLost {
			fromMS = nowMS + 1
		}
		rows.Together(func() { err = load.Read(rows, fromMS) })
		ld.mu.Lock()
		if err = cmp.Or(err, rows.Err()); err != nil {
			return fmt.Errorf("load timers of shard %d: %w", sh.id, err)
		}
		ld.counts.TimerRowsRead += uint64(sh.timers.EndLoad())
	}
	if sh.loadingTimers = false; sh.ready {
		ld.timers.notice(sh, nowMS, ld.cfg.Clock())
		ld.requestTimers(sh, nowMS)
		signal(ld.wakePlanner)
	}
	return nil
}

// lowWater returns a lower bound on the times of the shard's timers.
func lowWater(rows fsm.Reader) int64 {
	if meta := storedMeta(rows); meta != nil {
		return meta.LowWaterMs
	}
	return math.MinInt64
}

// storedMeta returns the shard's meta row, or nil if it is missing or corrupt.
func storedMeta(rows fsm.Reader) *storagev1.Meta {
	meta := &storagev1.Meta{}
	if value, ok := rows.Get(fsm.MetaKey()); !ok || meta.UnmarshalVT(value) != nil {
		return nil
	}
	return meta
}

// loadLeases rebuilds the index of active leases by claim id, and gives waiting polls the leases that they were granted
// earlier.
func (ld *loader) loadLeases(sh *shard) error {
	var leases []*storagev1.Execution
	var err error
	rows := ld.host.Rows(sh.id)
	rows.Scan([]byte{fsm.KindLeased}, []byte{fsm.KindLeased + 1}, func(_, value []byte) bool {
		var e storagev1.Execution
		if err = e.UnmarshalVT(value); err != nil {
			return false
		}
		leases = append(leases, &storagev1.Execution{
			ClaimId: e.ClaimId, Fencing: e.Fencing, Tenant: e.Tenant, Kind: e.Kind,
			Template: &storagev1.Template{Queue: e.Template.GetQueue(), FairnessKey: e.Template.GetFairnessKey(), Sequence: e.Template.GetSequence()},
		})
		return true
	})
	if err == nil {
		err = rows.Err()
	}
	if err != nil {
		return fmt.Errorf("load leases of shard %d: %w", sh.id, err)
	}
	for len(leases) > 0 {
		n := min(len(leases), loadChunk)
		ld.mu.Lock()
		for _, l := range leases[:n] {
			if _, ended := sh.loadingLeases[l.Fencing]; !ended {
				sh.addLease(l)
			}
		}
		ld.mu.Unlock()
		leases = leases[n:]
	}
	ld.mu.Lock()
	sh.loadingLeases = nil
	ld.mu.Unlock()
	return ld.adopt(sh)
}

// discover finds the levels that have rows in storage, seeking from one to the next.
func (ld *loader) discover(sh *shard) error {
	for done := false; !done; {
		rows := ld.host.Rows(sh.id)
		found, err := scanLevels(rows)
		if err != nil {
			return fmt.Errorf("discover ready executions of shard %d: %w", sh.id, err)
		}
		ld.mu.Lock()
		done = sh.dropped || ld.ready.addDiscovered(sh, found)
		ld.mu.Unlock()
	}
	return nil
}

// scanLevels returns one ready key of each level.
func scanLevels(rows Rows) (found []fsm.ReadyRef, err error) {
	end := []byte{fsm.KindReady + 1}
	for at := []byte{fsm.KindReady}; at != nil; {
		start := at
		at = nil
		rows.Scan(start, end, func(key, _ []byte) bool {
			var ref fsm.ReadyRef
			if ref, err = fsm.DecodeReady(key); err == nil {
				found = append(found, ref)
				at = fsm.PrefixEnd(fsm.ReadyPriorityPrefix(ref.Queue, ref.Priority))
			}
			return false
		})
	}
	if err == nil {
		err = rows.Err()
	}
	return found, err
}

// addDiscovered creates the levels that discover found. It returns false if too many executions became ready during the
// scan, which must then be repeated. The caller must hold the lock.
func (ix *readyIndex) addDiscovered(sh *shard, found []fsm.ReadyRef) bool {
	for i := range found {
		lvl := ix.levelFor(sh, found[i].Queue, found[i].Priority)
		lvl.unloaded.add(lvl.prefix, lvl.loading)
		sh.census = &census{from: []byte{fsm.KindReady}}
	}
	missed := sh.missed
	sh.missed.list, sh.missed.over = nil, false
	if missed.over {
		return false
	}
	sh.discovered = true
	for i := range missed.list {
		ix.readyAdded(sh, missed.list[i])
	}
	return true
}

// loadLevels loads the shard's ready executions until no level needs more or memory is full.
func (ld *loader) loadLevels(ctx context.Context, sh *shard) error {
	ld.mu.Lock()
	var levels []*priorityLevel
	for _, sq := range sh.inOrder() {
		for _, lvl := range sq.levels {
			if lvl != nil && lvl.unloaded.some {
				levels = append(levels, lvl)
			}
		}
	}
	ld.mu.Unlock()
	for _, lvl := range levels {
		for more := true; more; {
			if ctx.Err() != nil {
				return nil
			}
			if err := ld.loadLevel(lvl); err != nil {
				return err
			}
			ld.mu.Lock()
			more = ld.budget.needsLoad(lvl) && !ld.budget.full()
			ld.mu.Unlock()
		}
	}
	return nil
}
