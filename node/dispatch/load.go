package dispatch

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"math"
	"sync"

	"github.com/carillon-scheduler/carillon/fsm"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// loadChunk is how many rows are taken over under one lock.
	loadChunk = 1024
	// depthLimit bounds the ready rows of a shard that takeover counts.
	depthLimit = 65_536
	// longRun is how many loads of ready executions run before a load of timers gets its turn.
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
	budget      *memoryBudget
	ready       *readyIndex
	timers      *timerIndex
	interest    *interestTable
	leases      *leaseIndex
	polls       *pollTable

	jobs jobs
}

// jobs are what the loader is to read, each kind first come first served. Guarded by Dispatcher.mu.
type jobs struct {
	takeovers []*shard
	settings  []*shard
	timers    []*shard
	// run counts bands loaded in a row.
	run int
	// loadingSettings: settings have left their list and are not in force yet.
	loadingSettings bool
}

// runLoader reads rows until ctx ends.
func (d *Dispatcher) runLoader(ctx context.Context) error {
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

// nextJob returns what to read next, nil if nothing.
func (ld *loader) nextJob() func(context.Context) error {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	j := &ld.jobs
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
		b := shift(&ld.ready.toLoad)
		return func(context.Context) error { return ld.loadBand(b) }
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

// loadShard does all that a takeover has to read.
func (ld *loader) loadShard(ctx context.Context, sh *shard) error {
	began := ld.cfg.Clock()
	if ld.isDropped(sh) {
		return nil
	}
	for _, load := range []func(*shard) error{ld.loadSettings, ld.loadLeases, ld.loadTimers, ld.discover} {
		if err := load(sh); err != nil {
			return err
		}
		if ctx.Err() != nil || ld.isDropped(sh) {
			return nil
		}
	}
	if err := ld.loadBands(ctx, sh); err != nil {
		return err
	}
	ld.mu.Lock()
	defer ld.mu.Unlock()
	if sh.dropped {
		return nil
	}
	sh.ready = true
	for _, sq := range sh.inOrder() {
		ld.interest.news(sq.queue)
	}
	signal(ld.wakePlanner)
	ld.log.Debug("shard loaded", "shard", sh.id, "term", sh.term, "timers", sh.timers.wheel.Len(),
		"leases", sh.leases, "took", ld.cfg.Clock().Sub(began))
	return nil
}

func (ld *loader) isDropped(sh *shard) bool {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	return sh.dropped
}

// loadSettings reads what is said of queues and tenants.
func (ld *loader) loadSettings(sh *shard) error {
	rows := ld.host.Rows(sh.id)
	said := settings{
		pausedQueues: map[string]bool{}, pausedTenants: map[string]bool{}, shares: map[string]Shares{}, weights: map[string]uint32{},
		limits: map[limitName]*storagev1.Limits{},
	}
	var err error
	scanSettings(rows, fsm.QueueKey(""), func(value []byte) {
		var s storagev1.QueueSettings
		if e := s.UnmarshalVT(value); e != nil {
			err = e
			return
		}
		if fsm.QueuePaused(&s) {
			said.pausedQueues[s.Name] = true
		}
		if shares, ok := sharesFrom(s.Shares); ok && !s.Deleted {
			said.shares[s.Name] = shares
		}
		if l := fsm.QueueLimits(&s); l != nil {
			said.limits[queueLimit(s.Name)] = l
		}
	})
	scanSettings(rows, fsm.TenantKey(""), func(value []byte) {
		var s storagev1.TenantSettings
		if e := s.UnmarshalVT(value); e != nil {
			err = e
			return
		}
		if fsm.TenantPaused(&s) {
			said.pausedTenants[s.Name] = true
		}
		if s.Weight > 1 && !s.Deleted {
			said.weights[s.Name] = s.Weight
		}
		if l := fsm.TenantLimits(&s); l != nil {
			said.limits[tenantLimit(s.Name)] = l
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
	ld.jobs.loadingSettings = false
	if !sh.dropped {
		limited := len(said.limits)+len(sh.settings.limits) > 0
		ld.ready.setSettings(sh, said)
		if limited {
			ld.ready.setLimits(sh, permits, buckets)
		}
		signal(ld.wakePlanner)
	}
	return nil
}

// scanSettings walks the settings rows of one kind; unnamed is the key of the empty name.
func scanSettings(rows fsm.Reader, unnamed []byte, fn func(value []byte)) {
	prefix := unnamed[:len(unnamed)-1]
	rows.Scan(prefix, fsm.PrefixEnd(prefix), func(_, value []byte) bool {
		fn(value)
		return true
	})
}

// loadTimers reads the timers from where memory ends up to the horizon, or as far as there is room.
func (ld *loader) loadTimers(sh *shard) error {
	now := ld.host.Now()
	ld.mu.Lock()
	t := &sh.timers
	from, until := t.loadedUntil+1, now+ld.cfg.Horizon.Milliseconds()
	first := !sh.ready
	room := max(loadChunk/16, ld.timers.timerLimit()*3/4-t.wheel.Len()-t.total)
	// From here on what is added up to until is taken in at once; the load may find it a second time.
	t.loadedUntil, t.cut, t.loading = max(until, t.loadedUntil), false, true
	until = t.loadedUntil
	ld.mu.Unlock()

	rows := ld.host.Rows(sh.id)
	if first {
		from = lowWater(rows)
		if ld.cfg.Faults.DueTimersLost {
			from = now + 1
		}
	}
	read, last, err := ld.scanTimers(sh, rows, from, until, room)
	if err != nil {
		return fmt.Errorf("load timers of shard %d: %w", sh.id, err)
	}
	ld.mu.Lock()
	defer ld.mu.Unlock()
	ld.counts.TimerRowsRead += uint64(read)
	t.loading = false
	t.reloadAt = until - ld.cfg.Horizon.Milliseconds()/2
	if read >= room {
		t.cut, t.loadedUntil = true, min(t.loadedUntil, last)
	}
	signal(ld.wakePlanner)
	return nil
}

// lowWater is an instant below which no timer stands.
func lowWater(rows fsm.Reader) int64 {
	var meta storagev1.Meta
	value, ok := rows.Get(fsm.MetaKey())
	if !ok || meta.UnmarshalVT(value) != nil {
		return math.MinInt64
	}
	return meta.LowWaterMs
}

// scanTimers adds the timers of [from, until] to the wheel, at most limit rows. last is the instant of the last one.
func (ld *loader) scanTimers(sh *shard, rows Rows, from, until int64, limit int) (read int, last int64, err error) {
	chunk := make([]fsm.TimerRef, 0, loadChunk)
	rows.Scan(timerKey(from), timerKey(until+1), func(key, value []byte) bool {
		ref, e := fsm.DecodeTimer(key, value)
		if e != nil {
			err = e
			return false
		}
		chunk = append(chunk, ref)
		read, last = read+1, ref.AtMS
		if len(chunk) == loadChunk {
			ld.addLoaded(sh, chunk)
			chunk = chunk[:0]
		}
		return read < limit
	})
	ld.addLoaded(sh, chunk)
	if err == nil {
		err = rows.Err()
	}
	return read, last, err
}

// addLoaded puts timers that were read into the wheel.
func (ld *loader) addLoaded(sh *shard, refs []fsm.TimerRef) {
	ld.mu.Lock()
	defer ld.mu.Unlock()
	if !sh.dropped {
		ld.timers.addTimers(sh, refs)
	}
}

// timerKey is where the timers of an instant begin.
func timerKey(ms int64) []byte {
	return binary.BigEndian.AppendUint64([]byte{fsm.KindTimer}, uint64(ms)^1<<63)
}

// loadLeases rebuilds the index of live leases by claim, and gives a waiting poll what its claim got before.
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
			ClaimId: e.ClaimId, Fencing: e.Fencing, Tenant: e.Tenant,
			Template: &storagev1.Template{Queue: e.Template.GetQueue(), FairnessKey: e.Template.GetFairnessKey()},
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

// discover finds the bands that have rows, skipping from one to the next.
func (ld *loader) discover(sh *shard) error {
	for done := false; !done; {
		rows := ld.host.Rows(sh.id)
		found, err := scanBands(rows)
		if err != nil {
			return fmt.Errorf("discover ready executions of shard %d: %w", sh.id, err)
		}
		ld.mu.Lock()
		done = sh.dropped || ld.ready.discovered(sh, found)
		ld.mu.Unlock()
	}
	return nil
}

// scanBands returns one ready key of each band.
func scanBands(rows Rows) (found []fsm.ReadyRef, err error) {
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

// discovered makes the bands that were found. It returns false if too much became ready meanwhile. Locked.
func (ix *readyIndex) discovered(sh *shard, found []fsm.ReadyRef) bool {
	for i := range found {
		b := ix.band(sh, found[i].Queue, found[i].Priority)
		b.unseen.add(b.prefix, b.loading)
		b.uncounted = true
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

// loadBands counts and reads what is ready, until all is seen or memory is full.
func (ld *loader) loadBands(ctx context.Context, sh *shard) error {
	ld.mu.Lock()
	var bands []*band
	for _, sq := range sh.inOrder() {
		for _, b := range sq.bands {
			if b != nil && b.unseen.some {
				bands = append(bands, b)
			}
		}
	}
	ld.mu.Unlock()
	budget := depthLimit
	for _, b := range bands {
		n, err := ld.countBand(b, budget)
		if err != nil {
			return err
		}
		budget -= n
		for more := true; more; {
			if ctx.Err() != nil {
				return nil
			}
			if err := ld.loadBand(b); err != nil {
				return err
			}
			ld.mu.Lock()
			more = ld.budget.lacks(b) && !ld.budget.full()
			ld.mu.Unlock()
		}
	}
	return nil
}

// countBand counts a band's rows, up to limit, and who has them.
func (ld *loader) countBand(b *band, limit int) (n int, err error) {
	rows := ld.host.Rows(b.sq.shard.id)
	var found tally
	var ref fsm.ReadyRef
	var stream []byte
	if limit > 0 {
		rows.Scan(b.prefix, fsm.PrefixEnd(b.prefix), func(key, _ []byte) bool {
			if n == 0 || !bytes.HasPrefix(key, stream) {
				if ref, err = fsm.DecodeReady(key); err != nil {
					return false
				}
				stream = bytes.Clone(key[:streamLen(&ref)])
			}
			found.add(ref.Queue, ref.Tenant, ref.FairnessKey, 1)
			n++
			return n < limit
		})
	}
	if err == nil {
		err = rows.Err()
	}
	if err != nil {
		return n, fmt.Errorf("count ready executions of shard %d: %w", b.sq.shard.id, err)
	}
	ld.mu.Lock()
	defer ld.mu.Unlock()
	b.depth += int64(n)
	if b.uncounted {
		b.uncounted = false
		b.sq.shard.waiting.merge(&found)
	}
	return n, nil
}
