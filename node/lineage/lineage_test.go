package lineage

import (
	"errors"
	"slices"
	"testing"

	"github.com/carillon-scheduler/carillon/store"
)

// disk is a store in memory with its tracker.
type disk struct {
	*Tracker
	t      *testing.T
	engine *store.Memory
}

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func load(t *testing.T, engine *store.Memory) *disk {
	t.Helper()
	tracker, err := Load(engine)
	must(t, err)
	return &disk{tracker, t, engine}
}

// start loads an engine and begins a run on it.
func start(t *testing.T, engine *store.Memory, boot, id uint64) *disk {
	t.Helper()
	d := load(t, engine)
	must(t, d.Begin(engine, boot, id))
	return d
}

// commit starts a synced write and returns its wait.
func (d *disk) commit() func() error {
	d.t.Helper()
	wait, err := d.Count(d.engine).Commit(d.engine.NewBatch(), true)
	must(d.t, err)
	return wait
}

func (d *disk) write() { must(d.t, d.commit()()) }

// hear passes an announcement of the store "x" to d.
func (d *disk) hear(from *disk) error {
	d.t.Helper()
	history, err := Decode(from.Announcement(nil, true))
	must(d.t, err)
	return d.Hear("x", history)
}

func TestACrashIsNoRollback(t *testing.T) {
	x, peer := start(t, store.OpenMemory(), 1, 11), start(t, store.OpenMemory(), 1, 21)
	x.write()
	x.commit() // lost in the crash, and therefore never announced
	must(t, peer.hear(x))
	if got := peer.Seen("x"); got != (Run{1, 11, 1}) {
		t.Fatalf("the peer has seen %+v", got)
	}
	restarted := start(t, x.engine.Crash(0), 2, 12)
	if !restarted.History().Covers(peer.Seen("x")) {
		t.Error("the restarted store is taken for rolled back")
	}
	must(t, peer.hear(restarted))
}

func TestARestoredDiskIsDetectedHoweverFarItRunsAlone(t *testing.T) {
	for name, originalRestarts := range map[string]bool{"copied while running": false, "copied while stopped": true} {
		t.Run(name, func(t *testing.T) {
			x, peer := start(t, store.OpenMemory(), 1, 11), start(t, store.OpenMemory(), 1, 21)
			x.write()
			backup := x.engine.Crash(0)
			if originalRestarts {
				x = start(t, x.engine.Crash(0), 2, 12)
			} else {
				x.write()
			}
			must(t, peer.hear(x))
			must(t, peer.Save(peer.engine))
			peer = start(t, peer.engine.Crash(0), 2, 22)
			seen := peer.Seen("x")
			if load(t, backup).History().Covers(seen) {
				t.Error("the backup covers what the peer has seen")
			}
			for boot := uint64(2); boot < 6; boot++ {
				restored := start(t, backup, boot, 100+boot)
				for range 5 {
					restored.write()
				}
				var rollback *RollbackError
				if err := peer.hear(restored); !errors.As(err, &rollback) || rollback.Seen != seen || peer.Seen("x") != seen {
					t.Fatalf("start %d: got %v, and the peer has seen %+v", boot, err, peer.Seen("x"))
				}
			}
			peer.Retire("x")
			must(t, peer.hear(start(t, backup, 6, 106)))
		})
	}
}

func TestADiskFromBeforeHistoriesCoversOnlyNothing(t *testing.T) {
	h := load(t, store.OpenMemory()).History()
	if !h.Covers(Run{}) || h.Covers(Run{Boot: 1, ID: 1}) {
		t.Error("an empty history must cover the zero run and no other")
	}
}

func TestAHistoryKeepsTheLatestRuns(t *testing.T) {
	engine := store.OpenMemory()
	for boot := range uint64(maxRuns + 1) {
		start(t, engine, boot+1, 7)
	}
	h := load(t, engine).History()
	if len(h) != maxRuns || !h.Covers(Run{Boot: 1, ID: 8}) || h.Covers(Run{Boot: 2, ID: 8}) {
		t.Errorf("%d runs from %+v on: the first start must be unchecked, and the second checked", len(h), h[0])
	}
}

func TestIdlePeersStopSaving(t *testing.T) {
	x, peer := start(t, store.OpenMemory(), 1, 11), start(t, store.OpenMemory(), 1, 21)
	must(t, peer.hear(x))
	before := peer.Announcement(nil, false)
	must(t, peer.Save(peer.engine))
	if !slices.Equal(before, peer.Announcement(nil, false)) {
		t.Error("saving changed the announcement, which would make the other side save too")
	}
	must(t, peer.hear(x))
	peer.engine.Fail(errors.New("it must not write again"))
	must(t, peer.Save(peer.engine))
}

func TestABusyStoreSavesWithItsOwnWritesUntilTheyStop(t *testing.T) {
	x, peer := start(t, store.OpenMemory(), 1, 11), start(t, store.OpenMemory(), 1, 21)
	expectSaved := func(writes uint64) {
		t.Helper()
		must(t, peer.SaveIfIdle(peer.engine))
		if got := load(t, peer.engine.Crash(0)).Seen("x").Writes; got != writes {
			t.Fatalf("after a crash, the peer would remember %d writes, want %d", got, writes)
		}
	}
	for writes := range uint64(3) {
		peer.write()
		x.write()
		must(t, peer.hear(x))
		expectSaved(writes)
	}
	expectSaved(3)
}

func FuzzDecode(f *testing.F) {
	f.Add(History{{1, 2, 3}, {2, 5, 0}}.Encode())
	f.Add(History{{2, 2, 3}, {1, 5, 0}}.Encode())
	f.Add([]byte{1})
	f.Fuzz(func(t *testing.T, b []byte) {
		if h, err := Decode(b); err == nil && !slices.Equal(h.Encode(), b) {
			t.Errorf("%x was decoded as %+v", b, h)
		}
	})
}
