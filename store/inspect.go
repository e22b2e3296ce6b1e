package store

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"strings"
	"syscall"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Inspect opens the database in dir read-only, checks it, and calls read with its rows, which are valid until read returns. It changes
// nothing on disk and takes no lock: the caller must keep writers away. A directory that is missing or empty, or in which the creation of
// a database was interrupted, is not an error: it has no rows. Options.OnFatal is not called: every failure is returned, and one that
// damage caused wraps ErrDamaged.
func Inspect(dir string, options Options, read func(Source) error) error {
	if err := options.complete(); err != nil {
		return fmt.Errorf("open store %s: %w", dir, err)
	}
	// An incomplete end of the log is reported by OpenPebble, which drops it.
	p, err := openReadOnly(dir, options, slog.New(slog.DiscardHandler))
	if err != nil {
		return fmt.Errorf("open store %s: %w", dir, err)
	} else if p == nil {
		return read(OpenMemory())
	}
	err = cmp.Or(read(p), p.Close())
	if failure := p.failed(); failure != nil {
		return fmt.Errorf("open store %s: %w", dir, failure)
	}
	return err
}

// checkDatabase makes Inspect's checks before the database is opened for writing, and logs what the opening will drop.
func checkDatabase(dir string, options Options) error {
	p, err := openReadOnly(dir, options, options.Logger)
	if p == nil {
		return err
	}
	return cmp.Or(p.Close(), p.failed())
}

// openReadOnly checks and opens the database in dir. It returns nil if there is none. log receives the check's warnings.
func openReadOnly(dir string, options Options, log *slog.Logger) (*Pebble, error) {
	options.OnFatal = func(error) {}
	options.FS = unlockedFS{options.encrypted(cmp.Or(options.FS, vfs.Default))}
	if exists, err := checkFiles(options.FS, dir, log); err != nil || !exists {
		return nil, err
	}
	p := newPebble(options)
	settings := options.pebbleOptions(p)
	settings.ReadOnly = true
	var err error
	if p.db, err = pebble.Open(dir, settings); err != nil {
		return nil, classify(err)
	}
	return p, nil
}

// classify marks an error from reading a database as damage, unless the operating system refused an operation or the
// database has the format of another release.
func classify(err error) error {
	var errno syscall.Errno
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return damaged("a table (*.sst) is missing: %w", err)
	case errors.As(err, &errno), strings.Contains(err.Error(), "format major version"):
		return oneLine{err}
	}
	return damaged("%w", err)
}

// unlockedFS is a file system whose locks do nothing. Taking Pebble's lock creates or truncates a file.
type unlockedFS struct{ vfs.FS }

func (unlockedFS) Lock(string) (io.Closer, error) { return io.NopCloser(nil), nil }
