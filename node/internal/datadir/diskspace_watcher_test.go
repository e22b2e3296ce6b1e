package datadir

import (
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/node/internal/alarm"
)

// disk is a file system whose free space a test sets, with its watcher.
type disk struct {
	*SpaceWatcher
	t           *testing.T
	now         time.Time
	free, total uint64
	err         error
	changes     []bool
}

func watch(t *testing.T, free, total uint64, reserve int64) *disk {
	d, logger := &disk{t: t, now: start, free: free, total: total}, slog.New(slog.DiscardHandler)
	d.SpaceWatcher = NewSpaceWatcher(SpaceConfig{
		Dir: "data", ReserveBytes: reserve, Logger: logger, Alarms: alarm.NewBoard(logger, func() int64 { return 1 }),
		Space:   func() (uint64, uint64, error) { return d.free, d.total, d.err },
		Changed: func(below bool) { d.changes = append(d.changes, below) },
	}, d.now)
	return d
}

// next takes a sample one minute after the previous one.
func (d *disk) next(free uint64) {
	d.free, d.now = free, d.now.Add(time.Minute)
	d.sample(d.now)
}

// expectAlarms checks the names of the raised alarms, and returns their messages.
func (d *disk) expectAlarms(want ...string) (messages string) {
	d.t.Helper()
	var names []string
	for _, a := range d.cfg.Alarms.List() {
		names, messages = append(names, a.Name), messages+a.Message
	}
	if !slices.Equal(names, want) {
		d.t.Fatalf("with %d of %d bytes free the alarms are %q, want %q", d.free, d.total, names, want)
	}
	return messages
}

func TestTheAutomaticReserveFollowsTheSizeOfTheDisk(t *testing.T) {
	for total, want := range map[uint64]uint64{
		200 << 20: 20 << 20, 5 * gib: gib / 2, 10 * gib: gib, 50 * gib: gib, 250 * gib: 5 * gib, 400 * gib: 8 * gib, 1 << 50: 8 * gib,
	} {
		if got := watch(t, total, total, AutomaticReserve).Status().Reserve; got != want {
			t.Errorf("%d bytes have a reserve of %d, want %d", total, got, want)
		}
	}
}

func TestWorkStopsBelowTheReserveAndResumesAQuarterAboveIt(t *testing.T) {
	d := watch(t, 8*gib, 100*gib, 8*gib)
	d.expectAlarms()
	d.next(8*gib - 1)
	const want = "8191 MiB of 102400 MiB are free on the file system of data, and the reserve is 8192 MiB; new work is rejected until 10240 MiB are free"
	if got := d.expectAlarms("disk-reserve"); got != want {
		t.Errorf("the message is %q", got)
	}
	d.next(10*gib - 1)
	d.expectAlarms("disk-reserve")
	d.next(10 * gib)
	d.expectAlarms()
	d.next(8 * gib)
	if !slices.Equal(d.changes, []bool{true, false}) {
		t.Errorf("the reported changes are %v", d.changes)
	}
}

func TestTheFirstSampleDecidesAndAFailedOneChangesNothing(t *testing.T) {
	d := watch(t, 7*gib, 100*gib, 8*gib)
	d.err = errors.New("input/output error")
	d.next(50 * gib)
	d.expectAlarms("disk-reserve")
	if !slices.Equal(d.changes, []bool{true}) {
		t.Errorf("the reported changes are %v", d.changes)
	}
}

func TestANearlyFullDiskRaisesAnAlarmWithoutAReserve(t *testing.T) {
	watch(t, gib, 10*gib, 0).expectAlarms()
	watch(t, gib-1, 10*gib, 0).expectAlarms("disk")
	watch(t, 5*gib, 100*gib, 0).expectAlarms()
	watch(t, 5*gib-1, 100*gib, 0).expectAlarms("disk")
	watch(t, 0, 10*gib, 0).expectAlarms("disk")
}

func TestAnUnknownDiskRaisesNothing(t *testing.T) {
	watch(t, 0, 0, gib).expectAlarms()
}

func TestTheForecastAlarmOutlastsItsTrendAndGivesWayToTheReserve(t *testing.T) {
	d := watch(t, 60*gib, 100*gib, 10*gib)
	for range 15 {
		d.expectAlarms()
		d.next(d.free - gib)
	}
	if got := d.expectAlarms("disk-forecast"); !strings.HasSuffix(got, "the reserve of 10240 MiB is reached in about 36m0s") {
		t.Errorf("the message is %q", got)
	}
	for d.Status().Filling {
		d.next(d.free)
	}
	for range forecastHold/time.Minute - 1 {
		d.expectAlarms("disk-forecast")
		d.next(d.free)
	}
	d.expectAlarms()

	for d.free > 10*gib {
		d.next(d.free - gib)
	}
	d.expectAlarms("disk-forecast")
	d.next(9 * gib)
	d.expectAlarms("disk-reserve")
}
