package archive

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
)

const (
	// maxFieldBytes is far above the largest row or record. It bounds the memory that a damaged length can claim.
	maxFieldBytes   = 64 << 20
	readBufferBytes = 64 << 10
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

func openStored(ctx context.Context, from Location, want File) (*storedFile, error) {
	in, err := from.open(ctx, want.Name)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, damaged("%s is missing", want.Name)
	} else if err != nil {
		return nil, fmt.Errorf("read %s: %w", want.Name, err)
	}
	return &storedFile{ctx: ctx, in: in, want: want, digest: newDigest()}, nil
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

// decode decrypts and decompresses a file, checks its header, and calls read count times.
func (r *Reader) decode(file *storedFile, count uint64, read func(*fields) error) error {
	compressed, err := r.decrypt(bufio.NewReaderSize(file, readBufferBytes))
	if err != nil {
		return err
	}
	content, err := zstd.NewReader(compressed, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(windowBytes))
	if err != nil {
		return err
	}
	defer content.Close()
	in := &fields{bufio.NewReaderSize(content, readBufferBytes)}
	if header, err := in.ReadSlice('\n'); err != nil {
		return err
	} else if string(header) != fileHeader(r.manifest.ID, file.want.Name) {
		return errors.New("it belongs to another backup or another shard")
	}
	for i := range count {
		if err := read(in); err == io.EOF {
			return fmt.Errorf("it has %d entries instead of %d", i, count)
		} else if err != nil {
			return err
		}
	}
	if _, err = in.ReadByte(); err == nil {
		return fmt.Errorf("it has more than %d entries", count)
	} else if err != io.EOF {
		return err
	}
	return nil
}

func (r *Reader) decrypt(stored io.Reader) (io.Reader, error) {
	if r.manifest.Encryption == Unencrypted {
		return stored, nil
	}
	plain, err := age.Decrypt(stored, r.keys.identities...)
	if mismatch := (*age.NoIdentityMatchError)(nil); errors.As(err, &mismatch) {
		return nil, fmt.Errorf("%w; it needs %s", ErrWrongKey, r.neededKey())
	}
	return plain, err
}

// fields reads byte strings that are preceded by their length as a varint.
type fields struct{ *bufio.Reader }

// next returns the next field, reusing buffer.
func (f *fields) next(buffer []byte) ([]byte, error) {
	length, err := binary.ReadUvarint(f)
	if err != nil {
		return nil, err
	}
	if length > maxFieldBytes {
		return nil, fmt.Errorf("an entry has %d bytes, and the limit is %d", length, maxFieldBytes)
	}
	buffer = slices.Grow(buffer[:0], int(length))[:length]
	_, err = io.ReadFull(f, buffer)
	return buffer, err
}
