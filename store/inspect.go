package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Inspect opens the database in dir read-only, checks it, and calls read with it. It changes nothing on disk and takes no
// lock: the caller must keep writers away. A directory that is missing or empty, or in which the creation of a database was
// interrupted, is not an error: read is not called. The engine is valid until read returns, and read must not close it.
// Options.OnFatal is not called: every failure is returned.
func Inspect(dir string, options Options, read func(Engine) error) error {
	options.OnFatal = func(error) {}
	if err := options.complete(); err != nil {
		return fmt.Errorf("open store %s: %w", dir, err)
	}
	if options.FS == nil {
		options.FS = vfs.Default
	}
	options.FS = unlockedFS{options.FS}
	p := &Pebble{onFatal: options.OnFatal, memTableBytes: options.MemTableBytes}
	settings := options.pebbleOptions(p)
	settings.ReadOnly = true
	if _, err := options.FS.Stat(dir); errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	var err error
	if p.db, err = pebble.Open(dir, settings); errors.Is(err, pebble.ErrDBDoesNotExist) {
		return nil
	} else if err != nil {
		return fmt.Errorf("open store %s: %w", dir, err)
	}
	return errors.Join(read(p), p.Close())
}

// unlockedFS is a file system whose locks do nothing. Taking Pebble's lock creates or truncates a file.
type unlockedFS struct{ vfs.FS }

func (unlockedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }
