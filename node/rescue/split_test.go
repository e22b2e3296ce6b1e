package rescue_test

import (
	"testing"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	"github.com/carillon-scheduler/carillon/node/replica"
	"github.com/carillon-scheduler/carillon/node/split"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

var missedSplit = shard.Split{Parent: 1, Heir: 5, Other: 6, Pivot: 1024, Version: 2}

// behindASplit returns a directory whose map has missedSplit, and whose replica of the parent has the given meta row.
func behindASplit(t *testing.T, parent *storagev1.Meta, change func(store.Engine)) string {
	return lastOfThree(t, func(_ datadir.Ident, _ control.Plane, engine store.Engine) {
		m, err := hosted.LoadMap(engine)
		ok(t, err)
		m, err = m.Apply(missedSplit)
		ok(t, err)
		ok(t, hosted.SaveMap(engine, m))
		row, err := parent.MarshalVT()
		ok(t, err)
		b := engine.NewBatch()
		b.Set(store.AppendKey(nil, missedSplit.Parent, keys.Meta()), row)
		_, err = engine.Commit(b, false)
		ok(t, err)
		change(engine)
	})
}

// rescuedHeir rescues a directory, checks that a node starts on it, and returns the heir's meta row as the rescue left it.
func rescuedHeir(t *testing.T, path string, acceptLost bool) *storagev1.Meta {
	t.Helper()
	r := openRescue(t, path)
	err := r.Run(t.Context(), acceptLost)
	meta := rows.ReadMeta(store.NewReader(r.Engine(), missedSplit.Heir))
	ok(t, r.Close())
	ok(t, err)
	wantAcceptsJobs(t, path)
	return meta
}

func TestARescueSplitsAParentThatIsFarBehind(t *testing.T) {
	for name, parent := range map[string]*storagev1.Meta{
		"before its first leader": {Level: 1},
		"in an earlier attempt": {
			Level: bound.BaseLevel, LeaderTerm: 1, Split: &storagev1.Split{Parent: 1, Heir: 3, Other: 4, Pivot: 1024, MapVersion: 2},
		},
	} {
		t.Run(name, func(t *testing.T) {
			parent.AcceptedTotal = 7
			if heir := rescuedHeir(t, behindASplit(t, parent, func(store.Engine) {}), false); heir.AcceptedTotal != 7 {
				t.Errorf("the heir lacks its parent's state: %v", heir)
			}
		})
	}
}

func TestARescueReportsTheChildrenOfAQuarantinedParentAsLostBeforeItBegins(t *testing.T) {
	path := behindASplit(t, &storagev1.Meta{Level: bound.BaseLevel, LeaderTerm: 1, Quarantine: &storagev1.Quarantine{}}, func(store.Engine) {})
	wantRefused(t, path, "no usable replica of shards 5, 6; pass --accept-lost-shards")
	rescuedHeir(t, path, true)
}

func TestARescueReportsARemovedChildAsLostBeforeItBegins(t *testing.T) {
	const fork = 40
	sealed := &storagev1.Meta{
		Level: bound.BaseLevel, LeaderTerm: 1, EventOffset: fork, EventTrimmed: fork,
		Split: split.Message(missedSplit), Seal: &storagev1.Seal{Index: 10, Term: 1},
	}
	path := behindASplit(t, sealed, func(engine store.Engine) {
		ok(t, replica.DeriveChildren(engine, missedSplit.Parent))
		ok(t, replica.BeginAnew(engine, missedSplit.Heir, 4, func(b store.Batch) { // leaves only a tombstone
			b.DeleteRange(store.Span(missedSplit.Heir))
		}))
	})
	wantRefused(t, path, "no usable replica of shards 5; pass --accept-lost-shards")
	// Readers wait for the heir's log to reach the fork before they read the other child's events.
	if heir := rescuedHeir(t, path, true); heir.EventOffset < fork || heir.EventLog != missedSplit.Parent || heir.Birth == nil {
		t.Errorf("the recreated heir does not continue its parent's event log: %v", heir)
	}
}
