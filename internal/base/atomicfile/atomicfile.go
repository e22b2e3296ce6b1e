// Package atomicfile writes files so that readers, also after a crash or power failure, find either the whole new content or what was
// there before. Every package that saves a file uses it, except store, which writes through Pebble's file system.
//
// The content goes to a temporary file in the same directory, which a crash may leave behind. The functions are safe for concurrent
// use, except for calls of Write with the same path.
package atomicfile

import (
	"crypto/rand"
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"syscall"
)

// Suffix ends the names of temporary files. Data directories and archives rely on it to recognize what a crash has left.
const Suffix = ".tmp"

var uniqueName = regexp.MustCompile(`\.[A-Z2-7]{8}\.tmp$`)

// UniqueName returns a temporary name for path that no other writer uses.
func UniqueName(path string) string { return path + "." + rand.Text()[:8] + Suffix }

// IsUniqueName reports whether a name has the form that UniqueName returns.
func IsUniqueName(name string) bool { return uniqueName.MatchString(name) }

// Write creates or replaces a file. Its temporary name is path+Suffix, so repeated crashes leave at most one.
func Write(path string, content []byte, mode fs.FileMode) error {
	// A leftover would keep its mode if it were reopened.
	if err := os.Remove(path + Suffix); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return write(path, path+Suffix, content, mode, (*File).Commit)
}

// Create writes a file that must not exist yet; see File.CommitNew.
func Create(path string, content []byte, mode fs.FileMode) error {
	if _, err := os.Lstat(path); err == nil { // also if the directory is full or read-only
		return &fs.PathError{Op: "create", Path: path, Err: fs.ErrExist}
	}
	return write(path, UniqueName(path), content, mode, (*File).CommitNew)
}

func write(path, temporary string, content []byte, mode fs.FileMode, commit func(*File) error) error {
	f, err := Begin(path, temporary, mode)
	if err != nil {
		return err
	}
	if _, err := f.Write(content); err != nil {
		return errors.Join(err, f.Discard())
	}
	return commit(f)
}

// File is a file that is being written. Exactly one call of Commit, CommitNew or Discard ends it, and removes the temporary name.
type File struct {
	path      string
	temporary *os.File
}

// Begin starts to write path. It fails with fs.ErrExist if temporary exists, which can therefore serve as a lock.
func Begin(path, temporary string, mode fs.FileMode) (*File, error) {
	file, err := os.OpenFile(temporary, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return nil, err
	}
	return &File{path, file}, nil
}

// Write implements io.Writer.
func (f *File) Write(p []byte) (int, error) { return f.temporary.Write(p) }

// Sync flushes the content early, while the file can still be discarded. Committing does not require it.
func (f *File) Sync() error { return f.temporary.Sync() }

// Commit creates or replaces the file.
func (f *File) Commit() error { return f.commit(os.Rename) }

// CommitNew fails with fs.ErrExist rather than replace a file. On a file system without hard links, a crash may leave the file empty.
func (f *File) CommitNew() error { return f.commit(renameNew) }

func (f *File) commit(rename func(from, to string) error) error {
	err := errors.Join(f.temporary.Sync(), f.temporary.Close())
	if err == nil {
		err = rename(f.temporary.Name(), f.path)
	}
	if err != nil {
		return errors.Join(err, os.Remove(f.temporary.Name()))
	}
	return SyncDir(filepath.Dir(f.path))
}

// Discard leaves the file as it was.
func (f *File) Discard() error {
	return errors.Join(f.temporary.Close(), os.Remove(f.temporary.Name()))
}

func renameNew(from, to string) error {
	if os.Link(from, to) == nil {
		return os.Remove(from)
	}
	// Either the name is taken, or there are no hard links and an empty file must reserve it.
	reserved, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	if err := errors.Join(reserved.Close(), os.Rename(from, to)); err != nil {
		return errors.Join(err, os.Remove(to))
	}
	return nil
}

// Rename durably renames a file or directory within its directory.
func Rename(from, to string) error {
	if err := os.Rename(from, to); err != nil {
		return err
	}
	return SyncDir(filepath.Dir(to))
}

// MkdirAll durably creates a directory and its missing parents.
func MkdirAll(path string, mode fs.FileMode) error {
	parent := filepath.Dir(path)
	if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) || parent == path {
		return err
	}
	if err := MkdirAll(parent, mode); err != nil {
		return err
	}
	if err := os.Mkdir(path, mode); err != nil && !errors.Is(err, fs.ErrExist) {
		return err
	}
	return SyncDir(parent)
}

// SyncDir makes the changes to a directory's entries durable. It does nothing where directories cannot be synced, as on Windows and
// some network volumes.
func SyncDir(path string) error {
	if runtime.GOOS == "windows" {
		return nil
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	if err = dir.Sync(); errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported) {
		err = nil
	}
	return errors.Join(err, dir.Close())
}
