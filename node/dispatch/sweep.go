package dispatch

import (
	"bytes"
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
)

// sweepRows bounds the timers that one survey or sweep reads, and with it the memory and the delay of other loads.
const sweepRows = 32 << 10

// timerScan is a range of timers, divided into those of jobs, by flow, and the rest.
type timerScan struct {
	counts map[fsm.TimerFlow]int
	total  int
	// resume is the key after the last timer if the range had more than sweepRows.
	resume []byte
}

func (s *timerScan) count(f fsm.TimerFlow) {
	if s.total++; f.Queue != "" {
		s.counts[f]++
	}
}

// scanFlows counts the timers from a key up to a time, and calls each for every one.
func scanFlows(rows Rows, from []byte, untilMS int64, each func(f fsm.TimerFlow, key, value []byte)) (s timerScan, err error) {
	s.counts = map[fsm.TimerFlow]int{}
	visit := func(key, value []byte) bool {
		var f fsm.TimerFlow
		if f, err = fsm.ReadTimerFlow(rows, key, value); err != nil {
			return false
		}
		each(f, key, value)
		if s.count(f); s.total == sweepRows {
			s.resume = append(bytes.Clone(key), 0)
		}
		return s.resume == nil
	}
	rows.Together(func() { rows.Scan(from, timerKey(untilMS), visit) })
	return s, cmp.Or(err, rows.Err())
}

// pooledScan is a timerScan in which fairness keys may have been pooled. pools then has the number of keys in each pool.
type pooledScan struct {
	timerScan
	pools map[fsm.TimerFlow]int
}

// poolIf merges the fairness keys of each tenant if isPooled is set.
func (s timerScan) poolIf(isPooled bool) pooledScan {
	p := pooledScan{timerScan: s}
	if isPooled {
		p.counts, p.pools = map[fsm.TimerFlow]int{}, map[fsm.TimerFlow]int{}
		for f, n := range s.counts {
			if f.FairnessKey != "" {
				f.FairnessKey = pooledKeys
				p.pools[f]++
			}
			p.counts[f] += n
		}
	}
	return p
}

// inheritDeferral continues the previous leader's deferral. Its flows are not stored, so the sweep starts again at the oldest timer.
func (ld *loader) inheritDeferral(sh *shard) error {
	rows, nowMS := ld.host.Rows(sh.id), ld.host.Now()
	meta := storedMeta(rows)
	if err := rows.Err(); err != nil {
		return fmt.Errorf("read the meta row of shard %d: %w", sh.id, err)
	}
	if fsm.IsDeferring(meta, nowMS) && !ld.cfg.ClockStands {
		ld.mu.Lock()
		defer ld.mu.Unlock()
		sh.deferral = newDeferral(meta.LowWaterMs)
		sh.deferral.isInherited, sh.deferral.evenMS = true, nowMS
	}
	return nil
}

// loadDeferral does the next step of a shard's deferral; see deferral.go.
func (ld *loader) loadDeferral(sh *shard) error {
	ld.mu.Lock()
	df := sh.deferral
	isCurrent := df != nil && df.loading && !sh.dropped
	ld.mu.Unlock()
	if !isCurrent {
		return nil
	}
	// Only the loader changes df.flows and df.from, so it can read them without the lock.
	step := ld.sweep
	if df.flows == nil {
		step = ld.survey
	}
	if err := step(sh, df); err != nil {
		return fmt.Errorf("read the overdue timers of shard %d: %w", sh.id, err)
	}
	nowMS := ld.host.Now()
	ld.mu.Lock()
	defer ld.mu.Unlock()
	df.loading = false
	df.isFlushing = df.isFlushing || sh.deferral != df || !ld.checkFairness(sh, df, nowMS)
	if !df.isActive() && (!df.isFlushing || df.isInherited) {
		df.isSweeping = true
		ld.counts.Deferrals++
	}
	signal(ld.wakePlanner)
	return nil
}

// sweep finds the due timers that must fire ahead of the deferred ones.
func (ld *loader) sweep(sh *shard, df *deferral) error {
	untilMS := ld.host.Now() - sweepGraces*ld.cfg.Grace.Milliseconds()
	ld.mu.Lock()
	untilMS = max(untilMS, df.scannedMS)
	df.scannedMS = untilMS // before the scan, so that noteNewTimers sees the timers that it misses
	revisits := slices.Sorted(maps.Keys(df.revisits))
	clear(df.revisits)
	ld.mu.Unlock()
	var ahead []aheadTimer
	collect := func(f fsm.TimerFlow, key, value []byte) {
		if !df.flows.contains(f) {
			ref, _ := fsm.DecodeTimer(key, value) // the state machine reports a corrupt row
			ahead = append(ahead, aheadTimer{bytes.Clone(key), ref.Queue, f})
		}
	}
	rows := ld.host.Rows(sh.id)
	restMS, err := revisit(rows, revisits, df.from, collect)
	if err != nil {
		return err
	}
	ld.mu.Lock()
	if df.rewindMS = min(df.rewindMS, restMS); df.sweptMS > ld.gracesBefore(untilMS, maxLagGraces) {
		ld.rewind(sh, df) // a sweep that is behind must reach the present first
	}
	ld.mu.Unlock()
	revisited := ahead
	s, err := scanFlows(rows, df.from, untilMS, collect)
	if err != nil {
		return err
	}
	for _, t := range revisited {
		s.count(t.flow)
	}
	pooled, hasFrequentKey := s.poolIf(df.flows.isPooled()), df.flows.outgrowsPool(s)
	ld.mu.Lock()
	defer ld.mu.Unlock()
	df.flows.add(sh, pooled)
	df.flows.hasFrequentKey = hasFrequentKey
	df.ahead = append(df.ahead, ahead...)
	if !df.isFlushing {
		df.period.countAhead(df.flows, ahead)
	}
	if s.resume != nil {
		df.from, df.sweptMS = s.resume, nominalOf(s.resume, 1)
	} else {
		df.from, df.sweptMS, df.nextLoad = timerKey(untilMS), untilMS, ld.cfg.Clock().Add(2*ld.cfg.Grace)
		ld.rewind(sh, df)
	}
	return nil
}

// revisit calls each for the timers at those of the sorted times that begin before the key end. If it gives up, after sweepRows timers,
// it returns the time that it has not finished, and otherwise math.MaxInt64.
func revisit(rows Rows, timesMS []int64, end []byte, each func(f fsm.TimerFlow, key, value []byte)) (restMS int64, err error) {
	read := 0
	for _, atMS := range timesMS {
		if bytes.Compare(timerKey(atMS), end) >= 0 {
			break
		}
		s, err := scanFlows(rows, timerKey(atMS), atMS+1, each)
		if read += s.total; err != nil || read >= sweepRows {
			return atMS, err
		}
	}
	return math.MaxInt64, nil
}

// rewind moves the sweep back to df.rewindMS, if that is set. The caller must hold the lock.
func (ld *loader) rewind(sh *shard, df *deferral) {
	if df.rewindMS <= df.sweptMS {
		df.from, df.sweptMS = timerKey(df.rewindMS), df.rewindMS
		sh.timers.since = ld.cfg.Clock() // the firing lag begins now
	}
	df.rewindMS = math.MaxInt64
}
