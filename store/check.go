package store

import (
	"encoding/binary"
	"errors"
	"io/fs"
	"log/slog"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// checker finds, without writing, the damage that Pebble would overlook when it opens a directory. Pebble would then go on
// without the affected rows and delete the files that it no longer knows.
type checker struct {
	fs  vfs.FS
	dir string
	// log receives what is worth reporting about a directory that can be opened.
	log    *slog.Logger
	files  listing
	ledger ledgerEntry
}

// checkFiles checks the directory's markers, manifest and logs. exists is false if no database has been completely created.
func checkFiles(fsys vfs.FS, dir string, log *slog.Logger) (exists bool, err error) {
	c := &checker{fs: fsys, dir: dir, log: log}
	if c.files, err = listFiles(fsys, dir); errors.Is(err, fs.ErrNotExist) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	if c.ledger, err = readLedger(fsys, dir); errors.Is(err, errLedgerUnreadable) {
		log.Warn("the record of synced files is unreadable, so a missing or truncated write-ahead log may go unnoticed at this start",
			"file", fsys.PathJoin(dir, ledgerFile))
	} else if err != nil {
		return false, err
	}
	if exists, err = c.exists(); err != nil || !exists {
		return false, err
	}
	manifest, err := c.currentManifest()
	if err != nil {
		return true, err
	}
	firstLog, err := c.checkManifest(manifest)
	if err != nil {
		return true, err
	}
	return true, c.checkLogs(firstLog, manifest)
}

// exists reports whether the directory has a file that appears only when the creation of a database is complete.
func (c *checker) exists() (bool, error) {
	if c.ledger.Sequence > 0 || len(c.files[optionsFile]) > 0 || len(c.files[tableFile]) > 0 {
		return true, nil
	}
	for _, number := range c.files[logFile] {
		if info, err := c.fs.Stat(c.path(logFile, number)); err != nil || info.Size() > 0 {
			return err == nil, err
		}
	}
	return false, nil
}

// currentManifest returns the number of the manifest that the markers name.
func (c *checker) currentManifest() (uint64, error) {
	desc, err := pebble.Peek(c.dir, c.fs)
	switch {
	case err != nil:
		return 0, classify(err)
	case !desc.Exists:
		return 0, damaged("the file marker.manifest.* is missing")
	case desc.FormatMajorVersion == pebble.FormatDefault:
		return 0, damaged("the file marker.format-version.* is missing")
	case desc.OptionsFilename == "":
		return 0, damaged("the file OPTIONS-* is missing")
	}
	_, number := parseFileName(c.fs.PathBase(desc.ManifestFilename))
	if number < c.ledger.Manifest.Number {
		return 0, damaged("the file marker.manifest.* points to %s, which was superseded by %s",
			fileName(manifestFile, number), fileName(manifestFile, c.ledger.Manifest.Number))
	}
	return number, nil
}

// checkManifest returns the lowest number that a log with unflushed rows can have.
func (c *checker) checkManifest(number uint64) (firstLog uint64, err error) {
	// A manifest has its first record before a marker names it.
	synced := int64(1)
	if number == c.ledger.Manifest.Number {
		synced = c.ledger.Manifest.Bytes
	}
	_, err = c.scan(manifestFile, number, synced, func(edit []byte) { firstLog = max(firstLog, firstUnflushedLog(edit)) })
	return firstLog, err
}

// firstUnflushedLog returns the log number in a record of the manifest, or 0 if it has none. A record is a series of tagged
// fields, and only the comparer's name can precede this one.
func firstUnflushedLog(edit []byte) uint64 {
	const comparerTag, logNumberTag = 1, 2
	if len(edit) > 0 && edit[0] == comparerTag {
		length, n := binary.Uvarint(edit[1:])
		if n <= 0 || length > uint64(len(edit)-1-n) {
			return 0
		}
		edit = edit[1+n+int(length):]
	}
	if len(edit) == 0 || edit[0] != logNumberTag {
		return 0
	}
	number, _ := binary.Uvarint(edit[1:])
	return number
}

// checkLogs checks the logs from firstLog on, which Pebble will replay.
func (c *checker) checkLogs(firstLog, manifest uint64) error {
	if c.ledger.ClosedRun == c.files.newest(optionsFile) {
		return nil
	}
	synced := map[uint64]int64{}
	numbers := slices.Clone(c.files[logFile])
	for _, log := range c.ledger.Logs {
		synced[log.Number], numbers = log.Bytes, append(numbers, log.Number)
	}
	slices.Sort(numbers)
	for _, number := range slices.Compact(numbers) {
		if number < firstLog {
			continue
		}
		result, err := c.scan(logFile, number, synced[number], nil)
		if err != nil {
			return err
		}
		if result.partial {
			c.log.Warn("dropping the incomplete end of the write-ahead log; this is expected after a crash during a write",
				"file", c.path(logFile, number), "offset", result.validBytes)
		}
	}
	if manifest > c.files.newest(optionsFile) {
		return nil // An interrupted start may have flushed and removed the old logs before it created a new one.
	}
	// This rule needs no ledger. Pebble creates a log just before it writes OPTIONS, and removes it only after a flush.
	if newest := c.files.newest(logFile); newest == 0 || (newest < firstLog && firstLog < c.files.newest(optionsFile)) {
		return damaged("the write-ahead log (*.log) is missing")
	}
	return nil
}

// scan reads a log or manifest, which must be valid for at least its first synced bytes.
func (c *checker) scan(kind fileKind, number uint64, synced int64, onRecord func([]byte)) (scanResult, error) {
	name, logNumber := fileName(kind, number), uint64(0)
	if kind == logFile {
		name, logNumber = "the write-ahead log "+name, number
	}
	file, err := c.fs.Open(c.path(kind, number))
	if errors.Is(err, fs.ErrNotExist) {
		return scanResult{}, damaged("%s is missing", name)
	} else if err != nil {
		return scanResult{}, err
	}
	defer file.Close()
	stored := func(content []byte, _ int64) []byte { return content }
	switch encrypted, ok := file.(*encryptedFile); {
	case ok && encrypted.badHeader:
		return scanResult{}, damaged("%s %s", name, badHeaderText)
	case ok:
		stored = encrypted.stored
	case hasEncryptionMagic(file):
		return scanResult{}, errEncrypted
	}
	result, err := scanRecords(file, logNumber, stored, onRecord)
	if err == nil && (result.damaged || result.readBytes < synced) {
		err = damaged("%s is corrupt or truncated after byte %d", name, result.validBytes)
	}
	return result, err
}

func (c *checker) path(kind fileKind, number uint64) string {
	return c.fs.PathJoin(c.dir, fileName(kind, number))
}
