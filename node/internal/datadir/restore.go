package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"slices"
	"strings"
)

// The RESTORE file is the first thing that a restore writes and the last that it removes. It also stays after a failed restore has
// removed its data, because a node would take an empty directory for a new cluster.

var (
	// ErrNotEmpty means that a restore was given a directory that already has content.
	ErrNotEmpty = errors.New("it is not empty")
	// ErrRestoreUnfinished means that a restore into the directory is running, has failed or was interrupted.
	ErrRestoreUnfinished = errors.New("a restore into it has not finished")
)

// BeginRestore creates and locks a directory for a new store, and marks it so that no node starts on it until EndRestore. The
// directory must be missing, be empty, or hold an unfinished restore, which is discarded. Any other is left unchanged.
func BeginRestore(path string) (*Dir, error) {
	d := &Dir{path: path, ident: newIdent().started("")}
	if err := d.beginRestore(); err != nil {
		return nil, errors.Join(fmt.Errorf("restore into %s: %w", path, err), d.Close())
	}
	return d, nil
}

func (d *Dir) beginRestore() error {
	// The first check avoids leaving a lock file in a directory that is refused. Only the second is safe from other processes.
	if _, err := d.restoredFiles(); err != nil {
		return err
	}
	if err := d.createAndLock(); err != nil {
		return err
	}
	if err := d.DiscardRestore(); err != nil {
		return err
	}
	if err := d.writeFile(restoreFile, []byte("carillon backup restore has begun here and has not finished\n")); err != nil {
		return err
	}
	return d.WritePID()
}

// restoredFiles returns the names of what an unfinished restore has written. It returns ErrNotEmpty if there is anything else.
func (d *Dir) restoredFiles() (names []string, err error) {
	entries, err := os.ReadDir(d.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	begun := isFile(d.file(restoreFile))
	for _, entry := range entries {
		switch name := strings.TrimSuffix(entry.Name(), ".tmp"); {
		case name == lockFile, name == restoreFile, name == "lost+found":
		case begun && isWrittenByRestore(name):
			names = append(names, entry.Name())
		default:
			return nil, fmt.Errorf("%w (it contains %q); give a new or empty directory", ErrNotEmpty, entry.Name())
		}
	}
	return names, nil
}

func isWrittenByRestore(name string) bool {
	return slices.Contains([]string{formatFile, identFile, dataKeyFile, authModeFile, etcdDir, pebbleDir}, name) ||
		strings.HasPrefix(name, "AUDIT-")
}

// DiscardRestore removes the data of an unfinished restore, whose databases must be closed. The mark stays.
func (d *Dir) DiscardRestore() error {
	names, err := d.restoredFiles()
	for _, name := range names {
		err = errors.Join(err, os.RemoveAll(d.file(name)))
	}
	return err
}

// EndRestore durably removes the mark that BeginRestore set.
func (d *Dir) EndRestore() error {
	if err := os.Remove(d.file(restoreFile)); err != nil {
		return err
	}
	return syncDir(d.path)
}

func (d *Dir) refuseUnfinishedRestore() error {
	if !isFile(d.file(restoreFile)) {
		return nil
	}
	return fmt.Errorf("%w; run 'carillon backup restore' again, or delete the directory to start an empty cluster", ErrRestoreUnfinished)
}
