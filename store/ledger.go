package store

import (
	"bytes"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"io/fs"
	"runtime"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// Pebble cannot tell that its newest write-ahead log is missing, or that a log or its manifest has lost its end: it takes
// either for a write that a crash interrupted. The ledger is a file beside Pebble's that lists what has been synced.
//
// An entry is written only after what it describes is durable, and it stays true whatever Pebble does later. A ledger that is
// out of date, after a crash or after a run of a release that keeps none, therefore never rejects an intact directory.
//
// The file has two slots that are overwritten in turn, so that an update costs one sync, needs no free space, and leaves the
// previous entry intact if it is torn. A slot is a CRC-32C of the rest of the slot, then JSON padded with spaces.
const (
	ledgerFile      = "SYNCED"
	ledgerSlotBytes = 4096
	// ledgerLogs is the most logs that an entry lists, so that it fits its slot. Pebble keeps fewer than ten.
	ledgerLogs = 48
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)

	errLedgerUnreadable = errors.New("the record of synced files has no copy with a valid checksum")
)

// ledgerEntry is what a directory must hold at least.
type ledgerEntry struct {
	// Sequence orders the two slots.
	Sequence uint64 `json:"sequence"`
	// Manifest is required unless a newer one has replaced it.
	Manifest syncedFile `json:"manifest"`
	// Logs are required unless the manifest says that they have been flushed.
	Logs []syncedFile `json:"logs,omitempty"`
	// ClosedRun is set by a clean close, after which no log holds any rows. It is the number of the OPTIONS file, which Pebble
	// replaces whenever it opens the database.
	ClosedRun uint64 `json:"closed_run,omitempty"`
}

// syncedFile is a file's number and how many of its bytes are durable.
type syncedFile struct {
	Number uint64 `json:"number"`
	Bytes  int64  `json:"bytes"`
}

func (e ledgerEntry) encode() []byte {
	text, _ := json.Marshal(e) // numbers always encode
	slot := bytes.Repeat([]byte{' '}, ledgerSlotBytes)
	copy(slot[crc32.Size:], text)
	binary.LittleEndian.PutUint32(slot, crc32.Checksum(slot[crc32.Size:], castagnoli))
	return slot
}

// readLedger returns the newest valid entry. A directory without a ledger has the zero entry, which requires nothing.
func readLedger(fsys vfs.FS, dir string) (newest ledgerEntry, err error) {
	file, err := fsys.Open(fsys.PathJoin(dir, ledgerFile))
	if errors.Is(err, fs.ErrNotExist) {
		return newest, nil
	} else if err != nil {
		return newest, err
	}
	defer file.Close()
	slots, err := io.ReadAll(io.LimitReader(file, 2*ledgerSlotBytes))
	if err != nil {
		return newest, err
	}
	for ; len(slots) >= ledgerSlotBytes; slots = slots[ledgerSlotBytes:] {
		var entry ledgerEntry
		text := slots[crc32.Size:ledgerSlotBytes]
		if binary.LittleEndian.Uint32(slots) == crc32.Checksum(text, castagnoli) && json.Unmarshal(text, &entry) == nil &&
			entry.Sequence > newest.Sequence {
			newest = entry
		}
	}
	if newest.Sequence == 0 {
		return newest, errLedgerUnreadable
	}
	return newest, nil
}

// ledger writes the ledger file. It is not safe for concurrent use.
type ledger struct {
	file vfs.File
	last ledgerEntry
}

// createLedger atomically replaces the directory's ledger with one that holds first.
func createLedger(fsys vfs.FS, dir string, first ledgerEntry) (_ *ledger, err error) {
	path := fsys.PathJoin(dir, ledgerFile)
	file, err := fsys.Create(path+".new", vfs.WriteCategoryUnspecified)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil && file != nil {
			_ = file.Close() // the first error is the one to report
		}
	}()
	first.Sequence = 1
	if _, err := file.Write(bytes.Repeat(first.encode(), 2)); err != nil {
		return nil, err
	}
	if err := file.Sync(); err != nil {
		return nil, err
	}
	if file, err = renameOpenFile(fsys, file, path+".new", path); err != nil {
		return nil, err
	}
	return &ledger{file, first}, syncDir(fsys, dir)
}

// renameOpenFile renames a file that is open for writing. It returns the handle to use from then on, which may be nil after an
// error. Windows cannot rename an open file. Elsewhere the handle is kept, because Pebble does not report the stalls of a file
// that was reopened.
func renameOpenFile(fsys vfs.FS, file vfs.File, from, to string) (vfs.File, error) {
	if runtime.GOOS != "windows" {
		return file, fsys.Rename(from, to)
	}
	if err := file.Close(); err != nil {
		return nil, err
	}
	if err := fsys.Rename(from, to); err != nil {
		return nil, err
	}
	return fsys.OpenReadWrite(to, vfs.WriteCategoryUnspecified)
}

// write makes an entry durable, unless it is the same as the last one.
func (l *ledger) write(entry ledgerEntry) error {
	entry.Sequence = l.last.Sequence
	if bytes.Equal(entry.encode(), l.last.encode()) {
		return nil
	}
	entry.Sequence++
	if _, err := l.file.WriteAt(entry.encode(), int64(entry.Sequence%2)*ledgerSlotBytes); err != nil {
		return fmt.Errorf("write %s: %w", ledgerFile, err)
	}
	if err := l.file.SyncData(); err != nil {
		return fmt.Errorf("sync %s: %w", ledgerFile, err)
	}
	l.last = entry
	return nil
}

func syncDir(fsys vfs.FS, dir string) error {
	file, err := fsys.OpenDir(dir)
	if err != nil {
		return err
	}
	return errors.Join(file.Sync(), file.Close())
}
