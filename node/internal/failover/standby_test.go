package failover

import (
	"context"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/node/internal/cluster"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	"github.com/carillon-scheduler/carillon/node/replica"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/store"
)

func nowMS() int64 { return time.Now().UnixMilli() }

func sampleCopy() *ControlCopy {
	return &ControlCopy{
		copyTimes: copyTimes{TimeMS: 1000, Revision: 7, CoveredMS: map[uint32]int64{1: 900}},
		Regions:   control.Regions{Home: "eu", Standby: "us", Epoch: 1},
		Stores:    []control.StoreRecord{{UUID: "a", Name: "n1", NodeID: 1, Locality: control.Locality{Region: "eu"}}},
		Map:       &control.Map{ClusterID: "c", Version: 1, Shards: []control.Shard{{ID: 1, Standbys: []control.Replica{{RID: 4, Store: "d"}}}}},
		Archive:   control.ArchiveTarget{Archive: "x"},
		Records:   []*carillonv1.ControlRecord{{Kind: carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_QUEUE, Name: "q", Value: []byte{0, 255}}},
		Access:    map[string][]byte{"mode": []byte("{}")},
	}
}

// recordingEngine lists the keys that are set.
type recordingEngine struct {
	store.Engine
	keys [][]byte
}

type recordingBatch struct {
	store.Batch
	engine *recordingEngine
}

func (e *recordingEngine) NewBatch() store.Batch { return recordingBatch{e.Engine.NewBatch(), e} }

func (e *recordingEngine) Commit(b store.Batch, sync bool) (func() error, error) {
	return e.Engine.Commit(b.(recordingBatch).Batch, sync)
}

func (b recordingBatch) Set(key, value []byte) {
	b.engine.keys = append(b.engine.keys, key)
	b.Batch.Set(key, value)
}

func TestACopyIsLoadedAsItWasSavedAndUnchangedRecordsAreNotRewritten(t *testing.T) {
	engine, saved := &recordingEngine{Engine: store.OpenMemory()}, sampleCopy()
	if got, err := LoadCopy(engine); got != nil || err != nil {
		t.Fatalf("an empty store has the copy %+v, error %v", got, err)
	}
	for range 2 {
		engine.keys = nil
		saved.TimeMS++
		if err := saveCopy(engine, saved); err != nil {
			t.Fatal(err)
		}
		if got, err := LoadCopy(engine); err != nil || !reflect.DeepEqual(got, saved) {
			t.Fatalf("loaded %+v, error %v; saved %+v", got, err, saved)
		}
	}
	if !reflect.DeepEqual(engine.keys, [][]byte{timesKey}) {
		t.Errorf("advancing the time wrote the keys %q", engine.keys)
	}
}

// emptyPlane is a control plane without records, or an unavailable one.
type emptyPlane struct {
	CopiedPlane
	err error
}

func (p emptyPlane) ReadSnapshot(context.Context, *control.Snapshot) (*control.Snapshot, error) {
	return &control.Snapshot{Revision: 3}, p.err
}

func newTestCopier(t *testing.T, saved *ControlCopy) *Copier {
	engine := store.OpenMemory()
	if saved != nil {
		if err := saveCopy(engine, saved); err != nil {
			t.Fatal(err)
		}
	}
	return NewCopier(CopierConfig{
		Engine: engine, Saved: saved, NowMS: nowMS, Covered: func() map[uint32]int64 { return map[uint32]int64{1: 2000} },
		Changed: func(control.Regions) {}, Fatal: func(err error) { t.Error(err) }, Logger: slog.New(slog.DiscardHandler),
	})
}

func TestOnlyAPeerThatWasOldInTheCopyIsOldAtTheStart(t *testing.T) {
	saved := &ControlCopy{Stores: []control.StoreRecord{
		{UUID: "current", NodeID: 1, Level: bound.BaseLevel}, {UUID: "old", NodeID: 2, Level: bound.BaseLevel - 1},
	}}
	known := []control.StoreRecord{{UUID: "current"}, {UUID: "old"}, {UUID: "newer than the copy"}}
	saved.Locate(known)
	for _, s := range known {
		if isOld := cluster.IsOld(s); isOld != (s.UUID == "old") {
			t.Errorf("IsOld is %v for the store %q", isOld, s.UUID)
		}
	}
}

func TestWithoutTheControlPlaneTheCopyKeepsItsTimeAndGetsTheLatestRegionsAndCoveredTimes(t *testing.T) {
	c := newTestCopier(t, sampleCopy())
	c.Learn(control.Regions{Home: "us", Epoch: 2, Revision: 9})
	c.Learn(control.Regions{Home: "eu", Epoch: 1, Revision: 8})
	c.copyOnce(t.Context(), emptyPlane{err: control.ErrUnavailable}, nil)
	got, err := LoadCopy(c.cfg.Engine)
	if err != nil || got.TimeMS != 1000 || got.CoveredMS[1] != 2000 || got.Regions.Home != "us" || len(got.Access) != 1 {
		t.Errorf("the copy is %+v, error %v", got, err)
	}
}

func TestTheCopyIsDeletedWhenTheControlPlaneWasRebuiltWithoutRegions(t *testing.T) {
	c := newTestCopier(t, sampleCopy())
	c.copyOnce(t.Context(), emptyPlane{}, nil)
	if got, err := LoadCopy(c.cfg.Engine); got != nil || err != nil || c.Regions().Home != "" {
		t.Errorf("the copy is %+v, error %v, and the regions are %+v", got, err, c.Regions())
	}
}

const roundTrip = 150 * time.Millisecond

// distantReplicas has the rows of shard 1, whose reads take roundTrip, and an empty learner of shard 2.
type distantReplicas struct {
	isCut atomic.Bool
	reads atomic.Int64
}

func (*distantReplicas) Status() []replica.Status {
	return []replica.Status{{Shard: 1, Conf: replica.Conf{Voters: []uint64{1}}}, {Shard: 2}}
}

func (d *distantReplicas) StatusOf(shard uint32) (replica.Status, bool) {
	return d.Status()[shard-1], true
}

func (d *distantReplicas) Read(ctx context.Context, _ uint32, _ bool) error {
	d.reads.Add(1)
	if err := loop.Sleep(ctx, roundTrip); err != nil || d.isCut.Load() {
		return replica.ErrNoReplica
	}
	return nil
}

type testClock struct{ isWrong atomic.Bool }

func (*testClock) Now() int64      { return nowMS() }
func (c *testClock) MayFire() bool { return !c.isWrong.Load() }

func TestTimesFromAWrongClockAreNotReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		clock, saved := &testClock{}, &ControlCopy{copyTimes: copyTimes{CoveredMS: map[uint32]int64{1: nowMS() + 60_000}}}
		tracker := NewStandbyTracker(&distantReplicas{}, shard.NewLiveMap(shard.EvenMap(1, 1, 2)), clock, saved)
		if ms := tracker.CoveredMS(1); ms != 0 {
			t.Errorf("the saved time %d is in the future, and was kept", ms)
		}
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { _ = tracker.Run(ctx, func() {}) })
		tracker.SetActive(true)
		for _, isWrong := range []bool{false, true, false} {
			clock.isWrong.Store(isWrong)
			if time.Sleep(time.Second); (tracker.CoveredMS(1) == 0) != isWrong {
				t.Errorf("the covered time is %d (clock wrong: %t)", tracker.CoveredMS(1), isWrong)
			}
		}
	})
}

func TestLagIncludesTheRoundTripAndGrowsInAPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replicas := &distantReplicas{}
		saved := &ControlCopy{copyTimes: copyTimes{CoveredMS: map[uint32]int64{1: 5, 2: 5}}}
		tracker := NewStandbyTracker(replicas, shard.NewLiveMap(shard.EvenMap(1, 1, 2)), &testClock{}, saved)
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		defer running.Wait()
		defer cancel()
		running.Go(func() { _ = tracker.Run(ctx, func() {}) })

		time.Sleep(time.Minute)
		if got := tracker.Covered(); replicas.reads.Load() != 0 || got[1] != 5 || got[2] != 0 {
			t.Fatalf("an inactive tracker made %d reads and reports %v", replicas.reads.Load(), got)
		}
		lag := func() time.Duration { return time.Since(time.UnixMilli(tracker.CoveredMS(1))) }
		tracker.SetActive(true)
		time.Sleep(time.Second)
		for range 100 {
			if time.Sleep(7 * time.Millisecond); lag() < roundTrip || lag() > roundTrip+trackEvery {
				t.Fatalf("the lag is %v", lag())
			}
		}
		replicas.isCut.Store(true)
		if time.Sleep(time.Minute); lag() < time.Minute {
			t.Errorf("after a minute's partition, the lag is %v", lag())
		}
		replicas.isCut.Store(false)
		if time.Sleep(time.Second); lag() > time.Second {
			t.Errorf("after the partition, the lag is %v", lag())
		}
	})
}

func TestAHomeNodeReportsTheMostRecentStandbyOfEachShard(t *testing.T) {
	store := func(name, region string, state control.StoreState) control.StoreRecord {
		return control.StoreRecord{UUID: name, Name: name, State: state, Locality: control.Locality{Region: region}}
	}
	stores := []control.StoreRecord{
		store("eu2", "eu", control.StoreUp), store("us1", "us", control.StoreUp), store("us2", "us", control.StoreUp),
		store("us3", "us", control.StoreGone),
	}
	r := &StandbyReporter{
		Store: "eu1", Copier: newTestCopier(t, nil), Shards: shard.NewLiveMap(shard.EvenMap(1, 1, 2, 3, 4)),
		Stores: func() []control.StoreRecord { return stores }, NowMS: func() int64 { return 10_000 },
	}
	if got := r.Regions(); got != nil {
		t.Fatalf("a cluster without regions reports %v", got)
	}
	r.Copier.Learn(control.Regions{Home: "eu", Standby: "us", Epoch: 1, Revision: 1})
	for from, covered := range map[string]map[uint32]int64{
		"us1": {1: 9000, 2: 7000, 3: 0}, "us2": {1: 9500, 2: 70_000}, "us3": {4: 9999}, "eu2": {4: 9999},
	} {
		if err := r.Receive(from, encodeCovered(covered)); err != nil {
			t.Fatal(err)
		}
	}
	if r.Receive("us1", []byte{1}) == nil {
		t.Error("a truncated report was accepted")
	}
	got := r.Regions()
	var standbys []string
	for _, s := range got.Standbys {
		standbys = append(standbys, s.Node+" "+s.Lag.AsDuration().String())
	}
	if !slices.Equal(standbys, []string{"us2 500ms", "us1 3s", "us1 0s", " 0s"}) ||
		got.Shards != 4 || got.ShardsWithStandby != 2 || got.Lag.AsDuration() != 3*time.Second {
		t.Errorf("the regions are %v", got)
	}
}

func TestTheAlarmWaitsThirtySecondsForAMissingOrLaggingStandby(t *testing.T) {
	m, began := &StandbyMonitor{}, time.Now()
	check := func(after, lag time.Duration) string {
		d := durationpb.New(lag)
		return m.check(&carillonv1.Regions{Standby: "us", Lag: d, Standbys: []*carillonv1.Standby{{Shard: 1, Lag: d}, {Shard: 2}}}, began.Add(after))
	}
	for _, after := range []time.Duration{0, behindAfter - 1} {
		if problem := check(after, behindAfter-1); problem != "" {
			t.Errorf("after %v: %s", after, problem)
		}
	}
	problem := check(behindAfter, behindAfter)
	if !strings.Contains(problem, "no standby of shard 2") || !strings.Contains(problem, "30s behind in shard 1") {
		t.Errorf("the alarm says %q", problem)
	}
	if problem := m.check(nil, began.Add(time.Hour)); problem != "" {
		t.Errorf("without regions: %s", problem)
	}
}
