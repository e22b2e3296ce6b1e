package store

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// sizedFS is a file system that reports a size.
type sizedFS struct {
	vfs.FS
	total uint64
}

func (fs sizedFS) GetDiskUsage(string) (vfs.DiskUsage, error) {
	return vfs.DiskUsage{TotalBytes: fs.total, AvailBytes: fs.total}, nil
}

// filledVolume is a store with rows of 64 KiB that cannot be compressed.
type filledVolume struct {
	*Pebble
	t *testing.T
}

func volumeKey(i int) []byte { return fmt.Appendf(nil, "row%05d", i) }

func fillVolume(t *testing.T, total uint64, rows int) filledVolume {
	p, err := OpenPebble("db", Options{FS: sizedFS{vfs.NewMem(), total}})
	v := filledVolume{p, t}
	v.must(err)
	t.Cleanup(func() { v.must(p.Close()) })
	value := make([]byte, 64<<10)
	rand.Read(value)
	for i := range rows {
		v.write(func(b Batch) { b.Set(volumeKey(i), value) })
	}
	return v
}

func (v filledVolume) must(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

func (v filledVolume) write(fill func(Batch)) {
	b := v.NewBatch()
	fill(b)
	_, err := v.Commit(b, false)
	v.must(err)
}

func TestWriteAheadLogsFitASmallVolume(t *testing.T) {
	const total = 200 << 20
	v := fillVolume(t, total, 400)
	names, err := v.fs.List("db")
	v.must(err)
	var size int64
	for _, name := range names {
		if info, err := v.fs.Stat("db/" + name); err == nil && strings.HasSuffix(name, ".log") {
			size += info.Size()
		}
	}
	if size > total/20 {
		t.Errorf("the logs take %d of %d bytes", size, total)
	}
}

func TestOnlySmallVolumesScaleBudgets(t *testing.T) {
	for v, want := range map[Volume]uint64{0: 640, 1 << 50: 640, 8 << 30: 640, 8<<30 - 1: 639, 1 << 30: 80, 128 << 20: 10, 1: 10} {
		if got := v.Scale(640); got != want {
			t.Errorf("a volume of %d bytes gets %d, want %d", v, got, want)
		}
	}
}

func TestReclaimFreesDeletedRowsWithoutFurtherWrites(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const rows = 100
		v := fillVolume(t, 1<<30, rows)
		v.must(v.db.Compact(t.Context(), volumeKey(0), volumeKey(rows), false))
		v.write(func(b Batch) {
			for i := 0; i < rows; i += 10 {
				b.DeleteRange(volumeKey(i), volumeKey(i+5))
			}
		})
		v.must(v.flush())
		for _, c := range []struct{ freeBytes, wantRows uint64 }{{1 << 20, rows}, {10 << 20, rows / 2}} {
			for more := true; more; {
				synctest.Wait() // for Pebble's statistics of new tables
				var err error
				more, err = v.Reclaim(t.Context(), c.freeBytes)
				v.must(err)
			}
			if size, err := v.DiskBytes(volumeKey(0), volumeKey(rows)); err != nil || size>>16 != c.wantRows {
				t.Errorf("with %d bytes free, the tables have the size of %d rows, want %d (error: %v)", c.freeBytes, size>>16, c.wantRows, err)
			}
		}
	})
}
