package datadir

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/base/atomicfile"
)

// The RESTORE file is the first thing that a restore writes and the last that it removes. It also stays after a failed restore has
// removed its data, because a node would take an empty directory for a new cluster. After its first line it may have a note,
// in which a restore that can be resumed records its source and its progress.
const restoreMark = "carillon backup restore has begun here and has not finished\n"

var (
	// ErrNotEmpty means that a restore was given a directory that already has content.
	ErrNotEmpty = errors.New("it is not empty")
	// ErrRestoreUnfinished means that a restore into the directory is running, has failed or was interrupted.
	ErrRestoreUnfinished = errors.New("a restore into it has not finished")
)

// BeginRestore creates and locks a directory for a new store, and marks it so that no node starts on it until EndRestore. The
// directory must be missing, be empty, or hold an unfinished restore. Any other is left unchanged. If resumes accepts the note of an
// unfinished restore, its shards and data key are kept, and otherwise it is discarded.
func BeginRestore(path string, resumes func(note []byte) bool) (*Dir, error) {
	d := &Dir{path: path, ident: newIdent().started("")}
	if err := d.beginRestore(resumes); err != nil {
		return nil, errors.Join(fmt.Errorf("restore into %s: %w", path, err), d.Close())
	}
	return d, nil
}

func (d *Dir) beginRestore(resumes func(note []byte) bool) error {
	// The first check avoids leaving a lock file in a directory that is refused. Only the second is safe from other processes.
	if _, err := d.restoredFiles(); err != nil {
		return err
	}
	if err := d.createAndLock(); err != nil {
		return err
	}
	if _, err := d.restoredFiles(); err != nil {
		return err
	}
	prepare := d.DiscardRestore
	if note := ReadRestoreNote(d.path); len(note) > 0 && resumes(note) {
		prepare = d.resumeRestore
	}
	if err := prepare(); err != nil {
		return err
	}
	return d.WritePID()
}

func (d *Dir) resumeRestore() error {
	if err := d.removeRestored(formatFile, dataKeyFile, pebbleDir, replayDir); err != nil || !isFile(d.file(formatFile)) {
		return err
	}
	return d.checkFormat()
}

// ReadRestoreNote returns the note of the unfinished restore in a directory, or nil. It takes no lock.
func ReadRestoreNote(path string) []byte {
	content, _ := os.ReadFile(filepath.Join(path, restoreFile)) // without its note, a restore starts again
	_, note, _ := bytes.Cut(content, []byte("\n"))
	return note
}

// SaveRestoreNote durably replaces the note of the running restore.
func (d *Dir) SaveRestoreNote(note []byte) error {
	return d.writeFile(restoreFile, append([]byte(restoreMark), note...))
}

// SaveDataKey saves the key that Unlock has generated, so that a resumed restore can read what this one writes.
func (d *Dir) SaveDataKey() error { return d.saveDataKey(d.encryption) }

// ReplayDir returns the directory of a store that exists only during a restore.
func (d *Dir) ReplayDir() string { return d.file(replayDir) }

// restoredFiles returns the names of what an unfinished restore has written. It returns ErrNotEmpty if there is anything else.
func (d *Dir) restoredFiles() (names []string, err error) {
	entries, err := os.ReadDir(d.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	begun := isFile(d.file(restoreFile))
	for _, entry := range entries {
		switch name := strings.TrimSuffix(entry.Name(), atomicfile.Suffix); {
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
	return slices.Contains([]string{formatFile, identFile, dataKeyFile, authModeFile, etcdDir, pebbleDir, replayDir}, name) ||
		strings.HasPrefix(name, "AUDIT-")
}

// DiscardRestore removes the data of an unfinished restore, whose databases must be closed. The mark stays.
func (d *Dir) DiscardRestore() error {
	// The note goes first, because it describes the data. A full disk may have no room for the new mark until the data is gone.
	if err := os.Truncate(d.file(restoreFile), 0); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return errors.Join(d.removeRestored(), d.SaveRestoreNote(nil))
}

func (d *Dir) removeRestored(except ...string) error {
	names, err := d.restoredFiles()
	for _, name := range names {
		if !slices.Contains(except, name) {
			err = errors.Join(err, os.RemoveAll(d.file(name)))
		}
	}
	return err
}

// EndRestore removes ReplayDir, and then durably removes the mark that BeginRestore set.
func (d *Dir) EndRestore() error {
	if err := d.SaveRestoreNote(nil); err != nil {
		return err
	}
	if err := os.RemoveAll(d.ReplayDir()); err != nil {
		return err
	}
	if err := os.Remove(d.file(restoreFile)); err != nil {
		return err
	}
	return atomicfile.SyncDir(d.path)
}

func (d *Dir) refuseUnfinishedRestore() error {
	if !isFile(d.file(restoreFile)) {
		return nil
	}
	return fmt.Errorf("%w; run 'carillon backup restore' again, or delete the directory to start an empty cluster", ErrRestoreUnfinished)
}
