package store

import (
	"bytes"
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"io"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// An encrypted file is a header followed by the content in AES-256-CTR, with the counter starting at zero:
//
//	magic (16) nonce (32) check (16) zeros (448)
//
// HKDF-SHA256 derives the file's key and the check from the store's key and the random nonce. The key does not depend on the
// file's name, so a file can be renamed or linked. The header fills one sector, so that it is written atomically and the content
// keeps its alignment to sectors.
//
// A file that ends within its header is empty. The content is not authenticated: Pebble's checksums detect damage, but not
// deliberate changes.
const (
	// EncryptionKeyBytes is the length of Options.EncryptionKey.
	EncryptionKeyBytes = 32

	encryptionMagic = "carillon-aes-v1\n"
	nonceBytes      = 32
	checkBytes      = 16
	fileHeaderBytes = sectorBytes
)

var errOverwrite = errors.New("an encrypted file can only be written once, from start to end")

// encryptedFile is a file whose offsets and size refer to its content. ReadAt is safe for concurrent use.
type encryptedFile struct {
	vfs.File
	block cipher.Block
	// badHeader is set if the file has content, and its header is damaged or was made with another key.
	badHeader  bool
	readOffset int64
	// writer is the keystream at the end of the written content. It is nil if the file was opened for reading.
	writer cipher.Stream
	// writeErr is permanent, because the keystream is ahead of the file after a failed write.
	writeErr error
}

// deriveFileKey returns the cipher of the file with this nonce, and the used part of its header.
func deriveFileKey(storeKey, nonce []byte) (block cipher.Block, header []byte, err error) {
	derived, err := hkdf.Key(sha256.New, storeKey, nonce, "carillon store file", EncryptionKeyBytes+checkBytes)
	if err != nil {
		return nil, nil, err
	}
	block, err = aes.NewCipher(derived[:EncryptionKeyBytes])
	return block, append(append([]byte(encryptionMagic), nonce...), derived[EncryptionKeyBytes:]...), err
}

// beginEncryptedFile writes a header with a new nonce to a file that is positioned at its start.
func beginEncryptedFile(file vfs.File, storeKey []byte) (*encryptedFile, error) {
	nonce := make([]byte, nonceBytes)
	_, _ = rand.Read(nonce) // it never fails
	block, header, err := deriveFileKey(storeKey, nonce)
	if err != nil {
		return nil, err
	}
	if _, err := file.Write(append(header, make([]byte, fileHeaderBytes-len(header))...)); err != nil {
		return nil, err
	}
	f := &encryptedFile{File: file, block: block}
	f.writer = f.keystream(0)
	return f, nil
}

// openEncryptedFile reads a file's header. A bad header is not an error, because the file may be an obsolete log. A wrong nonce
// makes the content read as noise, which fails Pebble's checksums like any other damage.
func openEncryptedFile(file vfs.File, storeKey []byte) (*encryptedFile, error) {
	start := make([]byte, fileHeaderBytes+1)
	n, err := file.ReadAt(start, 0)
	if err != nil && !errors.Is(err, io.EOF) {
		return nil, err
	}
	block, header, err := deriveFileKey(storeKey, start[len(encryptionMagic):][:nonceBytes])
	if err != nil {
		return nil, err
	}
	badHeader := n > fileHeaderBytes && !bytes.HasPrefix(start, header)
	return &encryptedFile{File: file, block: block, badHeader: badHeader, writeErr: errOverwrite}, nil
}

// keystream returns the file's keystream from an offset of the content.
func (f *encryptedFile) keystream(offset int64) cipher.Stream {
	counter := make([]byte, aes.BlockSize)
	binary.BigEndian.PutUint64(counter[8:], uint64(offset/aes.BlockSize))
	stream := cipher.NewCTR(f.block, counter)
	skipped := counter[:offset%aes.BlockSize] // the stream has copied the counter
	stream.XORKeyStream(skipped, skipped)
	return stream
}

// stored returns the bytes on disk that were decrypted to content at offset.
func (f *encryptedFile) stored(content []byte, offset int64) []byte {
	stored := make([]byte, len(content))
	f.keystream(offset).XORKeyStream(stored, content)
	return stored
}

func (f *encryptedFile) ReadAt(p []byte, offset int64) (int, error) {
	n, err := f.File.ReadAt(p, offset+fileHeaderBytes)
	f.keystream(offset).XORKeyStream(p[:n], p[:n])
	return n, err
}

func (f *encryptedFile) Read(p []byte) (int, error) {
	n, err := f.ReadAt(p, f.readOffset)
	f.readOffset += int64(n)
	if n > 0 && errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

// Write encrypts p in place, which vfs.File allows.
func (f *encryptedFile) Write(p []byte) (n int, err error) {
	if f.writeErr == nil {
		f.writer.XORKeyStream(p, p)
		n, f.writeErr = f.File.Write(p)
	}
	return n, f.writeErr
}

func (f *encryptedFile) WriteAt([]byte, int64) (int, error) { return 0, errOverwrite }

func (f *encryptedFile) Preallocate(offset, length int64) error {
	return f.File.Preallocate(offset+fileHeaderBytes, length)
}

func (f *encryptedFile) Prefetch(offset, length int64) error {
	return f.File.Prefetch(offset+fileHeaderBytes, length)
}

func (f *encryptedFile) SyncTo(length int64) (fullSync bool, err error) {
	return f.File.SyncTo(length + fileHeaderBytes)
}

func (f *encryptedFile) Stat() (vfs.FileInfo, error) {
	info, err := f.File.Stat()
	if err != nil {
		return nil, err
	}
	return contentInfo{info}, nil
}

// contentInfo describes an encrypted file without its header.
type contentInfo struct{ vfs.FileInfo }

func (i contentInfo) Size() int64 { return max(0, i.FileInfo.Size()-fileHeaderBytes) }
