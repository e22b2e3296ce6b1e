package dispatch

import (
	"bytes"
	"cmp"
	"fmt"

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

// scanFlows counts the timers from a key up to a time, and calls each for every one.
func scanFlows(rows Rows, from []byte, untilMS int64, each func(f fsm.TimerFlow, key, value []byte)) (s timerScan, err error) {
	s.counts = map[fsm.TimerFlow]int{}
	visit := func(key, value []byte) bool {
		var f fsm.TimerFlow
		if f, err = fsm.ReadTimerFlow(rows, key, value); err != nil {
			return false
		}
		if f.Queue != "" {
			s.counts[f]++
		}
		each(f, key, value)
		if s.total++; s.total == sweepRows {
			s.resume = append(bytes.Clone(key), 0)
		}
		return s.resume == nil
	}
	rows.Together(func() { rows.Scan(from, timerKey(untilMS), visit) })
	return s, cmp.Or(err, rows.Err())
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
	switch {
	case sh.deferral != df:
	case !df.isFair(sh, ld.cfg, nowMS):
		sh.abandonDeferral(ld.cfg)
	case !df.isActive():
		df.isSurveyed = true
		ld.counts.Deferrals++
	}
	signal(ld.wakePlanner)
	return nil
}

// survey chooses the flows to defer. It also counts timers that are not due yet, because the overdue ones may all have fired.
func (ld *loader) survey(sh *shard, df *deferral) error {
	untilMS := ld.host.Now() + busyLagGraces*ld.cfg.Grace.Milliseconds()
	s, err := scanFlows(ld.host.Rows(sh.id), df.from, untilMS, func(fsm.TimerFlow, []byte, []byte) {})
	if err != nil {
		return err
	}
	pooled := s.poolIf(true)
	ld.mu.Lock()
	defer ld.mu.Unlock()
	if df.flows = sh.chooseFlows(pooled); df.flows.largestKey(s) > rareKeyTimers {
		df.flows = sh.chooseFlows(s.poolIf(false))
	}
	return nil
}

// sweep finds the due timers that must fire ahead of the deferred ones.
func (ld *loader) sweep(sh *shard, df *deferral) error {
	untilMS := ld.host.Now() - sweepGraces*ld.cfg.Grace.Milliseconds()
	ld.mu.Lock()
	untilMS = max(untilMS, df.scannedMS)
	df.scannedMS = untilMS // before the scan, so that noteNewTimers sees the timers that it misses
	ld.mu.Unlock()
	var ahead []aheadTimer
	s, err := scanFlows(ld.host.Rows(sh.id), df.from, untilMS, func(f fsm.TimerFlow, key, value []byte) {
		if !df.flows.contains(f) {
			ref, _ := fsm.DecodeTimer(key, value) // the state machine reports a corrupt row
			ahead = append(ahead, aheadTimer{bytes.Clone(key), ref.Queue, f})
		}
	})
	if err != nil {
		return err
	}
	pooled, hasFrequentKey := s.poolIf(df.flows.isPooled()), df.flows.outgrowsPool(s)
	ld.mu.Lock()
	defer ld.mu.Unlock()
	df.flows.add(sh, pooled)
	df.flows.hasFrequentKey = hasFrequentKey
	df.ahead = append(df.ahead, ahead...)
	if s.resume != nil {
		df.from, df.sweptMS = s.resume, nominalOf(s.resume, 1)
	} else {
		df.from, df.sweptMS, df.nextLoad = timerKey(untilMS), untilMS, ld.cfg.Clock().Add(2*ld.cfg.Grace)
	}
	return nil
}
