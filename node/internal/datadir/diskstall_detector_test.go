package datadir

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/alarm"
)

// stallingDisk is a StallDetector whose disk works until a test replaces Probe or SyncAge.
type stallingDisk struct {
	StallDetector
	began   time.Time
	changes []string
}

func newDisk() *stallingDisk {
	d := &stallingDisk{began: time.Now()}
	d.Dir, d.Logger = "/var/lib/carillon", slog.New(slog.DiscardHandler)
	d.Alarms = alarm.NewBoard(d.Logger, func() int64 { return 1 })
	d.Probe = func() error { return nil }
	d.SyncAge = func() time.Duration { return 0 }
	d.Changed = func(stalled bool) { d.changes = append(d.changes, fmt.Sprint(stalled, " at ", time.Since(d.began))) }
	return d
}

func (d *stallingDisk) expectChanges(t *testing.T, within time.Duration, want ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), within)
	defer cancel()
	if err := d.Run(ctx); err != nil || !slices.Equal(d.changes, want) {
		t.Errorf("the changes are %q, %v; want %q", d.changes, err, want)
	}
}

func TestAnIdleDiskThatKeepsFreezingRaisesOneAlarmThatNamesIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDisk()
		d.Probe = func() error {
			time.Sleep(10*time.Second - time.Since(d.began)%(11*time.Second))
			return nil
		}
		d.expectChanges(t, 10*time.Minute, "true at 5s")
		if got := d.Alarms.List(); len(got) != 1 || got[0].Name != "disk-stalled" || !strings.Contains(got[0].Message, d.Dir) {
			t.Errorf("the alarms are %v", got)
		}
	})
}

func TestOnlyLongOrFrequentStallsRaiseTheAlarm(t *testing.T) {
	const s = time.Second
	for name, c := range map[string]struct {
		length, period, stalledTime time.Duration
		want                        []string
	}{
		"just under 5 s":    {5*s - 1, time.Hour, 4 * s, nil},
		"5 s":               {5 * s, time.Hour, 9 * s / 2, []string{"true at 5s", "false at 35s"}},
		"10 s of every 11":  {10 * s, 11 * s, 95 * s / 2, []string{"true at 5s", "false at 1m24s"}},
		"4 s of every 5":    {4 * s, 5 * s, 77 * s / 2, []string{"true at 21.5s", "false at 1m24s"}},
		"2 s of every 5":    {2 * s, 5 * s, 33 * s / 2, nil},
		"always nearly 1 s": {s - 1, s, 0, nil},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDisk()
				d.SyncAge = func() time.Duration {
					if now := time.Since(d.began); now < 55*s && now%c.period <= c.length {
						return now % c.period
					}
					return 0
				}
				d.expectChanges(t, 2*time.Minute, c.want...)
				if got := d.StalledTime(); got != c.stalledTime || len(d.Alarms.List()) > 0 {
					t.Errorf("stalled for %v, want %v; the alarms are %v", got, c.stalledTime, d.Alarms.List())
				}
			})
		})
	}
}

func TestASuspendedOrStarvedProcessDoesNotBlameItsDisk(t *testing.T) {
	for _, pause := range []time.Duration{time.Second, 10 * time.Second, time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			d := newDisk()
			d.SyncAge = func() time.Duration {
				time.Sleep(pause)
				return pause
			}
			d.expectChanges(t, time.Hour)
		})
	}
}

func TestAFullDiskIsNotStalled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := newDisk()
		d.Probe = func() error { return syscall.ENOSPC }
		d.expectChanges(t, time.Minute)
	})
}
