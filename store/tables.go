package store

import (
	"bufio"
	"errors"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// tableBufferBytes is how much of a table goes to the kernel at once. Pebble's own buffer has 4 KiB, and no option: a system call
// for each block.
const tableBufferBytes = 128 << 10

// tableBuffers is a file system that buffers the writes of new tables. Pebble writes a table from start to end, and syncs and
// closes it before it relies on it.
type tableBuffers struct{ vfs.FS }

func (fs tableBuffers) Unwrap() vfs.FS { return fs.FS }

func (fs tableBuffers) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	f, err := fs.FS.Create(name, category)
	if err != nil || !strings.HasSuffix(name, ".sst") {
		return f, err
	}
	return bufferedTable{f, bufio.NewWriterSize(f, tableBufferBytes)}, nil
}

// bufferedTable is a table that is being written. A write that failed fails all that follows it.
type bufferedTable struct {
	vfs.File
	buffer *bufio.Writer
}

func (t bufferedTable) Write(p []byte) (int, error) { return t.buffer.Write(p) }

func (t bufferedTable) Sync() error     { return errors.Join(t.buffer.Flush(), t.File.Sync()) }
func (t bufferedTable) SyncData() error { return errors.Join(t.buffer.Flush(), t.File.SyncData()) }
func (t bufferedTable) Close() error    { return errors.Join(t.buffer.Flush(), t.File.Close()) }

func (t bufferedTable) SyncTo(length int64) (fullSync bool, err error) {
	if err := t.buffer.Flush(); err != nil {
		return false, err
	}
	return t.File.SyncTo(length)
}
