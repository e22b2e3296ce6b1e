package store_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"os"
	"path"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"

	"github.com/carillon-scheduler/carillon/internal/testutil/testtier"
	"github.com/carillon-scheduler/carillon/store"
	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// files is a copy of the directory "data": the contents by name.
type files map[string][]byte

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

func copyFiles(fs vfs.FS) files {
	copied := files{}
	for _, name := range must(fs.List("data")) {
		file, err := fs.Open("data/" + name)
		if errors.Is(err, os.ErrNotExist) { // a compaction has replaced it since the listing
			return copyFiles(fs)
		}
		if !must(must(file, err).Stat()).IsDir() {
			copied[name] = must(io.ReadAll(file))
		}
		_ = file.Close()
	}
	return copied
}

func (f files) disk(t *testing.T) vfs.FS {
	fs := vfs.NewMem()
	if err := fs.MkdirAll("data", 0o700); err != nil {
		t.Fatal(err)
	}
	for name, data := range f {
		file := must(fs.Create("data/"+name, vfs.WriteCategoryUnspecified))
		must(file.Write(bytes.Clone(data)))
		mustClose(t, file)
	}
	return fs
}

// match returns the names that match a pattern, in order.
func (f files) match(pattern string) []string {
	return slices.DeleteFunc(slices.Sorted(maps.Keys(f)), func(name string) bool { return !must(path.Match(pattern, name)) })
}

func (f files) newest(pattern string) string { return slices.Max(f.match(pattern)) }

func (f files) without(pattern string) files {
	changed := maps.Clone(f)
	for _, name := range f.match(pattern) {
		delete(changed, name)
	}
	return changed
}

// edited changes the newest file that matches a pattern.
func (f files) edited(pattern string, edit func([]byte) []byte) files {
	changed, name := maps.Clone(f), f.newest(pattern)
	changed[name] = edit(bytes.Clone(f[name]))
	return changed
}

func flip(fromEnd int) func([]byte) []byte {
	return func(b []byte) []byte { b[len(b)-fromEnd] ^= 0x55; return b }
}

func cut(n int) func([]byte) []byte { return func(b []byte) []byte { return b[:len(b)-n] } }

func empty([]byte) []byte { return nil }

// commitRows commits the rows from first to end-1, each with a sync of its own.
func commitRows(t *testing.T, engine store.Engine, first, end, valueBytes int) {
	t.Helper()
	for i := first; i < end; i++ {
		b := engine.NewBatch()
		b.Set(fmt.Appendf(nil, "row%06d", i), bytes.Repeat([]byte{'v'}, valueBytes))
		if err := must(engine.Commit(b, true))(); err != nil {
			t.Fatal(err)
		}
	}
}

var roomy = store.Options{CacheBytes: 1 << 20, MemTableBytes: 1 << 20}

func openRoomy(fs vfs.FS, log io.Writer) (*store.Pebble, error) {
	options := roomy
	options.FS, options.Logger = fs, slog.New(slog.NewTextHandler(log, nil))
	return store.OpenPebble("data", options)
}

// wantRows opens the files, requires a number of rows, and returns what was logged.
func wantRows(t *testing.T, f files, rows int) string {
	t.Helper()
	var log strings.Builder
	engine, err := openRoomy(f.disk(t), &log)
	if err != nil {
		t.Fatal(err)
	}
	if got := len(contents(t, engine, nil, nil)); got != rows {
		t.Errorf("%d rows, want %d", got, rows)
	}
	mustClose(t, engine)
	return log.String()
}

// wantRefusal requires that Inspect and OpenPebble report damage in one short line and leave the files as they are.
func wantRefusal(t *testing.T, f files, text string) {
	t.Helper()
	fs := f.disk(t)
	options := roomy
	options.FS = fs
	inspectErr := store.Inspect("data", options, func(store.Source) error { return nil })
	engine, openErr := openRoomy(fs, io.Discard)
	if openErr == nil {
		mustClose(t, engine)
	}
	for _, err := range []error{inspectErr, openErr} {
		if line := fmt.Sprint(err); !errors.Is(err, store.ErrDamaged) || !strings.Contains(line, text) ||
			strings.Contains(line, "\n") || len(line) > 400 {
			t.Fatalf("got %q, want one short line that reports damage with %q", line, text)
		}
	}
	if after := copyFiles(fs); !maps.EqualFunc(f, after, bytes.Equal) {
		t.Errorf("the files changed from %v to %v", f.match("*"), after.match("*"))
	}
}

// stages returns one store with 100 rows in a table and 200 more in its log: after a crash right after the last commit, after a
// crash once the ledger has caught up, and after a clean close.
func stages(t *testing.T) (crashed, crashedLater, closed files) {
	fs := vfs.NewMem()
	engine := must(openRoomy(fs, io.Discard))
	commitRows(t, engine, 0, 100, 300)
	mustClose(t, engine)
	engine = must(openRoomy(fs, io.Discard))
	engine.AwaitCleanup()
	before := copyFiles(fs)
	commitRows(t, engine, 100, 300, 300)
	engine.RecordSynced()
	crashedLater = copyFiles(fs)
	crashed = crashedLater.edited("SYNCED", func([]byte) []byte { return before["SYNCED"] })
	mustClose(t, engine)
	return crashed, crashedLater, copyFiles(fs)
}

func TestACleanCloseNeedsNoLog(t *testing.T) {
	_, _, closed := stages(t)
	wantRows(t, closed.without("*.log"), 300)
	garbled := maps.Clone(closed)
	for _, name := range closed.match("*.log") {
		garbled[name] = bytes.Repeat([]byte("garbage"), 10_000)
	}
	wantRows(t, garbled, 300)
}

func TestADamagedLogIsRefusedAfterACrash(t *testing.T) {
	crashed, crashedLater, _ := stages(t)
	wantRows(t, crashed, 300)
	wantRefusal(t, crashed.without("*.log"), "is missing")
	wantRefusal(t, crashed.without(crashed.newest("*.log")), crashed.newest("*.log")+" is missing")
	// Later chunks prove that these bytes had been synced, also within the last block and when a header is hit.
	for fromEnd := 1_500; fromEnd < 60_000; fromEnd += testtier.Size(397, 97) {
		wantRefusal(t, crashed.edited("*.log", flip(fromEnd)), "is corrupt")
	}
	// Only the ledger can tell these from an interrupted write.
	for _, edit := range []func([]byte) []byte{flip(1), cut(1), cut(20_000), empty} {
		wantRefusal(t, crashedLater.edited("*.log", edit), "is corrupt or truncated")
	}
}

func TestEachUnflushedLogIsRequired(t *testing.T) {
	fs, release := vfs.NewMem(), make(chan struct{})
	engine := must(openRoomy(errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if isTable(op) {
			<-release
		}
		return nil
	})), io.Discard))
	engine.AwaitCleanup()
	commitRows(t, engine, 0, 200, 10_000)
	crashed := copyFiles(fs)
	close(release)
	mustClose(t, engine)
	wantRows(t, crashed, 200)
	logs := slices.DeleteFunc(crashed.match("*.log"), func(name string) bool { return len(crashed[name]) < 1_000 })
	if len(logs) < 3 {
		t.Fatalf("logs with rows: %v", logs)
	}
	for _, name := range logs {
		wantRefusal(t, crashed.without(name), name+" is missing")
	}
	wantRefusal(t, crashed.edited(logs[1], empty), logs[1]+" is corrupt or truncated")
}

func TestAnIncompleteEndOfTheLogIsDroppedWithAWarning(t *testing.T) {
	crashed, _, _ := stages(t)
	if log := wantRows(t, crashed, 300); log != "" {
		t.Errorf("a complete log: %s", log)
	}
	log := wantRows(t, crashed.edited("*.log", cut(100)), 299)
	if strings.Count(log, "\n") != 1 || !strings.Contains(log, "WARN") || !strings.Contains(log, crashed.newest("*.log")) {
		t.Errorf("logged %q, want one warning that names the file", log)
	}
}

func TestDamagedFilesAreRefusedAndLeftUnchanged(t *testing.T) {
	crashed, _, closed := stages(t)
	for _, f := range []files{crashed, closed, closed.without("LOCK"), closed.without("SYNCED")} {
		f["000001.dbtmp"] = []byte("Pebble removes this when it opens the directory")
		manifest := f.newest("MANIFEST-*")
		wantRefusal(t, f.without(manifest), manifest+" is missing")
		wantRefusal(t, f.edited(manifest, empty), manifest)
		wantRefusal(t, f.edited(manifest, flip(5)), manifest+" is corrupt")
		wantRefusal(t, f.without("*.sst"), "a table (*.sst) is missing")
		wantRefusal(t, f.edited("*.sst", cut(1)), f.newest("*.sst"))
		wantRefusal(t, f.without("marker.manifest.*"), "marker.manifest.* is missing")
		wantRefusal(t, f.without("marker.format-version.*"), "marker.format-version.* is missing")
		wantRefusal(t, f.without("marker.*"), "is missing")
		wantRefusal(t, f.without("OPTIONS-*"), "OPTIONS-* is missing")
		wantRefusal(t, f.edited("OPTIONS-*", func([]byte) []byte { return []byte("garbage\n") }), "garbage")
	}
	manifest := closed.newest("MANIFEST-*")
	for n := 1; n <= len(closed[manifest]); n++ {
		wantRefusal(t, closed.edited(manifest, flip(n)), manifest)
		wantRefusal(t, closed.edited(manifest, cut(n)), manifest)
	}
}

func TestAnUnreadableLedgerIsReportedAndReplaced(t *testing.T) {
	crashed, _, _ := stages(t)
	if log := wantRows(t, crashed.edited("SYNCED", flip(1)), 300); log != "" {
		t.Errorf("one valid slot: %s", log)
	}
	if log := wantRows(t, crashed.edited("SYNCED", empty), 300); !strings.Contains(log, "SYNCED") {
		t.Errorf("no valid slot: %q", log)
	}
}

// runWithoutLedger adds 200 rows as a release does that keeps no ledger and does not flush when it stops.
func runWithoutLedger(t *testing.T, f files) files {
	fs := f.disk(t)
	db := must(pebble.Open("data", &pebble.Options{FS: fs, FormatMajorVersion: pebble.FormatValueSeparation, Logger: silent{}}))
	for i := range 200 {
		if err := db.Set(fmt.Appendf(nil, "old%06d", i), bytes.Repeat([]byte{'v'}, 300), pebble.Sync); err != nil {
			t.Fatal(err)
		}
	}
	mustClose(t, db)
	return copyFiles(fs)
}

type silent struct{ pebble.Logger }

func (silent) Infof(string, ...any) {}

func TestADirectoryLastUsedByAReleaseWithoutALedgerOpensAndIsChecked(t *testing.T) {
	crashed, _, closed := stages(t)
	for _, before := range []struct {
		files
		rows int
	}{{files{}, 0}, {crashed, 300}, {closed, 300}} {
		f := runWithoutLedger(t, before.files)
		wantRows(t, f, before.rows+200)
		wantRefusal(t, f.without("*.log"), "is missing")
		wantRefusal(t, f.edited("*.log", flip(20_000)), "is corrupt")
	}
}

func TestACorruptTableIsFatalWithAShortError(t *testing.T) {
	_, _, closed := stages(t)
	fatal := make(chan error, 1)
	f := closed.edited("*.sst", func(b []byte) []byte { b[10] ^= 0x55; return b })
	engine := openPebble(t, f.disk(t), func(err error) { fatal <- err })
	_, _, readErr := engine.Get([]byte("row000100"))
	for _, err := range []error{<-fatal, readErr} {
		if line := fmt.Sprint(err); !errors.Is(err, store.ErrDamaged) || !strings.Contains(line, f.newest("*.sst")) ||
			strings.Contains(line, "\n") || len(line) > 400 {
			t.Errorf("got %q, want one short line that names the table", line)
		}
	}
	_ = engine.Close() // The engine has failed; Close only has to return.
}

func TestAFullDiskDuringCloseIsFatalAndLosesNothing(t *testing.T) {
	fs, fatal := vfs.NewMem(), make(chan error, 1)
	full := &fault{err: syscall.ENOSPC, match: func(op errorfs.Op) bool { return isTable(op) && op.Kind == errorfs.OpCreate }}
	engine := openPebble(t, errorfs.Wrap(fs, full), func(err error) { fatal <- err })
	commitRows(t, engine, 0, 10, 10)
	full.on.Store(true)
	if err := engine.Close(); !errors.Is(err, syscall.ENOSPC) || !errors.Is(<-fatal, syscall.ENOSPC) {
		t.Errorf("close: %v", err)
	}
	wantRows(t, copyFiles(fs), 10)
	wantRefusal(t, copyFiles(fs).without("*.log"), "is missing")
}

// TestNoCrashIsTakenForDamage cuts the power before every disk operation of a first start, of commits that rotate and recycle
// logs, of clean stops, and of starts after a stop and after a crash.
func TestNoCrashIsTakenForDamage(t *testing.T) {
	testtier.Slow(t)
	withAndWithoutKey(t, crashDuringStartsAndStops)
}

func crashDuringStartsAndStops(t *testing.T, key []byte) {
	type image struct {
		fs   *vfs.MemFS
		rows int
		op   string
	}
	var (
		mu     sync.Mutex
		images []image
		rows   int
		rng    = rand.New(rand.NewPCG(3, 3))
	)
	film := func(fs *vfs.MemFS) vfs.FS {
		return errorfs.Wrap(&cloneable{fs, &mu}, errorfs.InjectorFunc(func(op errorfs.Op) error {
			mu.Lock()
			defer mu.Unlock()
			if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
				clone := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * rng.IntN(3), RNG: rng})
				images = append(images, image{clone, rows, fmt.Sprintf("operation %v on %s", op.Kind, op.Path)})
			}
			return nil
		}))
	}
	fs := vfs.NewCrashableMem()
	for run := range 3 {
		engine := openWithKey(t, film(fs), key, nil)
		for range testtier.Size(4, 8) {
			write(t, engine, func(b store.Batch) { b.Set([]byte("filler"), bytes.Repeat([]byte{'f'}, 12_000)) })
			commitRows(t, engine, rows, rows+1, 9_000)
			engine.RecordSynced()
			mu.Lock()
			rows++
			mu.Unlock()
		}
		mu.Lock()
		crashed := fs.CrashClone(vfs.CrashCloneCfg{})
		mu.Unlock()
		mustClose(t, engine)
		if run == 1 {
			fs = crashed
		}
	}
	for _, image := range images {
		options := store.Options{CacheBytes: 1 << 20, MemTableBytes: smallMemTable, FS: image.fs, EncryptionKey: key}
		engine, err := store.OpenPebble("data", options)
		if err != nil {
			t.Errorf("crash before %s: %v", image.op, err)
			continue
		}
		if got := len(contents(t, engine, []byte("row"), nil)); got < image.rows {
			t.Errorf("crash before %s: %d rows, want at least %d", image.op, got, image.rows)
		}
		mustClose(t, engine)
	}
}
