//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/carillon-scheduler/carillon/integration/bench/internal/probe"
)

// sample is the cumulative cost of a trial at one moment.
type sample struct {
	counts
	at               time.Time
	clients, servers time.Duration
}

func (t *trial) sample(ctx context.Context) (s sample, err error) {
	if err := t.checkProcesses(); err != nil {
		return s, err
	}
	t.readClocks(&s)
	s.counts, err = t.count(ctx)
	return s, err
}

func (t *trial) readClocks(s *sample) {
	s.at, s.clients, s.servers = time.Now(), t.otherClientCPU, 0
	for _, p := range t.clients {
		s.clients += probe.TreeCPU(p.Cmd.Process.Pid)
	}
	for _, p := range t.processes {
		s.servers += probe.TreeCPU(p.Cmd.Process.Pid)
	}
}

// between returns the figures of the units of work that were done between two samples. The durations are those of the calls, if any.
func between(from, to sample, units int, durations []float64) (figures, error) {
	if failed := to.failedAttempts - from.failedAttempts; failed > 0 {
		return figures{}, fmt.Errorf("%.0f attempts failed", failed)
	}
	n := float64(units)
	return figures{
		rate:      n / to.at.Sub(from.at).Seconds(),
		p50:       quantile(durations, 0.5) * 1e3,
		p99:       quantile(durations, 0.99) * 1e3,
		clientCPU: (to.clients - from.clients).Seconds() * 1e6 / n,
		serverCPU: (to.servers - from.servers).Seconds() * 1e6 / n,
		requests:  (to.requests - from.requests) / n,
	}, nil
}

// calls describes the calls of a row.
type calls struct {
	// jobs is the number of jobs in a call if the figures are for one job, or 0 if they are for one call.
	jobs int
	// stores is the number of unfinished jobs that each call must add, or 0 if the caller checks its results itself.
	stores int
}

// warmUpAndTime measures the calls of a program.
func (t *trial) warmUpAndTime(ctx context.Context, repeat repeater, c calls) (figures, error) {
	warmUp := t.window / 4
	if t.via == node || t.via == bullMQ {
		warmUp = 3 * t.window // V8 keeps compiling during the first thousands of calls.
	}
	if _, err := repeat(warmUp); err != nil {
		return figures{}, err
	}
	return t.time(ctx, repeat, t.window, c)
}

func (t *trial) time(ctx context.Context, repeat repeater, window time.Duration, c calls) (figures, error) {
	from, err := t.sample(ctx)
	if err != nil {
		return figures{}, err
	}
	t.readClocks(&from) // This excludes the cost of reading the counters.
	durations, err := repeat(window)
	if err != nil {
		return figures{}, err
	}
	to, err := t.sample(ctx)
	if err != nil {
		return figures{}, err
	}
	if stored, want := to.unfinished()-from.unfinished(), len(durations)*c.stores; want > 0 && stored != want {
		return figures{}, fmt.Errorf("the server has stored %d jobs instead of %d", stored, want)
	}
	return between(from, to, len(durations)*max(c.jobs, 1), durations)
}

const (
	pollInterval = 20 * time.Millisecond
	// stallTimeout includes a worker's start, for which Celery may have to fork 100 processes.
	stallTimeout = 3 * time.Minute
)

// watch samples until left, the number of jobs that remain, is at most goal. It returns all samples, and fails if progress stalls.
// Reading the counters costs the server CPU time, so it samples rarely while the goal is far.
func (t *trial) watch(ctx context.Context, left func(counts) int, goal int) (samples []sample, err error) {
	var latest sample
	pause := pollInterval
	for progressAt := time.Now(); time.Since(progressAt) < stallTimeout; time.Sleep(pause) {
		previous := latest
		if latest, err = t.sample(ctx); err != nil {
			return nil, err
		}
		samples = append(samples, latest)
		if left(latest.counts) <= goal {
			return samples, nil
		}
		if done := left(previous.counts) - left(latest.counts); len(samples) > 1 && done > 0 {
			progressAt = latest.at
			untilGoal := latest.at.Sub(previous.at) * time.Duration(left(latest.counts)-goal) / time.Duration(done)
			pause = max(pollInterval, min(untilGoal*2/3, 3*pause))
		}
	}
	return nil, fmt.Errorf("%d jobs were lost or did not finish, and %.0f attempts failed; the worker's last output: %s",
		left(latest.counts), latest.failedAttempts, lastLine(t.clients[0]))
}

// timeBacklog measures running clients that work through a backlog of jobs. The first fifth of it warms them up. The measurement ends
// before the backlog does, but the rest must finish too.
func (t *trial) timeBacklog(ctx context.Context, jobs int, left func(counts) int) (figures, error) {
	warmUp, err := t.watch(ctx, left, jobs*4/5)
	if err != nil {
		return figures{}, err
	}
	from := warmUp[len(warmUp)-1]
	samples, err := t.watch(ctx, left, 0)
	if err != nil {
		return figures{}, err
	}
	return steadyPart(from, samples, left, jobs/20)
}

// steadyPart returns the figures up to the last sample at which more than tail jobs were left. Later, the clients may have been idle.
func steadyPart(from sample, samples []sample, left func(counts) int, tail int) (figures, error) {
	to, last := from, samples[len(samples)-1]
	for _, s := range samples {
		if left(s.counts) > tail {
			to = s
		}
	}
	if left(last.counts) < 0 {
		return figures{}, fmt.Errorf("%d jobs were counted twice", -left(last.counts))
	}
	done := left(from.counts) - left(to.counts)
	if done <= tail {
		return figures{}, errors.New("the backlog ended too soon to be measured")
	}
	// An attempt that fails before or after the measurement counts too.
	from.failedAttempts, to.failedAttempts = 0, last.failedAttempts
	return between(from, to, done, nil)
}
