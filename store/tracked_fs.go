package store

import (
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// trackedFS is a file system that reports to a tracker how much of each log and manifest is synced. It also makes a failed
// write or sync of one of them, or of the directory, fatal at once: Pebble would panic at some later call.
type trackedFS struct {
	vfs.FS
	tracker *tracker
}

func (fs *trackedFS) Unwrap() vfs.FS { return fs.FS }

func (fs *trackedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	// Pebble syncs the directory only after it has created both a manifest and the marker that names it. A file system that
	// reorders the two could keep the marker alone after a power failure.
	if strings.HasPrefix(fs.PathBase(name), "marker.manifest.") {
		if err := syncDir(fs.FS, fs.PathDir(name)); err != nil {
			return nil, err
		}
	}
	file, err := fs.FS.Create(name, category)
	if err != nil {
		return nil, err
	}
	return fs.track(name, file), nil
}

func (fs *trackedFS) ReuseForWrite(oldName, newName string, category vfs.DiskWriteCategory) (vfs.File, error) {
	fs.untrack(oldName)
	file, err := fs.FS.ReuseForWrite(oldName, newName, category)
	if err != nil {
		return nil, err
	}
	return fs.track(newName, file), nil
}

func (fs *trackedFS) Remove(name string) error {
	fs.untrack(name)
	return fs.FS.Remove(name)
}

func (fs *trackedFS) OpenDir(name string) (vfs.File, error) {
	dir, err := fs.FS.OpenDir(name)
	if err != nil {
		return nil, err
	}
	return &trackedFile{File: dir, tracker: fs.tracker}, nil
}

func (fs *trackedFS) track(name string, file vfs.File) vfs.File {
	kind, number := parseFileName(fs.PathBase(name))
	if kind != logFile && kind != manifestFile {
		return file
	}
	tracked := &trackedFile{File: file, kind: kind, tracker: fs.tracker}
	fs.tracker.add(number, tracked)
	return tracked
}

func (fs *trackedFS) untrack(name string) {
	if kind, number := parseFileName(fs.PathBase(name)); kind == logFile || kind == manifestFile {
		fs.tracker.remove(number)
	}
}

// trackedFile is a file that Pebble writes from its start, or a directory.
type trackedFile struct {
	vfs.File
	kind            fileKind
	tracker         *tracker
	written, synced atomic.Int64
}

func (f *trackedFile) Write(p []byte) (int, error) {
	n, err := f.File.Write(p)
	f.written.Add(int64(n))
	return n, f.check(err)
}

func (f *trackedFile) Sync() error     { return f.sync(f.File.Sync) }
func (f *trackedFile) SyncData() error { return f.sync(f.File.SyncData) }
func (f *trackedFile) Close() error    { return f.check(f.File.Close()) }

func (f *trackedFile) sync(sync func() error) error {
	written := f.written.Load()
	if err := sync(); err != nil {
		return f.check(err)
	}
	f.synced.Store(written)
	if f.kind == manifestFile {
		f.tracker.record() // before Pebble deletes the files that the edit makes obsolete
	}
	return nil
}

func (f *trackedFile) check(err error) error {
	if err != nil {
		f.tracker.fatal(fmt.Errorf("write store: %w", err))
	}
	return err
}
