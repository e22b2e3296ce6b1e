package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/objstore"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const roundMS = 20 * 60_000

// modelCluster archives made-up shards, each of which applies two entries in every round of 20 minutes.
type modelCluster struct {
	t       *testing.T
	dir     objstore.Directory
	history *History
	writer  *SegmentWriter
	nowMS   int64
	shards  *shard.Map
	applied map[uint32]uint64
	bases   map[uint32]string
	// rounds has the time and file of each segment.
	rounds   []int64
	segments []string
}

func newModelCluster(t *testing.T, keys Keys) *modelCluster {
	m := &modelCluster{t: t, dir: objstore.Directory(t.TempDir()), nowMS: sampleTime.UnixMilli()}
	archive, err := InitContinuous(t.Context(), m.dir, keys)
	must(t, err)
	m.begin(archive)
	return m
}

func (m *modelCluster) begin(archive *Continuous) {
	var err error
	m.history, err = archive.BeginHistory(m.t.Context(), HistoryInfo{ClusterID: "cluster", StartMS: m.nowMS})
	must(m.t, err)
	m.writer, m.shards = m.history.NewSegmentWriter(), shard.EvenMap(1, 1, 2)
	m.applied, m.bases, m.rounds, m.segments = map[uint32]uint64{1: 10, 2: 10}, map[uint32]string{}, nil, nil
	m.takeBases(1, 2)
}

func (m *modelCluster) takeBases(ids ...uint32) {
	for _, id := range ids {
		base, err := m.history.WriteBase(m.t.Context(), Base{Shard: id, Index: m.applied[id], CoveredMS: m.nowMS},
			func(add func(key, value []byte) error) error { return add([]byte("m"), fmt.Append(nil, m.applied[id])) })
		must(m.t, err)
		m.bases[id] = base.Name
	}
}

func (m *modelCluster) addEntries(id uint32, seal *Seal) {
	after := m.applied[id]
	m.applied[id] += 2
	entries := []Entry{{Index: after + 1, Term: 1, Data: []byte(secret)}, {Index: after + 2, Term: 1, Type: 2}}
	section := Section{Shard: id, After: after, Last: after + 2, CoveredMS: m.nowMS, Chain: new(after + 2), Seal: seal, Base: m.bases[id]}
	must(m.t, m.writer.AddSection(section, entries))
}

func (m *modelCluster) run(rounds int) {
	for range rounds {
		m.nowMS += roundMS
		m.writer.Begin(m.nowMS)
		for _, id := range m.shards.Shards() {
			m.addEntries(id, nil)
		}
		must(m.t, m.writer.AddControl(m.shards, []*carillonv1.ControlRecord{{Name: fmt.Sprint(len(m.rounds) / 2)}}))
		_, err := m.writer.Commit(m.t.Context())
		must(m.t, err)
		m.rounds, m.segments = append(m.rounds, m.nowMS), append(m.segments, m.writer.index.Path)
	}
}

// split seals shard 2 a minute after the last round.
func (m *modelCluster) split() {
	seal := &Seal{Index: m.applied[2] + 2, TimeMS: m.nowMS + 60_000, Heir: 3, Other: 4, Pivot: 3072, MapVersion: 2}
	m.writer.Begin(seal.TimeMS)
	m.addEntries(2, seal)
	_, err := m.writer.Commit(m.t.Context())
	must(m.t, err)
	m.shards, err = m.shards.Apply(seal.split(2))
	must(m.t, err)
	m.applied[3], m.applied[4] = seal.Index, seal.Index
}

func (m *modelCluster) catalog() *Catalog {
	m.t.Helper()
	c, err := m.history.Catalog(m.t.Context())
	must(m.t, err)
	return c
}

func (m *modelCluster) prune(retention time.Duration) error {
	return m.catalog().Prune(m.t.Context(), Policy{NowMS: m.nowMS, Retention: retention})
}

// restore reads everything that a plan needs, and returns the last index of each shard.
func restore(ctx context.Context, c *Catalog, ms int64) (map[uint32]uint64, error) {
	plan, err := c.Plan(ms)
	if err != nil {
		return nil, err
	}
	log, err := c.Log(plan.Steps, "")
	if err != nil {
		return nil, err
	}
	defer log.Close()
	reached := map[uint32]uint64{}
	for _, s := range plan.Steps {
		if s.Base != nil {
			if err := c.History.ReadBase(ctx, *s.Base, func(_, _ []byte) error { return nil }); err != nil {
				return nil, err
			}
		}
		reached[s.Shard] = s.After
		if s.Seal == nil {
			if s, err = log.Until(ctx, s, ms-1); err != nil {
				return nil, err
			}
		}
		err := log.Read(ctx, s, func(e LogEntry) error {
			if reached[s.Shard]++; e.Index != reached[s.Shard] || e.Index%2 == 0 && (e.Chain == nil || *e.Chain != e.Index || e.Type != 2) {
				return fmt.Errorf("shard %d: unexpected entry %d", s.Shard, e.Index)
			}
			return nil
		})
		if err != nil {
			return nil, err
		}
	}
	return reached, c.ReadControl(ctx, plan, func(*carillonv1.ControlRecord) error { return nil })
}

func (m *modelCluster) wantRestored(ms int64, want string) {
	m.t.Helper()
	if reached, err := restore(m.t.Context(), m.catalog(), ms); err != nil || fmt.Sprint(reached) != want {
		m.t.Errorf("restoring %s reached %v, %v; want %s", FormatTime(ms), reached, err, want)
	}
}

func (m *modelCluster) wantTimes(want ...Interval) {
	m.t.Helper()
	if c := m.catalog(); !slices.Equal(c.Times(), want) {
		m.t.Errorf("the restorable times are %v, want %v; problems: %v", c.Times(), want, c.Problems)
	}
}

func TestEachTimeIsRestoredFromTheNewestBaseBeforeIt(t *testing.T) {
	m := newModelCluster(t, loadKeys(t, hexKey))
	m.run(4)
	m.takeBases(1)
	m.run(4)
	m.wantTimes(Interval{m.rounds[0], m.nowMS})
	m.wantRestored(m.rounds[1], "map[1:14 2:14]")
	m.wantRestored(m.nowMS, "map[1:26 2:26]")
	c := m.catalog()
	plan, err := c.Plan(m.rounds[5])
	if err != nil || plan.Steps[0].After != 18 || plan.Steps[1].After != 10 || plan.ControlMS != m.rounds[4] {
		t.Errorf("the plan is %+v, %v", plan, err)
	}
	_, err = c.Plan(m.nowMS + 1)
	wantError(t, err, ErrNotRestorable, "the archive ends at "+FormatTime(m.nowMS))
	positions, err := m.history.Positions(t.Context(), []uint32{1, 7})
	if p := positions[1]; err != nil || len(positions) != 1 || p.Base.Index != 18 || p.Index != 26 || p.Checksum != (Entry{Term: 1, Type: 2}).Checksum() || p.CoveredMS != m.nowMS {
		t.Errorf("the positions are %+v, %v", positions, err)
	}
	if len(c.Gaps())+len(c.Problems) > 0 {
		t.Errorf("the gaps are %v, and the problems %v", c.Gaps(), c.Problems)
	}
}

func TestChildrenWithoutABaseBeginAtTheirParentsSeal(t *testing.T) {
	m := newModelCluster(t, Keys{})
	m.run(2)
	m.split()
	m.run(2)
	m.takeBases(3)
	m.run(1)
	m.wantTimes(Interval{m.rounds[0], m.nowMS})
	m.wantRestored(m.rounds[1], "map[1:14 2:14]")
	m.wantRestored(m.nowMS, "map[1:20 2:16 3:22 4:22]")
	plan, err := m.catalog().Plan(m.nowMS)
	must(t, err)
	if !plan.Map.Equal(m.shards) || len(plan.StepsFor([]uint32{3})) != 1 || len(plan.StepsFor([]uint32{4})) != 2 {
		t.Errorf("the plan is %+v", plan)
	}
}

func TestOverlappingSectionsAreReadOnceAndMustAgree(t *testing.T) {
	m := newModelCluster(t, Keys{})
	m.run(2)
	m.applied[1] -= 2 // a new leader repeats a section
	m.run(2)
	m.wantRestored(m.nowMS, "map[1:16 2:18]")
	m.writer.Begin(m.nowMS)
	must(t, m.writer.AddSection(Section{Shard: 1, After: 15, Last: 16, Chain: new(uint64(1))}, []Entry{{Index: 16}}))
	_, err := m.writer.Commit(t.Context())
	must(t, err)
	_, err = restore(t.Context(), m.catalog(), m.nowMS)
	wantError(t, err, ErrDamaged, m.writer.index.Path)
}

func TestEntriesThatWereNeverArchivedLeaveAGapUntilTheNextBase(t *testing.T) {
	m := newModelCluster(t, Keys{})
	m.run(2)
	m.applied[2] += 100
	m.run(2)
	if latest, err := m.catalog().Latest(); err != nil || latest != m.rounds[1] || len(m.catalog().Gaps()) != 1 {
		t.Errorf("the latest time is %d, %v, with the gaps %v", latest, err, m.catalog().Gaps())
	}
	m.takeBases(2)
	m.run(1)
	m.wantTimes(Interval{m.rounds[0], m.rounds[1]}, Interval{m.rounds[3], m.nowMS})
	_, err := m.catalog().Plan(m.rounds[2])
	wantError(t, err, ErrNotRestorable, "lacks the base or log of shard 2; the last restorable time before it is "+FormatTime(m.rounds[1]))
}

func TestUnusableFilesAreNamedAndNeverSkipped(t *testing.T) {
	other := newModelCluster(t, Keys{})
	other.run(3)
	replace := func(from string) func([]byte) []byte {
		return func([]byte) []byte { content, _ := os.ReadFile(from); return content }
	}
	for _, target := range []string{"segment", "manifest", "rows"} {
		for change, kind := range map[string]ProblemKind{"remove": Missing, "truncate": Damaged, "flip first": Damaged, "flip middle": Damaged, "replace": Foreign} {
			t.Run(change+" "+target, func(t *testing.T) {
				m := newModelCluster(t, Keys{})
				m.run(6)
				must(t, m.prune(24*time.Hour)) // it writes the summaries
				names := func(m *modelCluster) string {
					return map[string]string{
						"segment": m.segments[2], "manifest": m.history.path(manifestOf(m.bases[1])), "rows": m.history.path(basesFolder, m.bases[1]+".zst"),
					}[target]
				}
				object := names(m)
				switch file := pathIn(m.dir, object); change {
				case "remove":
					must(t, os.Remove(file))
				case "truncate":
					edit(t, file, func(b []byte) []byte { return b[:len(b)-5] })
				case "flip first":
					edit(t, file, func(b []byte) []byte { b[0] ^= 1; return b })
				case "flip middle":
					edit(t, file, func(b []byte) []byte { b[len(b)/2] ^= 1; return b })
				case "replace":
					edit(t, file, replace(pathIn(other.dir, names(other))))
					if target == "rows" {
						kind = Damaged
					}
				}
				checked, err := m.history.Check(t.Context(), io.Discard)
				must(t, err)
				if p := checked.Problems; len(p) != 1 || p[0].Object != object || p[0].Kind != kind {
					t.Errorf("the problems are %v, want %s %s", p, kind, object)
				}
				c := m.catalog()
				latest, err := c.Latest()
				if err == nil {
					_, err = restore(t.Context(), c, latest)
				}
				if err == nil || !strings.Contains(err.Error(), object) {
					t.Errorf("restoring the latest time returned %v, which does not name %s", err, object)
				}
			})
		}
	}
}

func TestALostSegmentWithTheSameTimeAsTheOneBeforeIsNamed(t *testing.T) {
	m := newModelCluster(t, Keys{})
	m.run(2)
	m.nowMS -= roundMS
	m.run(3)
	must(t, os.Remove(pathIn(m.dir, m.segments[2])))
	if _, err := m.catalog().Latest(); err == nil || !strings.Contains(err.Error(), m.segments[2]) {
		t.Errorf("the latest time has the error %v, which does not name %s", err, m.segments[2])
	}
}

func TestAWrongKeyIsReportedWithTheFile(t *testing.T) {
	m := newModelCluster(t, loadKeys(t, hexKey))
	m.run(1)
	m.history.archive.keys = loadKeys(t, strings.Repeat("0", 64))
	_, err := restore(t.Context(), m.catalog(), m.nowMS)
	wantError(t, err, ErrWrongKey, m.bases[1])
}

func TestAnArchiveNeedsAnEmptyLocationThatStays(t *testing.T) {
	_, err := InitContinuous(t.Context(), writeSample(t, Keys{}), Keys{})
	wantError(t, err, ErrNotEmpty, "not a continuous archive")

	m := newModelCluster(t, Keys{})
	must(t, os.RemoveAll(pathIn(m.dir, m.history.ID)))
	m.writer.Begin(m.nowMS)
	m.addEntries(1, nil)
	_, err = m.writer.Commit(t.Context())
	wantError(t, err, fs.ErrNotExist, historyMarker)
}

// failingRemovals is a location that fails after a given number of removals.
type failingRemovals struct {
	objstore.Location
	left atomic.Int32
}

var errCrashed = errors.New("crashed")

func (f *failingRemovals) Remove(ctx context.Context, name string) error {
	if f.left.Add(-1) < 0 {
		return errCrashed
	}
	return f.Location.Remove(ctx, name)
}

func TestEveryListedTimeRestoresAfterACrashWhilePruning(t *testing.T) {
	m := newModelCluster(t, Keys{})
	m.run(5)
	older := m.history
	m.begin(m.history.archive)
	for day := range 4 {
		if m.run(4); day == 1 {
			m.split()
		}
		m.run(2)
		m.takeBases(m.shards.Shards()...)
	}
	m.run(2)
	const retention = 2 * time.Hour
	location := &failingRemovals{Location: m.dir}
	m.history.archive.location = location
	crashes := 0
	for err := errCrashed; err != nil; crashes++ {
		location.left.Store(3)
		if err = m.prune(retention); err != nil && !errors.Is(err, errCrashed) {
			t.Fatal(err)
		}
		m.wantTimes(Interval{m.nowMS - retention.Milliseconds(), m.nowMS})
		histories, problems, err := m.history.archive.Histories(t.Context())
		must(t, err)
		for _, h := range histories {
			c, err := h.Check(t.Context(), io.Discard)
			must(t, err)
			problems = append(problems, c.Problems...)
			for _, i := range c.Times() {
				for ms := i.FromMS; ms <= i.ToMS; ms += roundMS {
					_, err := restore(t.Context(), c, ms)
					must(t, err)
				}
			}
		}
		if len(problems) > 0 {
			t.Fatalf("after %d crashes, the problems are %v", crashes, problems)
		}
	}
	bases, _ := filepath.Glob(pathIn(m.dir, m.history.path(basesFolder, "*.json")))
	hours, _ := filepath.Glob(pathIn(m.dir, m.history.path(logFolder, "*")))
	if _, err := os.Stat(pathIn(m.dir, older.ID)); crashes < 5 || len(bases) != 6 || len(hours) != 3 || err == nil {
		t.Errorf("after %d crashes, %d bases and %d hours are left, and the older history: %v", crashes, len(bases), len(hours), err)
	}
}

func TestPruningKeepsTheNewestRestorableTimeAndNewerHistories(t *testing.T) {
	m := newModelCluster(t, Keys{})
	m.run(6)
	first, lastMS := m.history, m.nowMS
	m.begin(first.archive)
	m.run(2)
	c, err := first.Catalog(t.Context())
	must(t, err)
	must(t, c.Prune(t.Context(), Policy{NowMS: m.nowMS + 1000*hourMS, Retention: time.Hour, IsVirtual: true}))
	m.wantTimes(Interval{m.rounds[0], m.nowMS})
	m.history = first
	m.wantTimes(Interval{lastMS, lastMS})
	m.wantRestored(lastMS, "map[1:22 2:22]")
}

// unmounting is a directory whose content disappears just before each file is stored.
type unmounting struct{ objstore.Directory }

func (u unmounting) Put(ctx context.Context, name string, write func(io.Writer) error) error {
	return errors.Join(os.RemoveAll(string(u.Directory)), u.Directory.Put(ctx, name, write))
}

func TestAnUploadBelowAMountPointFails(t *testing.T) {
	for name, upload := range map[string]func(m *modelCluster) error{
		"segment": func(m *modelCluster) error {
			m.writer.Begin(m.nowMS)
			m.addEntries(1, nil)
			_, err := m.writer.Commit(t.Context())
			return err
		},
		"base": func(m *modelCluster) error {
			_, err := m.history.WriteBase(t.Context(), Base{Shard: 1}, func(func(key, value []byte) error) error { return nil })
			return err
		},
	} {
		m := newModelCluster(t, Keys{})
		m.history.archive.location = unmounting{m.dir}
		if err := upload(m); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s: got %v, want a missing history", name, err)
		}
	}
}

func TestALostLastHourIsNamed(t *testing.T) {
	m := newModelCluster(t, Keys{})
	m.run(6)
	m.nowMS += 2 * hourMS
	must(t, m.prune(24*time.Hour)) // it writes the summaries
	lost := m.history.path(logFolder, hourOf(m.rounds[5]))
	must(t, os.RemoveAll(pathIn(m.dir, lost)))
	if problems := m.catalog().Problems; !slices.Equal(problems, []Problem{missingObject(lost)}) {
		t.Errorf("the problems are %v, want that %s is missing", problems, lost)
	}
}

func TestALogReadsEachIndexOnceAndLeavesNoFile(t *testing.T) {
	m := newModelCluster(t, Keys{})
	m.run(6)
	c, tempDir := m.catalog(), t.TempDir()
	log, err := c.Log(c.Steps(), tempDir)
	must(t, err)
	for _, s := range c.Steps() {
		var last uint64
		must(t, log.Read(t.Context(), s, func(e LogEntry) error { last = e.Index; return nil }))
		if last != 22 {
			t.Errorf("shard %d ends at entry %d", s.Shard, last)
		}
		for _, segment := range m.segments { // only the index becomes unreadable
			edit(t, pathIn(m.dir, segment), func(b []byte) []byte { b[0] = 0; return b })
		}
	}
	must(t, log.Close())
	if left, err := os.ReadDir(tempDir); err != nil || len(left) > 0 {
		t.Errorf("the temporary directory has %v: %v", left, err)
	}
}
