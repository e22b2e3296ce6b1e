package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"time"
)

const (
	// filler follows the ten digits of a job's id, which makes a payload of 100 bytes.
	filler = "387e1d5719829a5125649234f0369cd585eebff657c8fa0970366a70a2caf9d96c152a6f44349e023eb1114f22"
	// stallTimeout is how long no job may start before the remaining ones count as lost.
	stallTimeout = time.Minute
)

func payload(id int) string { return fmt.Sprintf("%010d%s", id, filler) }

// ledger records when each job first started. It is safe for concurrent use.
type ledger struct {
	// starts has Unix times in nanoseconds, indexed by job id.
	starts                       []atomic.Int64
	started, duplicated, altered atomic.Int64
	allStarted                   chan struct{}
}

func newLedger(jobs int) *ledger {
	return &ledger{starts: make([]atomic.Int64, jobs), allStarted: make(chan struct{})}
}

func (l *ledger) record(payload string) {
	digits, intact := strings.CutSuffix(payload, filler)
	id, err := strconv.Atoi(digits)
	switch {
	case !intact || err != nil || id < 0 || id >= len(l.starts):
		l.altered.Add(1)
	case !l.starts[id].CompareAndSwap(0, time.Now().UnixNano()):
		l.duplicated.Add(1)
	case l.started.Add(1) == int64(len(l.starts)):
		close(l.allStarted)
	}
}

// wait returns when all jobs have started, progress has stalled, or ctx ends.
func (l *ledger) wait(ctx context.Context) {
	for previous := int64(-1); l.started.Load() > previous; {
		previous = l.started.Load()
		select {
		case <-l.allStarted:
			return
		case <-ctx.Done():
			return
		case <-time.After(stallTimeout):
		}
	}
}

// audit checks that each job started once and not early. It returns the lateness, and the rate from the first due time to the
// last start. The jobs must be ordered by due time.
func (l *ledger) audit(jobs []job) (result, error) {
	var lateness []time.Duration
	var elapsed time.Duration
	var lost, early int64
	for _, j := range jobs {
		switch start := time.Unix(0, l.starts[j.id].Load()); {
		case start.UnixNano() == 0:
			lost++
		case start.Before(j.due):
			early++
		default:
			lateness = append(lateness, start.Sub(j.due))
			elapsed = max(elapsed, start.Sub(jobs[0].due))
		}
	}
	if duplicated, altered := l.duplicated.Load(), l.altered.Load(); lost+early+duplicated+altered > 0 {
		return result{}, fmt.Errorf("of %d jobs, %d lost, %d early, %d duplicated and %d altered", len(jobs), lost, early, duplicated, altered)
	}
	slices.Sort(lateness)
	return result{rate: float64(len(jobs)) / elapsed.Seconds(), p99: lateness[(len(lateness)*99-1)/100]}, nil
}
