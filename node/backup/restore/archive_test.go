package restore_test

import (
	"context"
	"errors"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/control"
	"github.com/carillon-scheduler/carillon/control/etcdplane"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/node/backup/restore"
	"github.com/carillon-scheduler/carillon/node/internal/datadir"
	"github.com/carillon-scheduler/carillon/node/internal/hosted"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/store"
)

var latest time.Time

func wantError(t *testing.T, err error, phrase string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), phrase) {
		t.Errorf("the error is %v, want one with %q", err, phrase)
	}
}

func (c *cluster) wantWarning(phrase string) {
	c.t.Helper()
	if !strings.Contains(strings.Join(c.warnings, "\n"), phrase) {
		c.t.Errorf("the warnings are %q, want one with %q", c.warnings, phrase)
	}
}

func TestOldControlRecordsAreReported(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	before := c.segment()
	c.nowMS += 10 * time.Minute.Milliseconds()
	c.segment()
	if c.point(before.Add(time.Minute), t.TempDir()); c.warnings != nil {
		t.Errorf("the warnings are %q", c.warnings)
	}
	if got := c.point(before.Add(5*time.Minute), t.TempDir()).ControlTime; !got.Equal(before) {
		t.Errorf("the control time is %v, want %v", got, before)
	}
	c.wantWarning("5m0s before the restored time")
}

func TestReplayStopsAtTheTimeAndEntersQuarantine(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.create(10)
	demand := []*storagev1.Demand{{ClaimId: "c", Worker: "w", Queues: []string{"q"}, Max: 3}}
	c.do(1, &storagev1.Command{Advance: &storagev1.Advance{Limit: 100, Demand: demand}})
	at, old := time.UnixMilli(c.nowMS), c.meta(1)
	c.create(5)
	c.segment()
	began := uint64(time.Now().UnixMicro())
	meta := c.restore(at, optionsFor(t.TempDir()), 10)[1]
	if meta.Quarantine.GetBackupMs() != at.UnixMilli() || meta.Level != bound.MaxLevel || min(meta.Fencing, meta.History) < began {
		t.Errorf("the shard has not begun a new history in quarantine: %v", meta)
	}
	if meta.Leased != 3 || meta.EventOffset != old.EventOffset || meta.EventOffset == 0 {
		t.Errorf("the shard has lost leases or events: %v", meta)
	}
}

func TestRestoreFollowsSplitsAndCancelsAnUnsealedOne(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.create(20)
	split := c.beginSplit(1)
	unsealed := c.segment()
	c.seal(split)
	c.create(20)
	c.base(3)
	c.seal(c.beginSplit(2))
	c.create(20)
	c.segment()

	if meta := c.restore(unsealed, optionsFor(t.TempDir()), 20)[1]; meta.Split != nil || meta.CancelledHeir != 0 {
		t.Errorf("the shard remembers its split: %v", meta)
	}
	if shards := slices.Sorted(maps.Keys(c.restore(latest, optionsFor(t.TempDir()), 60))); !slices.Equal(shards, []uint32{3, 4, 5}) {
		t.Errorf("the shards are %v", shards)
	}
	options := optionsFor(t.TempDir())
	options.Shards = 2
	if metas := c.restore(latest, options, 60); len(metas) != 2 || metas[1].EventOffset != 0 || metas[1].Quarantine == nil {
		t.Errorf("the repartitioned shards are %v", metas)
	}
	if _, err := os.Stat(filepath.Join(options.DataDir, "replay")); err == nil {
		t.Error("the replayed shards were not removed")
	}
	if objects := c.verify(c.catalog()); objects != nil {
		t.Errorf("a check names %v", objects)
	}
}

// interrupt cancels a restore once it has reached a percentage.
func (c *cluster) interrupt(options restore.Options, percent uint64) {
	c.t.Helper()
	ctx, cancel := context.WithCancel(c.t.Context())
	defer cancel()
	options.Progress = func(done, total uint64) {
		if 100*done >= percent*total {
			cancel()
		}
	}
	_, err := restore.Run(ctx, c.point(latest, options.DataDir), options)
	if _, refusal := datadir.Lock(options.DataDir, "n1"); !errors.Is(err, context.Canceled) || !errors.Is(refusal, datadir.ErrRestoreUnfinished) {
		c.t.Fatalf("at %d%%, the restore returns %v, and a start returns %v", percent, err, refusal)
	}
}

func TestARestoreCanBeInterruptedAtAnyStep(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, 2)
	c.create(20)
	c.seal(c.beginSplit(1))
	c.create(20)
	c.base(4)
	c.create(20)
	c.segment()
	key := filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(key, []byte(strings.Repeat("ab", 32)), 0o600))
	for _, change := range map[string]func(*restore.Options){
		"plain":         func(*restore.Options) {},
		"encrypted":     func(o *restore.Options) { o.EncryptionKeyFile = key },
		"repartitioned": func(o *restore.Options) { o.Shards = 2 },
	} {
		options := optionsFor(t.TempDir())
		change(&options)
		for _, percent := range []uint64{1, 20, 40, 60, 80, 100} { // at 100, the shards have been amended
			c.interrupt(options, percent)
		}
		c.restore(latest, options, 60)
	}
}

func TestAResumedRestoreKeepsItsTimeAndDoesNotReadAgain(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.create(10)
	base := c.base(1)
	c.segment()
	c.create(10)
	c.segment()
	applied := filepath.Join(c.dir, c.newestSegment())
	c.create(10)
	earlier := c.segment()
	c.create(10)
	c.segment()
	damage := func(path string) (repair func()) {
		content, err := os.ReadFile(path)
		must(t, err)
		flipped := slices.Clone(content)
		flipped[len(flipped)-1] ^= 1
		must(t, os.WriteFile(path, flipped, 0o600))
		return func() { must(t, os.WriteFile(path, content, 0o600)) }
	}
	repair := damage(filepath.Join(c.dir, c.newestSegment()))
	same, other := optionsFor(t.TempDir()), optionsFor(t.TempDir())
	for _, options := range []restore.Options{same, other} {
		_, err := restore.Run(t.Context(), c.point(latest, options.DataDir), options)
		wantError(t, err, c.newestSegment())
	}
	repair()
	c.restore(earlier.Add(-2*time.Second), other, 20)
	c.wantWarning("starting again")

	c.create(10)
	c.segment()
	damage(applied)
	damage(filepath.Join(c.dir, base.File.Name))
	c.restore(latest, same, 40)
	c.wantWarning("resuming")
}

func TestAWrongHashChainNamesItsSegment(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.create(10)
	c.segment(func(s *archive.Section) { *s.Chain++ })
	options := optionsFor(t.TempDir())
	for range 2 { // a second run must not get past it
		_, err := restore.Run(t.Context(), c.point(latest, options.DataDir), options)
		wantError(t, err, c.newestSegment()+": replaying shard 1 up to entry 12 gives the hash chain")
	}
}

func TestACheckNamesEveryObjectAndGoesOn(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, 2)
	c.create(10)
	c.segment(func(s *archive.Section) {
		if s.Shard == 1 {
			*s.Chain++
		}
	})
	want := []string{c.newestSegment()}
	c.create(10)
	want = append(want, c.base(2, keys.KindTimer).File.Name, c.base(1, keys.KindTimer).File.Name)
	c.records = []*carillonv1.ControlRecord{{Kind: carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_QUEUE, Name: "q", Value: []byte{0xff}}}
	c.segment()
	want = append(want, c.newestSegment())
	slices.Sort(want)
	if got := slices.Sorted(slices.Values(c.verify(c.catalog()))); !slices.Equal(got, want) {
		t.Errorf("the check names %v, want %v", got, want)
	}
}

func TestACheckDistinguishesLossFromPruning(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.nowMS -= 10 * time.Hour.Milliseconds()
	c = c.successor(c.nowMS, 1)
	for range 3 {
		c.create(5)
		c.segment()
		c.nowMS += 3 * time.Hour.Milliseconds()
		c.base(1)
		c.segment()
	}
	before, err := c.history.Check(t.Context(), io.Discard)
	must(t, err)
	must(t, c.catalog().Prune(t.Context(), archive.Policy{NowMS: c.nowMS, Retention: time.Hour, IsVirtual: true}))
	if len(c.catalog().Bases) == len(before.Bases) {
		t.Fatal("nothing was pruned")
	}
	if objects := c.verify(before); objects != nil {
		t.Errorf("after pruning, the check names %v", objects)
	}
	before = c.catalog()
	lost := before.Bases[0].File.Name
	must(t, os.Remove(filepath.Join(c.dir, lost)))
	if objects := c.verify(before); !slices.Equal(objects, []string{lost}) {
		t.Errorf("the check names %v, want %s", objects, lost)
	}
}

func TestTheHistoryIsChosenUnlessThatIsAmbiguous(t *testing.T) {
	t.Parallel()
	first := newCluster(t, 1)
	inFirst := first.segment()
	second := first.successor(first.nowMS+10_000, 1)
	inSecond := second.segment()
	wantHistory := func(at time.Time, id string, want *cluster) {
		t.Helper()
		if point, err := first.find(at, id, t.TempDir()); err != nil || point.Catalog.History.ID != want.history.ID {
			t.Errorf("at %v with history %q: the wrong history, or %v", at, id, err)
		}
	}
	wantHistory(inFirst, "", first)
	wantHistory(latest, "", second)
	_, err := first.find(inFirst.Add(time.Second), "", t.TempDir())
	wantError(t, err, "the archive ends at")
	wantError(t, err, "the archive begins at")

	must(t, os.Mkdir(filepath.Join(first.dir, "20000101T000000Z-full"), 0o700)) // the disk was full when this history began
	wantHistory(latest, "", second)

	empty, err := first.archive.BeginHistory(t.Context(), archive.HistoryInfo{StartMS: second.nowMS + 10_000})
	must(t, err)
	wantHistory(latest, "", second)
	first.wantWarning("the newer history " + empty.ID)

	first.nowMS = second.nowMS
	first.segment()
	for _, at := range []time.Time{latest, inSecond} {
		if _, err := first.find(at, "", t.TempDir()); !errors.Is(err, restore.ErrAmbiguousHistory) {
			t.Errorf("at %v: %v", at, err)
		}
		wantHistory(at, second.history.ID, second)
	}

	must(t, os.Remove(filepath.Join(first.dir, second.history.ID, "history.json")))
	_, err = first.find(latest, "", t.TempDir())
	wantError(t, err, second.history.ID+"/history.json is missing")
}

func TestLatestWarnsIfAShardStoppedArchiving(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, 2)
	delete(c.shards, 2)
	c.nowMS += 2 * time.Minute.Milliseconds()
	c.segment()
	c.point(latest, t.TempDir())
	c.wantWarning("a part of the cluster archived until")
}

func TestTheNewerVersionOfASettingWins(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	for name, versions := range map[string][2]uint64{"newer-in-shard": {2, 1}, "newer-in-control": {1, 2}} {
		c.do(1, &storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: name, Version: versions[0]}})
		value, err := (&storagev1.QueueSettings{Name: name, Version: versions[1]}).MarshalVT()
		must(t, err)
		c.records = append(c.records, &carillonv1.ControlRecord{Kind: carillonv1.ControlRecordKind_CONTROL_RECORD_KIND_QUEUE, Name: name, Value: value})
	}
	c.segment()
	options := optionsFor(t.TempDir())
	c.restore(latest, options, 0)

	dir, err := datadir.OpenExisting(options.DataDir)
	must(t, err)
	defer func() { must(t, dir.Close()) }()
	server, err := etcdplane.StartServer(t.Context(), etcdplane.ServerConfig{
		Dir: dir.EtcdDir(), Name: control.MemberName("restored", dir.Ident().StoreUUID), Token: dir.Ident().ClusterID,
		OnFatal: func(err error) { t.Error(err) }, Logger: options.Logger,
	})
	must(t, err)
	defer server.Close()
	plane, err := etcdplane.NewEtcd(etcdplane.EtcdConfig{Server: server, Logger: options.Logger})
	must(t, err)
	queues, err := plane.ListSettings(t.Context(), control.Queue)
	if err != nil || len(queues) != 2 || queues[0].Version() != 2 || queues[1].Version() != 2 {
		t.Errorf("the queues are %v: %v", queues, err)
	}
	if target, err := control.GetArchiveTarget(t.Context(), plane); target.Archive != c.archive.ID() || target.History != "" || target.Location != c.dir {
		t.Errorf("the cluster's archive is %+v: %v", target, err)
	}
}

func TestAcknowledgedEntriesAreRestoredWhateverTheirStamps(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	wantJobs := map[int64]int{}
	create := func(ahead time.Duration) {
		c.aheadMS = ahead.Milliseconds()
		c.create(1)
	}
	create(24 * time.Hour)
	wantJobs[c.segment().UnixMilli()] = 1
	create(0)
	wantJobs[c.nowMS] = 2
	create(0)
	c.segment()

	// During an outage of the archive, only the next entry shows that a stamp is wrong.
	create(time.Minute)
	create(0)
	wantJobs[c.nowMS] = 5
	create(0)
	c.nowMS += 10 * time.Minute.Milliseconds()

	// A section without entries shows that a wrongly stamped entry came later.
	wantJobs[c.segment().UnixMilli()] = 6
	c.segment()
	create(24 * time.Hour)
	c.segment()
	for ms, want := range wantJobs {
		c.restore(time.UnixMilli(ms), optionsFor(t.TempDir()), want)
	}
	c.restore(latest, optionsFor(t.TempDir()), 7)
}

func TestTheErrorForADamagedBaseLeadsToAnEarlierOne(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	c.create(10)
	file := filepath.Join(c.dir, c.base(1).File.Name)
	c.segment()
	content, err := os.ReadFile(file)
	must(t, err)
	content[len(content)/2] ^= 1
	must(t, os.WriteFile(file, content, 0o600))
	options := optionsFor(t.TempDir())
	_, err = restore.Run(t.Context(), c.point(latest, options.DataDir), options)
	wantError(t, err, "move it out of the archive")
	must(t, os.Remove(file))
	c.restore(latest, options, 10)
}

func TestAClockBehindALaterHistoryIsRefused(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1)
	later, options := c.successor(time.Now().Add(time.Hour).UnixMilli(), 1), optionsFor(t.TempDir())
	point, err := c.find(latest, c.history.ID, options.DataDir)
	must(t, err)
	_, err = restore.Run(t.Context(), point, options)
	wantError(t, err, later.history.ID+" began later")
}

func TestAnInterruptedPartOfAPlanIsResumed(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, 2)
	c.create(20)
	c.seal(c.beginSplit(1))
	c.create(20)
	at := c.segment()
	plan := archive.RestorePlan{
		Format: archive.PlanFormat, Archive: c.archive.ID(), History: c.history.ID, Time: at,
		Nodes: []archive.PlanNode{{Name: "n1", Shards: []uint32{3}}, {Name: "n2", Shards: []uint32{2, 4}}},
	}
	for _, node := range plan.Nodes {
		options := optionsFor(t.TempDir())
		run := func(percent uint64) (restore.Result, error) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			options.Progress = func(done, total uint64) {
				if 100*done >= percent*total {
					cancel()
				}
			}
			part, err := restore.Part(c.point(at, options.DataDir), plan, node.Name)
			must(t, err)
			return restore.Run(ctx, part, options)
		}
		for _, percent := range []uint64{1, 30, 60} {
			if _, err := run(percent); !errors.Is(err, context.Canceled) {
				t.Fatalf("at %d%%, the restore of %s returns %v", percent, node.Name, err)
			}
		}
		c.warnings = nil
		result, err := run(101)
		must(t, err)
		c.wantWarning("resuming")
		var jobs uint64
		for _, id := range node.Shards {
			jobs += c.meta(id).Jobs
		}
		if result.Jobs != jobs || result.Violations != 0 || result.Shards != len(node.Shards) {
			t.Errorf("%s has %+v, want %d jobs", node.Name, result, jobs)
		}
		must(t, store.Inspect(filepath.Join(options.DataDir, "pebble"), store.Options{}, func(engine store.Source) error {
			got, err := hosted.LoadUnregistered(engine)
			if want := (hosted.Unregistered{Origin: plan.ID(), Node: node.Name, FirstNode: "n1"}); got != want {
				t.Errorf("the store will register as %+v, want %+v", got, want)
			}
			return err
		}))
	}
}
