package store

import (
	"bufio"
	"errors"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// tableBufferBytes is the write buffer size for tables. Pebble's own buffer is
	// fixed at 4 KiB, which costs a system call per block.
	tableBufferBytes = 128 << 10
	// compactionWrites is Pebble's name for the tables that a compaction writes, and no flush.
	compactionWrites vfs.DiskWriteCategory = "pebble-compaction"
)

// tableBuffers is a file system that buffers the writes of new tables. Pebble writes a table from start to end, and syncs and
// closes it before it relies on it.
type tableBuffers struct {
	vfs.FS
	// rest is called before each full buffer of a compaction is written.
	rest func()
}

func (fs tableBuffers) Unwrap() vfs.FS { return fs.FS }

func (fs tableBuffers) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	t := bufferedTable{File: f, buffer: bufio.NewWriterSize(f, tableBufferBytes)}
	if category == compactionWrites {
		t.rest = fs.rest
	}
	return t, nil
}

// bufferedTable is a table that is being written. A write that failed fails all that follows it.
type bufferedTable struct {
	vfs.File
	buffer *bufio.Writer
	// rest is nil unless a compaction writes it.
	rest func()
}

func (t bufferedTable) Write(p []byte) (int, error) {
	if t.rest != nil && len(p) > t.buffer.Available() {
		t.rest()
	}
	return t.buffer.Write(p)
}

func (t bufferedTable) Sync() error     { return errors.Join(t.buffer.Flush(), t.File.Sync()) }
func (t bufferedTable) SyncData() error { return errors.Join(t.buffer.Flush(), t.File.SyncData()) }
func (t bufferedTable) Close() error    { return errors.Join(t.buffer.Flush(), t.File.Close()) }

func (t bufferedTable) SyncTo(length int64) (fullSync bool, err error) {
	if err := t.buffer.Flush(); err != nil {
		return false, err
	}
	return t.File.SyncTo(length)
}
