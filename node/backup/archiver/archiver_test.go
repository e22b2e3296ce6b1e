package archiver

import (
	"bytes"
	"errors"
	"log/slog"
	"math/rand/v2"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/backup/archive"
	"github.com/carillon-scheduler/carillon/backup/objstore"
	"github.com/carillon-scheduler/carillon/shard"
)

func noError(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// upload is a base or a section, as a node adds it to the archive and to its ledger.
type upload struct {
	base    *archive.Base
	section archive.Section
}

func base(id uint32, index uint64, ms int64) upload {
	return upload{base: &archive.Base{Shard: id, Index: index, CoveredMS: ms}}
}

func section(id uint32, after, last uint64, ms int64) upload {
	return upload{section: archive.Section{Shard: id, After: after, Last: last, CoveredMS: ms}}
}

func (u upload) write(t *testing.T, h *archive.History) knowledge {
	if u.base != nil {
		b, err := h.WriteBase(t.Context(), *u.base, func(func(key, value []byte) error) error { return nil })
		noError(t, err)
		return knowledge{history: h.ID, shards: map[uint32]progress{b.Shard: progressOfBase(b)}}
	}
	var entries []archive.Entry
	for index := u.section.After + 1; index <= u.section.Last; index++ {
		entries = append(entries, archive.Entry{Index: index})
	}
	w := h.NewSegmentWriter()
	w.Begin(u.section.CoveredMS)
	noError(t, w.AddSection(u.section, entries))
	_, err := w.Commit(t.Context())
	noError(t, err)
	return knowledge{history: h.ID, shards: map[uint32]progress{u.section.Shard: progressOfSection(u.section)}}
}

// The ledger agrees with the catalog if it learns of uploads in their order. In any other order, and with losses, it only understates.
func TestTheRecoveryPointCanBeRestored(t *testing.T) {
	first := shard.EvenMap(1, 1)
	split, err := first.Apply(shard.Split{Parent: 1, Heir: 2, Other: 3, Pivot: 2048, Version: 2})
	noError(t, err)
	seal := section(1, 20, 30, 0)
	seal.section.Seal = &archive.Seal{Index: 29, TimeMS: 300, Heir: 2, Other: 3, Pivot: 2048, MapVersion: 2}
	rescued := section(1, 20, 30, 300)
	rescued.section.ShardHistory = 7
	for name, tc := range map[string]struct {
		m       *shard.Map
		uploads []upload
		want    int64
	}{
		"no base":            {first, []upload{section(1, 10, 20, 200)}, 0},
		"overlapping logs":   {first, []upload{base(1, 12, 100), section(1, 10, 20, 200), section(1, 15, 30, 300)}, 300},
		"a hole":             {first, []upload{base(1, 12, 100), section(1, 10, 20, 200), section(1, 25, 30, 300)}, 200},
		"a base after it":    {first, []upload{base(1, 12, 100), section(1, 25, 30, 300), base(1, 35, 350), section(1, 30, 40, 400)}, 400},
		"a rescued shard":    {first, []upload{base(1, 12, 100), section(1, 10, 20, 200), rescued}, 200},
		"children":           {split, []upload{base(1, 20, 100), section(2, 29, 40, 400), section(3, 29, 29, 450), seal}, 400},
		"a late parent base": {split, []upload{seal, section(2, 29, 40, 400), section(3, 29, 29, 450), base(1, 20, 100)}, 400},
		"a missing seal":     {split, []upload{base(1, 20, 100), section(2, 29, 40, 400), section(3, 29, 29, 450)}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			found, err := archive.InitContinuous(t.Context(), objstore.Directory(t.TempDir()), archive.Keys{})
			noError(t, err)
			h, err := found.BeginHistory(t.Context(), archive.HistoryInfo{})
			noError(t, err)
			w := h.NewSegmentWriter()
			for _, ms := range []int64{1, 1000} {
				w.Begin(ms)
				noError(t, w.AddControl(tc.m, nil))
				_, err = w.Commit(t.Context())
				noError(t, err)
			}
			messages := []knowledge{{history: h.ID, control: run{fromMS: 1, coveredMS: 1000}}}
			for _, u := range tc.uploads {
				messages = append(messages, u.write(t, h))
			}
			catalog, err := h.Catalog(t.Context())
			noError(t, err)
			recoveryPoint := func(messages []knowledge) (ms int64) {
				var l ledger
				l.follow(h.ID)
				for _, k := range messages {
					l.learn(k)
					ms = l.recoveryPoint(tc.m.Shards())
					if _, err := catalog.Plan(ms); ms != 0 && err != nil {
						t.Fatalf("after %+v: %v", messages, err)
					}
				}
				return ms
			}
			if got := recoveryPoint(messages); got != tc.want {
				t.Errorf("the recovery point is %d, want %d", got, tc.want)
			}
			rng := rand.New(rand.NewPCG(1, 1))
			for range 100 {
				rng.Shuffle(len(messages), func(i, j int) { messages[i], messages[j] = messages[j], messages[i] })
				recoveryPoint(messages)
			}
		})
	}
}

func TestReportsSurviveTheirEncoding(t *testing.T) {
	want := report{
		knowledge: knowledge{"h", map[uint32]progress{1: {2, run{3, 4, 5, 6}, baseRef{"b", 7, 8}, sealRef{9, 10, 11, 12}}}, run{0, 0, 13, 14}, 15},
		period:    time.Second, isAttached: true, uploading: 16, lacking: []uint32{17, 18}, problem: "p",
	}
	want.key = keyState{"k", map[uint32]string{19: "b"}, "m"}
	encoded := want.encode()
	if got, err := decodeReport(append(slices.Clone(encoded), "a later field"...)); err != nil || !reflect.DeepEqual(got, want) {
		t.Errorf("got %+v, %v", got, err)
	}
	for n := range encoded {
		if _, err := decodeReport(encoded[:n]); err == nil {
			t.Errorf("the first %d bytes: %v", n, err)
		}
	}
}

func TestTheAlarmNeedsAnOldRecoveryPointAndRealTime(t *testing.T) {
	const startMS, hourMS = 1_000_000, 3_600_000
	for name, tc := range map[string]struct {
		// at returns the recovery point and the node's clock after some seconds.
		at        func(second int64) (recoveryMS, nowMS int64)
		isFailing bool
		// raisedAt is the second from which the alarm stays raised, or 0.
		raisedAt int64
	}{
		"a working archive":   {func(s int64) (int64, int64) { return startMS + s/5*5000, startMS + s*1000 }, false, 0},
		"an outage":           {func(s int64) (int64, int64) { return startMS + min(s, 10)*1000, startMS + s*1000 }, true, 70},
		"a slow archive":      {func(s int64) (int64, int64) { return startMS + s*500, startMS + s*1000 }, false, 120},
		"slow first bases":    {func(s int64) (int64, int64) { return 0, startMS + s*hourMS }, false, 60},
		"a jumping clock":     {func(s int64) (int64, int64) { return startMS + s/5*5*hourMS, startMS + s*hourMS }, false, 0},
		"a jump in an outage": {func(s int64) (int64, int64) { return startMS, startMS + s/30*hourMS }, true, 42},
	} {
		start := time.Now()
		l := newLag(5*time.Second, startMS, start)
		for second := range int64(300) {
			recoveryMS, nowMS := tc.at(second)
			got := l.isBehind(recoveryMS, nowMS, start.Add(time.Duration(second)*time.Second), tc.isFailing)
			if got != (tc.raisedAt != 0 && second >= tc.raisedAt) {
				t.Errorf("%s: after %d s the alarm is %t", name, second, got)
				break
			}
		}
	}
}

func TestAnOutageIsLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	f := &failures{logger: slog.New(slog.NewTextHandler(&log, nil))}
	for _, err := range []error{nil, errors.New("a"), errors.New("b"), nil, nil} {
		if f.set(writingLog, err); f.first() != err {
			t.Errorf("the failure is %v, want %v", f.first(), err)
		}
	}
	if strings.Count(log.String(), "\n") != 2 || f.count.Load() != 2 {
		t.Errorf("%d failures were counted, and the log is:\n%s", f.count.Load(), &log)
	}
}

func TestFailedPruningIsRetriedLessAndLessOften(t *testing.T) {
	var s pruneSchedule
	var attempts, alarms []int64
	for minute := range int64(250) {
		if now := time.Unix(minute*60, 0); s.isDue(now.UnixMilli(), now) {
			var err error
			if attempts = append(attempts, minute); minute < 180 {
				err = errors.New("locked")
			}
			if s.record(err, now.UnixMilli(), now) {
				alarms = append(alarms, minute)
			}
		}
	}
	if want := []int64{0, 1, 3, 7, 15, 31, 63, 123, 183, 243}; !slices.Equal(attempts, want) || !slices.Equal(alarms, want[1:8]) {
		t.Errorf("there were attempts in the minutes %v, and alarms in %v", attempts, alarms)
	}
}
