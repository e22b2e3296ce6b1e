package store_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/carillon-scheduler/carillon/store"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

var (
	testKey  = bytes.Repeat([]byte{1}, store.EncryptionKeyBytes)
	otherKey = bytes.Repeat([]byte{2}, store.EncryptionKeyBytes)
)

const (
	// marker has no repeated parts, so compression leaves its first occurrence in a block intact.
	marker = "Zq7-confidential-Xw93Kp"
	// headerBytes is the length of an encrypted file's header.
	headerBytes = 512
)

func withAndWithoutKey(t *testing.T, test func(t *testing.T, key []byte)) {
	t.Run("unencrypted", func(t *testing.T) { test(t, nil) })
	t.Run("encrypted", func(t *testing.T) { test(t, testKey) })
}

func keyed(fs vfs.FS, key []byte) store.Options {
	options := roomy
	options.FS, options.EncryptionKey = fs, key
	return options
}

// filesWithMarker returns the paths of the files below dir that contain the marker.
func filesWithMarker(fs vfs.FS, dir string) (paths []string) {
	for _, name := range must(fs.List(dir)) {
		path := dir + "/" + name
		if info, err := fs.Stat(path); err == nil && info.IsDir() {
			paths = append(paths, filesWithMarker(fs, path)...)
		} else if file, err := fs.Open(path); err == nil { // Pebble may have removed it
			if bytes.Contains(must(io.ReadAll(file)), []byte(marker)) {
				paths = append(paths, path)
			}
			_ = file.Close()
		}
	}
	return paths
}

func commitMarker(t *testing.T, engine store.Engine) {
	t.Helper()
	b := engine.NewBatch()
	b.Set([]byte(marker), []byte(marker))
	if err := must(engine.Commit(b, true))(); err != nil {
		t.Fatal(err)
	}
}

// beginImport writes the marker to a file of an import that is not installed yet.
func beginImport(t *testing.T, engine *store.Pebble) store.Import {
	engine.SetImportFileBytes(1)
	return importOf(t, engine, "in", "io", "in1="+marker, "in2="+marker)
}

func TestNoFileOfAnEncryptedStoreRevealsItsRows(t *testing.T) {
	withAndWithoutKey(t, func(t *testing.T, key []byte) {
		fs := vfs.NewMem()
		engine := must(store.OpenPebble("data", keyed(fs, key)))
		defer mustClose(t, engine)
		check := func(unencryptedIn string) {
			t.Helper()
			found := strings.Join(filesWithMarker(fs, "data"), " ")
			if key != nil && found != "" || key == nil && !strings.Contains(found, unencryptedIn) {
				t.Errorf("the marker is in %q; without a key it must be in %s, and with one nowhere", found, unencryptedIn)
			}
		}
		commitMarker(t, engine)
		check(".log")
		if err := engine.Sink(false); err != nil {
			t.Fatal(err)
		}
		check(".sst")
		check("MANIFEST")
		snapshot := beginImport(t, engine)
		check(store.ImportDir)
		if err := engine.Install(snapshot); err != nil {
			t.Fatal(err)
		}
		check(".sst")
		want := []string{marker + "=" + marker, "in1=" + marker, "in2=" + marker}
		if got := contents(t, engine, nil, nil); !slices.Equal(got, want) {
			t.Errorf("got rows %q, want %q", got, want)
		}
	})
}

// Rows of one repeated byte would give equal ciphertext at equal offsets if a keystream were used twice.
func TestARecycledLogGetsANewKeystream(t *testing.T) {
	fs := vfs.NewMem()
	var reused atomic.Bool
	watched := errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		reused.CompareAndSwap(false, op.Kind == errorfs.OpReuseForWrite)
		return nil
	}))
	engine := must(store.OpenPebble("data", keyed(watched, testKey)))
	seen := map[string]int{}
	for round := range 8 {
		commitRows(t, engine, 0, 1, 2_000)
		engine.AwaitCleanup()
		f := copyFiles(fs)
		sample := string(f[f.newest("*.log")][headerBytes+1_000:][:32])
		if earlier, ok := seen[sample]; ok {
			t.Errorf("the logs of rounds %d and %d have the same ciphertext", earlier, round)
		}
		seen[sample] = round
		if err := engine.Sink(false); err != nil {
			t.Fatal(err)
		}
		engine.AwaitCleanup()
	}
	mustClose(t, engine)
	if !reused.Load() {
		t.Error("no log was recycled")
	}
}

// crashedStore returns the files of a store with 100 rows in a table and 200 in its log, before and after the ledger has caught up.
func crashedStore(t *testing.T, key []byte) (crashed, crashedLater files) {
	fs := vfs.NewMem()
	engine := must(store.OpenPebble("data", keyed(fs, key)))
	commitRows(t, engine, 0, 100, 300)
	mustClose(t, engine)
	engine = must(store.OpenPebble("data", keyed(fs, key)))
	defer mustClose(t, engine)
	engine.AwaitCleanup()
	before := copyFiles(fs)
	commitRows(t, engine, 100, 300, 300)
	engine.RecordSynced()
	crashedLater = copyFiles(fs)
	return crashedLater.edited("SYNCED", func([]byte) []byte { return before["SYNCED"] }), crashedLater
}

// inspectRows counts a store's rows.
func inspectRows(t *testing.T, fs vfs.FS, key []byte) (rows int, err error) {
	err = store.Inspect("data", keyed(fs, key), func(engine store.Source) error {
		rows = len(contents(t, engine, nil, nil))
		return nil
	})
	return rows, err
}

func zeros(n int) func([]byte) []byte {
	return func(b []byte) []byte { return append(b, make([]byte, n)...) }
}

func TestDamageToAnEncryptedStoreIsRefused(t *testing.T) {
	crashed, crashedLater := crashedStore(t, testKey)
	flipAt := func(at int) func([]byte) []byte { return func(b []byte) []byte { b[at] ^= 0x55; return b } }
	for name, f := range map[string]files{
		"missing log":            crashed.without("*.log"),
		"corrupt log":            crashed.edited("*.log", flip(20_000)),
		"corrupt log nonce":      crashed.edited("*.log", flipAt(20)),
		"zeroed log header":      crashed.edited("*.log", func(b []byte) []byte { clear(b[:headerBytes]); return b }),
		"truncated log":          crashedLater.edited("*.log", cut(1)),
		"log cut in its header":  crashedLater.edited("*.log", func(b []byte) []byte { return b[:30] }),
		"corrupt manifest":       crashed.edited("MANIFEST-*", flip(5)),
		"corrupt manifest nonce": crashed.edited("MANIFEST-*", flipAt(20)),
		"truncated manifest":     crashed.edited("MANIFEST-*", cut(1)),
		"truncated table":        crashed.edited("*.sst", cut(1)),
		"corrupt table nonce":    crashed.edited("*.sst", flipAt(20)),
	} {
		err := store.Inspect("data", keyed(f.disk(t), testKey), func(engine store.Source) error {
			_, _, err := engine.Get([]byte("row000001"))
			return err
		})
		if !errors.Is(err, store.ErrDamaged) {
			t.Errorf("%s: got %v, want damage", name, err)
		}
	}
}

func TestInterruptedWritesToAnEncryptedStoreAreNotDamage(t *testing.T) {
	crashed, _ := crashedStore(t, testKey)
	plain, _ := crashedStore(t, nil)
	converted := plain.edited("MANIFEST-*", zeros(700)).disk(t)
	if err := store.Encrypt(t.Context(), "data", keyed(converted, testKey)); err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		files
		rows int
	}{
		"torn header of a new log":            {crashed.edited("*.log", func(b []byte) []byte { return b[:30] }), 100},
		"incomplete record":                   {crashed.edited("*.log", cut(100)), 299},
		"unwritten end of the log":            {crashed.edited("*.log", zeros(5_000)), 300},
		"unwritten end of the manifest":       {crashed.edited("MANIFEST-*", zeros(32<<10)), 300},
		"unwritten end, encrypted afterwards": {copyFiles(converted), 300},
	} {
		if rows, err := inspectRows(t, c.disk(t), testKey); err != nil || rows != c.rows {
			t.Errorf("%s: got %d rows and %v, want %d rows", name, rows, err, c.rows)
		}
	}
}

func TestAStoreOpensOnlyWithItsKey(t *testing.T) {
	encrypted, _ := crashedStore(t, testKey)
	plain, _ := crashedStore(t, nil)
	for _, c := range []struct {
		files
		key  []byte
		want string
	}{
		{encrypted, nil, "no key was given"},
		{encrypted, otherKey, "not encrypted with this store's key"},
		{plain, testKey, "MANIFEST"},
		{encrypted, testKey[1:], "has 31 bytes, must have 32"},
	} {
		fs := c.disk(t)
		if _, err := store.OpenPebble("data", keyed(fs, c.key)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %q", err, c.want)
		}
		if !maps.EqualFunc(c.files, copyFiles(fs), bytes.Equal) {
			t.Errorf("%s: the files changed", c.want)
		}
	}
}

// unencryptedStore returns a crashed store of 101 rows, with the marker in a table, in a log and in an unfinished import.
func unencryptedStore(t *testing.T) *vfs.MemFS {
	fs := vfs.NewCrashableMem()
	engine := must(store.OpenPebble("data", keyed(fs, nil)))
	defer mustClose(t, engine)
	commitRows(t, engine, 0, 100, 300)
	commitMarker(t, engine)
	if err := engine.Sink(false); err != nil {
		t.Fatal(err)
	}
	commitMarker(t, engine)
	snapshot := beginImport(t, engine)
	engine.AwaitCleanup()
	crashed := fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 100, RNG: rand.New(rand.NewPCG(1, 1))})
	if err := snapshot.Abort(); err != nil {
		t.Fatal(err)
	}
	return crashed
}

func finishEncrypting(t *testing.T, fs vfs.FS, after string) {
	t.Helper()
	if err := store.Encrypt(t.Context(), "data", keyed(fs, testKey)); err != nil {
		t.Fatalf("after %s: %v", after, err)
	}
	if found := filesWithMarker(fs, "data"); len(found) > 0 {
		t.Errorf("after %s: the marker is in %v", after, found)
	}
	if rows, err := inspectRows(t, fs, testKey); err != nil || rows != 101 {
		t.Errorf("after %s: got %d rows and %v, want 101 rows", after, rows, err)
	}
}

func TestEncryptingAStoreResumesAfterACrashAtEveryDiskOperation(t *testing.T) {
	fs, rng := unencryptedStore(t), rand.New(rand.NewPCG(5, 5))
	var mu sync.Mutex
	images := map[string]*vfs.MemFS{}
	filmed := errorfs.Wrap(&cloneable{fs, &mu}, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			name := fmt.Sprintf("a crash before operation %d, on %s", len(images), op.Path)
			images[name] = fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: 50 * rng.IntN(3), RNG: rng})
		}
		return nil
	}))
	if err := store.Encrypt(t.Context(), "data", keyed(filmed, testKey)); err != nil || len(images) < 20 {
		t.Fatalf("%d disk operations, error %v", len(images), err)
	}
	if rows, err := inspectRows(t, fs.CrashClone(vfs.CrashCloneCfg{}), testKey); err != nil || rows != 101 {
		t.Errorf("after a crash at the end: got %d rows and %v", rows, err)
	}
	for name, image := range images {
		finishEncrypting(t, image, name)
	}
}

func TestEncryptingAStoreResumesAfterAFailure(t *testing.T) {
	fs := unencryptedStore(t)
	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	if err := store.Encrypt(cancelled, "data", keyed(fs, testKey)); !errors.Is(err, context.Canceled) {
		t.Errorf("cancelled: %v", err)
	}
	full := &fault{err: syscall.ENOSPC, match: isSync}
	full.on.Store(true)
	if err := store.Encrypt(t.Context(), "data", keyed(errorfs.Wrap(fs, full), testKey)); !errors.Is(err, syscall.ENOSPC) {
		t.Errorf("full disk: %v", err)
	}
	finishEncrypting(t, fs, "a full disk")
	if err := store.Encrypt(t.Context(), "data", keyed(fs, otherKey)); !errors.Is(err, store.ErrDamaged) {
		t.Errorf("another key: %v", err)
	}
	finishEncrypting(t, fs, "an attempt with another key")
}
