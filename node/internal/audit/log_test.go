package audit

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
	"unicode/utf8"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard/backend"
)

func action(name string) access.Action {
	return access.Action{Caller: access.Caller{Identity: "token:ci", Address: "192.0.2.1"}, Category: access.CategoryChange, Name: name}
}

// withLog runs a test in virtual time, with a log on a cluster at the given level.
func withLog(t *testing.T, test func(*testing.T, *cluster, *Log)) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		log, _ := c.start("")
		test(t, c, log)
	})
}

func begin(t *testing.T, log *Log, name string) (finish func(string)) {
	t.Helper()
	finish, err := log.Begin(t.Context(), action(name))
	if err != nil {
		t.Fatal(err)
	}
	return finish
}

func TestTheOutcomeCompletesTheIntent(t *testing.T) {
	withLog(t, func(t *testing.T, c *cluster, log *Log) {
		finish := begin(t, log, "Purge")
		c.expect("Purge=")
		finish("ok")
		c.expect("Purge=ok")
	})
}

func TestOneWorkingShardIsEnough(t *testing.T) {
	for working := uint32(1); working <= 4; working++ {
		withLog(t, func(t *testing.T, c *cluster, log *Log) {
			c.setDown(true, working%4+1)
			c.change(func(s *testShard) { s.hangs = true }, (working+1)%4+1, (working+2)%4+1)
			begin(t, log, "RemoveNode")("ok")
			if _, _, err := (Reader{c}).ListAudit(t.Context(), backend.AuditQuery{UntilMS: 1 << 60, Limit: 1}); !errors.Is(err, errNoQuorum) {
				t.Errorf("a list without one shard returns %v", err)
			}
			c.setDown(false)
			c.expect("RemoveNode=ok")
		})
	}
}

func TestTheOutcomeSurvivesTheLossOfTheIntentsShard(t *testing.T) {
	withLog(t, func(t *testing.T, c *cluster, log *Log) {
		finish := begin(t, log, "Purge")
		first := c.last
		c.setDown(true, first)
		finish("ok")
		c.setDown(false)
		c.expect("Purge=ok") // the two copies are merged
		c.change(func(s *testShard) { clear(s.rows) }, first)
		c.expect("Purge=ok")
	})
}

func TestWithoutAnyShardActionsAreRefusedAndOutcomesWait(t *testing.T) {
	withLog(t, func(t *testing.T, c *cluster, log *Log) {
		finish := begin(t, log, "Before")
		c.setDown(true)
		finish("ok")
		if _, err := log.Begin(t.Context(), action("During")); !errors.Is(err, errNotStored) {
			t.Errorf("Begin returns %v", err)
		}
		if err := log.Record(t.Context(), action("Read"), "ok"); !errors.Is(err, errNotStored) {
			t.Errorf("Record returns %v", err)
		}
		time.Sleep(writeTimeout + retryWaiting) // a write that began as Record gave up may still be running
		c.setDown(false)
		time.Sleep(2 * retryBackground)
		c.expect("Before=ok")
		if got := log.Stats(); got != (Stats{Written: 2, Refused: 2}) {
			t.Errorf("the counters are %+v", got)
		}
	})
}

func TestAnActionWaitsForAnElection(t *testing.T) {
	withLog(t, func(t *testing.T, c *cluster, log *Log) {
		c.setDown(true)
		time.AfterFunc(2*time.Second, func() { c.setDown(false, 3) })
		begin(t, log, "Drain")("ok")
	})
}

func TestConcurrentRecordsShareLogEntries(t *testing.T) {
	withLog(t, func(t *testing.T, c *cluster, log *Log) {
		var calls sync.WaitGroup
		for range 600 {
			calls.Go(func() {
				if err := log.Record(t.Context(), action("Read"), "ok"); err != nil {
					t.Error(err)
				}
			})
		}
		calls.Wait()
		if records, _ := c.list(backend.AuditQuery{}); len(records) != 600 || c.entries > 4 {
			t.Errorf("%d records took %d entries", len(records), c.entries)
		}
	})
}

func TestTheQueueReservesSpaceForOutcomes(t *testing.T) {
	q, waiting := newQueue(), make(chan struct{})
	for _, abandoned := range []chan struct{}{waiting, nil} {
		for i := range maxQueued + 1 {
			if err := q.add(newEntry(nil, abandoned)); (err != nil) != (i == maxQueued) {
				t.Fatalf("entry %d: %v", i, err)
			}
		}
	}
	close(waiting)
	if q.peek(); q.len() != maxQueued {
		t.Errorf("%d entries remain after the calls gave up", q.len())
	}
}

func TestLongAndInvalidTextIsRepaired(t *testing.T) {
	withLog(t, func(t *testing.T, c *cluster, log *Log) {
		long, fits := "\xff"+strings.Repeat("é", 5000), strings.Repeat("x", maxLongBytes)
		a := access.Action{Caller: access.Caller{Identity: long, Address: long}, Name: long, Target: fits, Detail: fits + "x", RequestID: long}
		if err := log.Record(t.Context(), a, long); err != nil {
			t.Fatal(err)
		}
		records, _ := c.list(backend.AuditQuery{})
		rec := records[0]
		for text, limit := range map[string]int{rec.Actor: maxActorBytes, rec.Detail: maxLongBytes, rec.Address: maxShortBytes, rec.Outcome: maxShortBytes} {
			if !utf8.ValidString(text) || len(text) > limit || len(text) < limit-1 || !strings.HasSuffix(text, "…") {
				t.Errorf("%q has %d bytes, and the limit is %d", text, len(text), limit)
			}
		}
		if rec.Target != fits {
			t.Errorf("a target at the limit became %q", rec.Target)
		}
	})
}

func TestAFloodOfDenialsAddsElevenRecordsPerMinute(t *testing.T) {
	withLog(t, func(t *testing.T, c *cluster, log *Log) {
		const minutes, perSecond = 3, 100
		for i := range minutes * 60 * perSecond {
			a := action("GetJob")
			a.Caller.Address = fmt.Sprint("address-", i)
			log.Count(a, "unauthenticated")
			time.Sleep(time.Second / perSecond)
		}
		time.Sleep(2 * denialFlushEvery)
		records, _ := c.list(backend.AuditQuery{})
		total := uint64(0)
		for _, rec := range records {
			total += rec.Count
		}
		if len(records) != minutes*(maxDenialGroups+1) || total != minutes*60*perSecond || c.entries > minutes*(60+maxDenialGroups+1) {
			t.Errorf("%d records count %d denials, and took %d entries", len(records), total, c.entries)
		}
	})
}

func TestUnwrittenRecordsSurviveAStop(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		log, stop := c.start(dir)
		finish := begin(t, log, "Drain")
		c.setDown(true)
		finish("ok")
		for range 3 {
			log.Count(action("GetJob"), "permission_denied")
			time.Sleep(time.Second)
		}
		stop()
		c.setDown(false)
		c.start(dir)
		time.Sleep(time.Second)
		c.expect("GetJob=permission_denied", "Drain=ok")
		if records, _ := c.list(backend.AuditQuery{}); records[0].Count != 3 {
			t.Errorf("%d of 3 denials are counted", records[0].Count)
		}
	})
}

// If a part of the node fails, the log stops while calls are still running.
func TestTheOutcomeOfACallThatOutlastsTheLogIsKept(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		log, stop := c.start(dir)
		finish := begin(t, log, "Drain")
		stop()
		finish("ok")
		c.start(dir)
		time.Sleep(time.Second)
		c.expect("Drain=ok")
	})
}

func TestALeftRecordIsImportedOnce(t *testing.T) {
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		if err := LeaveRecord(dir, action("Rescue")); err != nil {
			t.Fatal(err)
		}
		paths, _ := savedFiles(dir)
		content, err := os.ReadFile(paths[0])
		if err != nil {
			t.Fatal(err)
		}
		c := newCluster(t)
		run := func(wantFiles int) {
			t.Helper()
			_, stop := c.start(dir)
			time.Sleep(time.Minute)
			stop()
			if left, _ := os.ReadDir(dir); len(left) != wantFiles {
				t.Errorf("the directory has %v, want %d files", left, wantFiles)
			}
		}
		c.setDown(true)
		run(1)
		c.setDown(false)
		run(0)
		// The file is back as after a crash before its removal, and then it is damaged.
		for wantFiles, content := range [][]byte{content, content[:len(content)-1]} {
			if err := os.WriteFile(paths[0], content, 0o600); err != nil {
				t.Fatal(err)
			}
			run(wantFiles)
			c.expect("Rescue=ok")
		}
	})
}

func TestPagesMergeTheShardsNewestFirst(t *testing.T) {
	const total = 3 * maxScannedRows
	c, ids := newCluster(t), newIDSource()
	for i := range total {
		a := action("Put")
		a.Caller.Identity, a.Target, a.Category = fmt.Sprint("token:", i%1000), fmt.Sprint("job/", i), access.Category(i%2+1)
		put := &storagev1.PutAudit{Records: []*storagev1.AuditRecord{newRecord(ids.next(), int64(i/3), "n1", a)}}
		// Shard 1 has most records, and many have a copy.
		c.change(func(s *testShard) { s.apply(&storagev1.Command{PutAudit: put}) }, uint32(i%4+1), uint32(min(i%5, 1)))
	}
	for _, test := range []struct {
		query    backend.AuditQuery
		selects  func(i int) bool
		minPages int
	}{
		{backend.AuditQuery{Limit: 700}, func(int) bool { return true }, total / 700},
		{backend.AuditQuery{Actor: "token:7"}, func(i int) bool { return i%1000 == 7 }, 3},
		{backend.AuditQuery{Actor: "token:99*", Category: 2}, func(i int) bool { return i%2 == 1 && (i%1000 == 99 || i%1000 >= 990) }, 3},
		{backend.AuditQuery{Target: "job/1"}, func(i int) bool { return i == 1 }, 3},
		{backend.AuditQuery{SinceMS: 10, UntilMS: 12, Limit: 1}, func(i int) bool { return i >= 30 && i < 36 }, 6},
		{backend.AuditQuery{SinceMS: 10, UntilMS: 10}, func(int) bool { return false }, 1},
	} {
		var got, want []string
		for i := total - 1; i >= 0; i-- {
			if test.selects(i) {
				want = append(want, fmt.Sprint("job/", i))
			}
		}
		records, pages := c.list(test.query)
		for _, rec := range records {
			got = append(got, rec.Target)
		}
		if !slices.Equal(got, want) || pages < test.minPages {
			t.Errorf("%+v: %d records in %d pages, want %d in at least %d, newest first", test.query, len(got), pages, len(want), test.minPages)
		}
	}
}

func TestAnIsolatedNodeRefusesActionsAtOnceButSavesAFailover(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, dir, began := newCluster(t), t.TempDir(), time.Now()
		isolated := New(Config{Shards: c, Isolated: func() bool { return true }, Now: func() int64 { return time.Now().UnixMilli() }, Dir: dir})
		if _, err := isolated.Begin(t.Context(), action("Purge")); !errors.Is(err, errNotStored) {
			t.Errorf("Begin returns %v", err)
		}
		begin(t, isolated, "FailOver")
		if waited := time.Since(began); waited > 0 {
			t.Errorf("the calls waited for %v", waited)
		}
		c.start(dir) // after a crash
		time.Sleep(time.Second)
		c.expect("FailOver=")
	})
}
