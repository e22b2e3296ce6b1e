package dispatch

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/polls"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/ready"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// longRun is the number of consecutive level loads after which a waiting timer load goes first.
const longRun = 8

// loader reads settings, leases, timers and ready keys from storage into the other parts. It runs on one
// goroutine, reads without the lock, and takes the lock to store what it has read.
type loader struct {
	cfg         *Config
	host        Host
	mu          *sync.Mutex
	wakePlanner chan struct{}
	ready       *ready.Index
	timers      *timerIndex
	polls       *polls.Table

	pending       pendingLoads
	timerRowsRead uint64
}

// pendingLoads holds the shards that wait for the loader, in one FIFO list for each kind of load. Levels wait in
// the ready index.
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
		changed := sh.changedSettings
		sh.changedSettings, j.loadingSettings = nil, true
		return func(context.Context) error { return ld.loadChangedSettings(sh, changed) }
	case len(j.timers) > 0 && (j.run >= longRun || !ld.ready.Loader.HasLoads()):
		j.run = 0
		sh := shift(&j.timers)
		return func(context.Context) error { return ld.loadTimers(sh) }
	}
	if lvl := ld.ready.Loader.Next(); lvl != nil {
		j.run++
		return func(context.Context) error { return ld.loadLevel(lvl) }
	}
	if len(j.censuses) > 0 {
		sh := shift(&j.censuses)
		return func(context.Context) error { return ld.stepCensus(sh) }
	}
	return nil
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
	for _, load := range []func(*shard) error{ld.loadSettings, ld.loadLeases, ld.adopt, ld.loadTimers, ld.discover, ld.stepCensus} {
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
	sh.index.Serve()
	signal(ld.wakePlanner)
	ld.cfg.Logger.Debug("shard loaded", "shard", sh.id, "term", sh.term, "timers", sh.timers.Scheduled(),
		"leases", sh.leases.Len(), "took", ld.cfg.Clock().Sub(began))
	return nil
}

func (ld *loader) isDropped(sh *shard) bool {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	return sh.dropped
}

// requestTimers queues the shard if it has timers to read or to admit, and reports whether it did.
func (ld *loader) requestTimers(sh *shard, nowMS int64) bool {
	if sh.loadingTimers || sh.timers.NextLoadMS() > nowMS && !sh.timers.CanAdmit() {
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
		if err = readError("timers", sh.id, rows, err); err != nil {
			return err
		}
		ld.timerRowsRead += uint64(sh.timers.EndLoad())
	}
	if sh.loadingTimers = false; sh.ready {
		ld.timers.notice(sh, ld.timers.ticker.DueMS(nowMS), ld.cfg.Clock())
		ld.requestTimers(sh, nowMS)
		signal(ld.wakePlanner)
	}
	return nil
}

// lowWater returns a lower bound on the times of the shard's timers.
func lowWater(rows rows.Reader) int64 {
	if meta := storedMeta(rows); meta != nil {
		return meta.LowWaterMs
	}
	return math.MinInt64
}

// storedMeta returns the shard's meta row, or nil if it is missing or corrupt.
func storedMeta(rows rows.Reader) *storagev1.Meta {
	meta := &storagev1.Meta{}
	if value, ok := rows.Get(keys.Meta()); !ok || meta.UnmarshalVT(value) != nil {
		return nil
	}
	return meta
}

// readError returns err or the reader's error, with context, or nil if there is neither.
func readError(what string, shard uint32, rows Rows, err error) error {
	if err = cmp.Or(err, rows.Err()); err != nil {
		return fmt.Errorf("load %s of shard %d: %w", what, shard, err)
	}
	return nil
}

// loadSettings reads and applies all settings of queues and tenants.
func (ld *loader) loadSettings(sh *shard) error {
	rows := ld.host.Rows(sh.id)
	loaded, err := ready.ReadSettings(rows)
	if err = readError("settings", sh.id, rows, err); err != nil {
		return err
	}
	ld.mu.Lock()
	defer ld.mu.Unlock()
	if !sh.dropped {
		ld.ready.SetSettings(sh.index, loaded)
		signal(ld.wakePlanner)
	}
	return nil
}

// requestSettings queues the shard for a load of the settings that an entry has changed.
func (ld *loader) requestSettings(sh *shard, changed []result.SettingRef) {
	if len(sh.changedSettings) == 0 {
		ld.pending.settings = append(ld.pending.settings, sh)
	}
	sh.changedSettings = append(sh.changedSettings, changed...)
}

// loadChangedSettings reads and applies the named settings.
func (ld *loader) loadChangedSettings(sh *shard, changed []result.SettingRef) error {
	rows := ld.host.Rows(sh.id)
	changes, err := ready.ReadChanges(rows, changed)
	if err = readError("settings", sh.id, rows, err); err != nil {
		return err
	}
	ld.mu.Lock()
	defer ld.mu.Unlock()
	ld.pending.loadingSettings = false
	if !sh.dropped {
		ld.ready.ChangeSettings(sh.index, changes)
		signal(ld.wakePlanner)
	}
	return nil
}

// loadLeases rebuilds the index of active leases.
func (ld *loader) loadLeases(sh *shard) error {
	rows := ld.host.Rows(sh.id)
	stored, err := polls.ReadLeases(rows)
	err = readError("leases", sh.id, rows, err)
	for more := err == nil; more; more = len(stored) > 0 {
		ld.mu.Lock()
		stored = sh.leases.Load(stored)
		ld.mu.Unlock()
	}
	return err
}

// adopt gives waiting polls the leases that a takeover found under their claim ids. An earlier leader granted those
// leases, and its response may have been lost.
func (ld *loader) adopt(sh *shard) error {
	ld.mu.Lock()
	var active []polls.ActiveLeases
	for p := range ld.polls.All() {
		active = sh.leases.AppendActive(active, p.Request.ClaimID)
	}
	ld.mu.Unlock()
	slices.SortFunc(active, func(a, b polls.ActiveLeases) int { return cmp.Compare(a.ClaimID, b.ClaimID) })
	for _, a := range active {
		found, err := readLeases(ld.host, a)
		if err != nil {
			return err
		}
		ld.mu.Lock()
		if p := ld.polls.Find(a.ClaimID); p != nil && !sh.dropped {
			ld.polls.Adopt(p, sh.leases, found, ld.cfg.Clock())
		}
		ld.mu.Unlock()
	}
	return nil
}

// discover finds the levels that have rows in storage, seeking from one to the next.
func (ld *loader) discover(sh *shard) error {
	for done := false; !done; {
		rows := ld.host.Rows(sh.id)
		found, err := ready.DiscoverScan(rows)
		if err = readError("ready executions", sh.id, rows, err); err != nil {
			return err
		}
		ld.mu.Lock()
		done = sh.dropped || sh.index.AddDiscovered(found)
		ld.mu.Unlock()
	}
	return nil
}

// loadLevels loads the shard's ready executions until no level needs more or memory is full.
func (ld *loader) loadLevels(ctx context.Context, sh *shard) error {
	ld.mu.Lock()
	levels := slices.DeleteFunc(sh.index.Levels(), (*ready.Level).HasAllTenants)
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
			more = ld.ready.Loader.CanLoad(lvl)
			ld.mu.Unlock()
		}
	}
	return nil
}

// loadLevel runs one scan of a level.
func (ld *loader) loadLevel(lvl *ready.Level) (err error) {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	load := ld.ready.Loader.Begin(lvl)
	if load == nil {
		return nil
	}
	ld.mu.Unlock()
	rows := ld.host.Rows(lvl.Shard())
	rows.Together(func() { err = load.Scan.Read(rows) })
	ld.mu.Lock()
	if err = readError("ready executions", lvl.Shard(), rows, err); err == nil {
		ld.ready.Loader.End(load)
	}
	return err
}

// stepCensus counts the next rows of the shard's census, if it has one, and queues the following step.
func (ld *loader) stepCensus(sh *shard) error {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	count := sh.index.BeginCount()
	if count == nil {
		return nil
	}
	ld.mu.Unlock()
	rows := ld.host.Rows(sh.id)
	count.Read(rows)
	ld.mu.Lock()
	more, err := sh.index.EndCount(count)
	if more {
		ld.pending.censuses = append(ld.pending.censuses, sh)
	}
	return readError("ready executions", sh.id, rows, err)
}
