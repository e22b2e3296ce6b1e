package archive

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"io"
	"io/fs"

	"github.com/carillon-scheduler/carillon/backup/objstore"
)

// storedFile reads the stored bytes of a file and computes their checksum.
type storedFile struct {
	ctx    context.Context
	in     io.ReadCloser
	want   File
	digest *digest
	// err is the first failure of the storage, or io.EOF.
	err error
}

func openStored(ctx context.Context, from objstore.Location, want File) (*storedFile, error) {
	in, err := from.Open(ctx, want.Name)
	if err != nil {
		return nil, readError(want.Name, err)
	}
	return &storedFile{ctx: ctx, in: in, want: want, digest: newDigest()}, nil
}

// readError explains the failure to read a file that must exist.
func readError(name string, err error) error {
	if errors.Is(err, fs.ErrNotExist) {
		return damaged("%s", missingObject(name).Detail)
	}
	return fmt.Errorf("read %s: %w", name, err)
}

// Read implements io.Reader.
func (f *storedFile) Read(p []byte) (n int, err error) {
	if f.err == nil {
		f.err = f.ctx.Err()
	}
	if f.err == nil {
		n, f.err = f.in.Read(p)
		_, _ = f.digest.Write(p[:n]) // a hash cannot fail
	}
	return n, f.err
}

// verify copies the rest of the file to w, and compares the whole with the manifest.
func (f *storedFile) verify(w io.Writer) error {
	if _, err := io.Copy(w, f); err != nil {
		return fmt.Errorf("read %s: %w", f.want.Name, err)
	}
	switch got := f.digest.file(f.want.Name); {
	case got.Size != f.want.Size:
		return damaged("%s has %d bytes instead of %d; it was truncated or replaced", got.Name, got.Size, f.want.Size)
	case got.SHA256 != f.want.SHA256:
		return damaged("%s does not match its checksum; it was altered or replaced", got.Name)
	}
	return nil
}

func (f *storedFile) close() { _ = f.in.Close() } // nothing was written

// checkFile compares a file with its size and checksum, and copies its bytes to progress.
func checkFile(ctx context.Context, from objstore.Location, want File, progress io.Writer) error {
	file, err := openStored(ctx, from, want)
	if err != nil {
		return err
	}
	defer file.close()
	return file.verify(progress)
}

// digest computes the size and checksum of what is written to it.
type digest struct {
	hash hash.Hash
	size int64
}

func newDigest() *digest { return &digest{hash: sha256.New()} }

// Write implements io.Writer.
func (d *digest) Write(p []byte) (int, error) {
	d.size += int64(len(p))
	return d.hash.Write(p)
}

func (d *digest) file(name string) File {
	return File{Name: name, Size: d.size, SHA256: hex.EncodeToString(d.hash.Sum(nil))}
}
