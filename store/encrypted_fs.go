package store

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// encryptedFS is a file system that encrypts the content of every file except the ledger. The ledger holds only file numbers and
// lengths, and is overwritten in place, which would reuse a keystream. See encrypted_file.go for the format.
type encryptedFS struct {
	vfs.FS
	key []byte
}

// encrypted wraps fsys if the options have an encryption key.
func (o *Options) encrypted(fsys vfs.FS) vfs.FS {
	if o.EncryptionKey == nil {
		return fsys
	}
	return &encryptedFS{fsys, o.EncryptionKey}
}

func (fs *encryptedFS) Unwrap() vfs.FS { return fs.FS }

func (fs *encryptedFS) isLedger(name string) bool {
	return strings.HasPrefix(fs.PathBase(name), ledgerFile)
}

func (fs *encryptedFS) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := fs.FS.Create(name, category)
	if err != nil || fs.isLedger(name) {
		return file, err
	}
	return fs.begin(name, file)
}

// ReuseForWrite recycles a log's disk blocks, because overwriting them is faster to sync than growing a new file. The file gets a
// new header and therefore a new key, so no keystream is used twice. Its old content then reads as noise, which Pebble and the
// checker ignore as they do the old records of an unencrypted log.
func (fs *encryptedFS) ReuseForWrite(oldName, newName string, category vfs.DiskWriteCategory) (vfs.File, error) {
	file, err := fs.FS.ReuseForWrite(oldName, newName, category)
	if err != nil {
		return nil, err
	}
	return fs.begin(newName, file)
}

// begin writes a new header at the start of a file. It closes the file if it fails.
func (fs *encryptedFS) begin(name string, file vfs.File) (vfs.File, error) {
	encrypted, err := beginEncryptedFile(file, fs.key)
	// Logs and manifests are read after a crash even if they were never synced. With the header durable before any content, content
	// behind an invalid header is always damage.
	if kind, _ := parseFileName(fs.PathBase(name)); err == nil && (kind == logFile || kind == manifestFile) {
		err = file.SyncData()
	}
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return encrypted, nil
}

func (fs *encryptedFS) Open(name string, options ...vfs.OpenOption) (vfs.File, error) {
	file, err := fs.FS.Open(name, options...)
	if err != nil || fs.isLedger(name) {
		return file, err
	}
	encrypted, err := openEncryptedFile(file, fs.key)
	if err != nil {
		return nil, errors.Join(err, file.Close())
	}
	return encrypted, nil
}

// OpenReadWrite opens only the ledger. Pebble needs it only for a cache of remote storage, which is not used.
func (fs *encryptedFS) OpenReadWrite(name string, category vfs.DiskWriteCategory, options ...vfs.OpenOption) (vfs.File, error) {
	if fs.isLedger(name) {
		return fs.FS.OpenReadWrite(name, category, options...)
	}
	return nil, fmt.Errorf("open %s: %w", name, errOverwrite)
}

func (fs *encryptedFS) Stat(name string) (vfs.FileInfo, error) {
	info, err := fs.FS.Stat(name)
	if err != nil || info.IsDir() || fs.isLedger(name) {
		return info, err
	}
	return contentInfo{info}, nil
}

// hasEncryptionMagic reports whether an undecrypted file begins like an encrypted one.
func hasEncryptionMagic(file io.ReaderAt) bool {
	start := make([]byte, len(encryptionMagic))
	n, _ := file.ReadAt(start, 0) // whoever reads the file next reports the error
	return string(start[:n]) == encryptionMagic
}
