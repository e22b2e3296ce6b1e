package archive

import (
	"context"
	"io"
	"io/fs"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/objstore"
)

func TestOnlyAHistoryThatHasEndedIsRemovedAfterItsOwnRetention(t *testing.T) {
	for name, tc := range map[string]struct {
		ownRetention      time.Duration
		laterRounds       int
		isVirtual, isKept bool
	}{
		"it has ended":               {time.Hour, 0, false, false},
		"it has a longer retention":  {24 * time.Hour, 0, false, true},
		"it went on":                 {time.Hour, 1, false, true},
		"the clock is a virtual one": {time.Hour, 0, true, true},
	} {
		older := newModelCluster(t, Keys{})
		older.run(1)
		must(t, older.prune(tc.ownRetention))
		newer := *older
		newer.begin(older.history.archive)
		older.run(tc.laterRounds)
		newer.run(8)
		must(t, newer.catalog().Prune(t.Context(), Policy{NowMS: newer.nowMS, Retention: time.Hour, IsVirtual: tc.isVirtual}))
		if err := older.history.CheckPresent(t.Context()); (err == nil) != tc.isKept {
			t.Errorf("%s: opening the older history returned %v", name, err)
		}
	}
}

func TestAJumpOfTheClockDoesNotCountTowardsTheRetention(t *testing.T) {
	m := newModelCluster(t, Keys{})
	m.run(6)
	m.nowMS += 30 * 24 * hourMS
	m.takeBases(1, 2)
	m.run(2)
	must(t, m.prune(time.Hour))
	m.wantTimes(Interval{m.rounds[3], m.nowMS})
	m.wantRestored(m.rounds[3], "map[1:18 2:18]")
}

func TestABaseThatTakesLongerThanTheRetentionIsKept(t *testing.T) {
	for _, id := range []uint32{1, 3} { // one has an earlier base, and one begins at its parent's seal
		m := newModelCluster(t, Keys{})
		m.run(1)
		m.split()
		m.run(1)
		slow, err := m.history.WriteBase(t.Context(), Base{Shard: id, Index: m.applied[id], CoveredMS: m.nowMS}, func(func(key, value []byte) error) error {
			m.run(5)
			return m.prune(time.Hour)
		})
		must(t, err)
		must(t, m.prune(time.Hour))
		if bases := m.catalog().Bases; bases[len(bases)-1].Name != slow.Name {
			t.Errorf("the base of shard %d is not among %v", id, bases)
		}
	}
}

// lockedLocation neither replaces nor removes files. It counts the reads of segments.
type lockedLocation struct {
	objstore.Location
	reads atomic.Int32
}

func (l *lockedLocation) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	if exists(ctx, l.Location, name) {
		return fs.ErrPermission
	}
	return l.Location.Put(ctx, name, write)
}

func (l *lockedLocation) Remove(context.Context, string) error { return fs.ErrPermission }

func (l *lockedLocation) OpenRange(ctx context.Context, name string, offset, length int64) (io.ReadCloser, error) {
	l.reads.Add(1)
	return l.Location.OpenRange(ctx, name, offset, length)
}

func TestALockedArchiveIsNotReadAgainAndAgain(t *testing.T) {
	m := newModelCluster(t, Keys{})
	locked := &lockedLocation{Location: m.dir}
	m.history.archive.location = locked
	m.run(1)
	must(t, m.prune(time.Hour))
	for range 3 {
		m.run(9)
		m.takeBases(1, 2)
		m.run(4)
		wantError(t, m.prune(time.Hour), fs.ErrPermission, horizonName)
		locked.reads.Store(0)
		m.wantTimes(Interval{m.rounds[0], m.nowMS})
		if n := locked.reads.Load(); n > 4 {
			t.Errorf("%d of %d segments were read again, want only those of the last 65 minutes", n, len(m.segments))
		}
	}
}
