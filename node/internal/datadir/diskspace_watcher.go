package datadir

import (
	"context"
	"fmt"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/alarm"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
)

// A SpaceWatcher watches the free space of the data directory's file system. It decides when the space is below the reserve, so that
// admission control rejects new work, forecasts when that will happen, and raises the alarms about both.
//
// Package node runs SpaceWatcher.Run and Reclaimer.Run, each on one goroutine. SpaceWatcher.Status is safe for concurrent use.

const (
	// sampleEvery is how often the free space is read.
	sampleEvery = time.Second
	// Less free space than either alarmFreeBytes or alarmFreeFraction raises the alarm "disk", whatever the reserve is.
	alarmFreeBytes    = 1 << 30
	alarmFreeFraction = 0.05
	// forecastHold is how long the alarm "disk-forecast" outlasts its forecast, so that a trend near a horizon does not make it flap.
	forecastHold = 10 * time.Minute
)

// SpaceConfig is what NewSpaceWatcher needs. All fields are required.
type SpaceConfig struct {
	// Dir names the data directory in messages.
	Dir string
	// Space returns the available and the total bytes of the file system. A total of 0 means that its size is unknown.
	Space func() (free, total uint64, err error)
	// ReserveBytes is the free space below which new work is rejected. It may be 0 or AutomaticReserve.
	ReserveBytes int64
	// Changed is called when the free space falls below the reserve, and when it has recovered. It must not block.
	Changed func(belowReserve bool)
	Alarms  *alarm.Board
	Logger  *slog.Logger
}

// SpaceStatus is the result of a sample. Free, Total and Reserve are in bytes, and all are 0 if the disk is unknown.
type SpaceStatus struct {
	Free, Total, Reserve uint64
	// BelowReserve is true from when Free falls below Reserve until it has recovered by a margin.
	BelowReserve bool
	// Filling is true if Free is forecast to reach Reserve, and TimeLeft then says how soon.
	Filling  bool
	TimeLeft time.Duration
}

// isShort reports whether the alarm "disk" is due, or less than twice the reserve is free.
func (s SpaceStatus) isShort() bool { return s.isLow() || s.Free < 2*s.Reserve }

func (s SpaceStatus) isLow() bool {
	return s.Total > 0 && (s.Free < alarmFreeBytes || float64(s.Free) < alarmFreeFraction*float64(s.Total))
}

// sampleInterval returns the time until the next sample.
func (s SpaceStatus) sampleInterval() time.Duration {
	if s.Total > 0 && s.Free < alarmFreeBytes {
		return sampleEvery / 20 // one second of new work could use up a small reserve
	}
	return sampleEvery
}

// SpaceWatcher samples the free space of one file system.
type SpaceWatcher struct {
	cfg    SpaceConfig
	status atomic.Pointer[SpaceStatus]

	// Only sample uses the remaining fields. The alarm "disk-forecast" lasts until forecastUntil, with forecastMessage.
	trend           trend
	forecastUntil   time.Time
	forecastMessage string
}

// NewSpaceWatcher takes the first sample, so that a node that starts below its reserve never accepts new work.
func NewSpaceWatcher(cfg SpaceConfig, now time.Time) *SpaceWatcher {
	w := &SpaceWatcher{cfg: cfg}
	w.status.Store(&SpaceStatus{})
	w.sample(now)
	return w
}

// Run takes samples until ctx ends.
func (w *SpaceWatcher) Run(ctx context.Context) error {
	for loop.NextTick(ctx, w.Status().sampleInterval()) {
		w.sample(time.Now())
	}
	return nil
}

// Status returns the result of the last successful sample.
func (w *SpaceWatcher) Status() SpaceStatus { return *w.status.Load() }

// sample reads the free space and acts on it. If the read fails, the previous decision stays in force.
func (w *SpaceWatcher) sample(now time.Time) {
	free, total, err := w.cfg.Space()
	if err != nil {
		w.cfg.Logger.Debug("cannot read the free disk space", "error", err)
		return
	}
	if total == 0 {
		return
	}
	wasBelow := w.Status().BelowReserve
	s := SpaceStatus{Free: free, Total: total, Reserve: reserveOf(w.cfg.ReserveBytes, total)}
	s.BelowReserve = free < s.Reserve || wasBelow && free < resumeAt(s.Reserve)
	w.trend.add(now, free)
	s.TimeLeft, s.Filling = w.trend.forecast(s.Reserve)
	w.status.Store(&s)
	if s.BelowReserve != wasBelow {
		w.cfg.Changed(s.BelowReserve)
	}
	w.setAlarms(now, s)
}

func (w *SpaceWatcher) setAlarms(now time.Time, s SpaceStatus) {
	space := fmt.Sprintf("%d MiB of %d MiB are free on the file system of %s", s.Free>>20, s.Total>>20, w.cfg.Dir)
	w.cfg.Alarms.Set("disk", s.isLow(), space)
	w.cfg.Alarms.Set("disk-reserve", s.BelowReserve, fmt.Sprintf("%s, and the reserve is %d MiB; new work is rejected until %d MiB are free",
		space, s.Reserve>>20, resumeAt(s.Reserve)>>20))
	if s.Filling {
		w.forecastUntil = now.Add(forecastHold)
		w.forecastMessage = fmt.Sprintf("%s; at the current rate the reserve of %d MiB is reached in about %v",
			space, s.Reserve>>20, max(s.TimeLeft.Round(time.Minute), time.Minute))
	}
	w.cfg.Alarms.Set("disk-forecast", now.Before(w.forecastUntil) && !s.BelowReserve, w.forecastMessage)
}
