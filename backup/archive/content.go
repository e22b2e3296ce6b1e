package archive

import (
	"bufio"
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"slices"

	"filippo.io/age"
	"github.com/klauspost/compress/zstd"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/backup/objstore"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// windowBytes is how far back the compressor looks, and so how much a reader has to keep.
	windowBytes = 4 << 20
	// maxFieldBytes is far above the largest row, record or log entry. It bounds the memory that a damaged length can claim.
	maxFieldBytes   = 64 << 20
	readBufferBytes = 64 << 10
)

// encoder compresses and encrypts content. It belongs to one goroutine.
type encoder struct {
	keys       Keys
	compressor *zstd.Encoder
}

func newEncoder(keys Keys) *encoder {
	// It fails only for invalid options.
	compressor, _ := zstd.NewWriter(nil,
		zstd.WithEncoderLevel(zstd.SpeedFastest), zstd.WithEncoderConcurrency(1), zstd.WithWindowSize(windowBytes))
	return &encoder{keys, compressor}
}

// put stores a file whose content is a header line and what write writes.
func (e *encoder) put(ctx context.Context, to objstore.Location, name, header string, write func(io.Writer) error) (File, error) {
	digest := newDigest()
	err := to.Put(ctx, name, func(file io.Writer) error { return e.encode(io.MultiWriter(file, digest), header, write) })
	return digest.file(name), err
}

func (e *encoder) encode(to io.Writer, header string, write func(io.Writer) error) error {
	if !e.keys.Encrypts() {
		return e.compress(to, header, write)
	}
	encrypted, err := age.Encrypt(to, e.keys.recipients...)
	if err != nil {
		return err
	}
	if err := e.compress(encrypted, header, write); err != nil {
		return err
	}
	return encrypted.Close()
}

func (e *encoder) compress(to io.Writer, header string, write func(io.Writer) error) error {
	e.compressor.Reset(to)
	if _, err := io.WriteString(e.compressor, header); err != nil {
		return err
	}
	if err := write(e.compressor); err != nil {
		return err
	}
	return e.compressor.Close()
}

// content describes what an encoder has written.
type content struct {
	encryption Encryption
	header     string
	items      uint64
}

// readFile calls read once for each item of a file, and then checks that the file ends there and matches its checksum.
func (c content) readFile(ctx context.Context, from objstore.Location, want File, keys Keys, read func(*fields) error) error {
	if err := c.needKey(keys); err != nil {
		return err
	}
	file, err := openStored(ctx, from, want)
	if err != nil {
		return err
	}
	defer file.close()
	err = c.decode(bufio.NewReaderSize(file, readBufferBytes), keys, read)
	// Damage shows up as a decoding error or as a wrong key, so the checksum decides first.
	if !errors.As(err, &callerError{}) {
		if err := file.verify(io.Discard); err != nil {
			return err
		}
	}
	return explainDecoding(want.Name, err)
}

// readBytes is readFile for a part of the file name whose checksum has been compared.
func (c content) readBytes(name string, stored []byte, keys Keys, read func(*fields) error) error {
	if err := c.needKey(keys); err != nil {
		return err
	}
	return explainDecoding(name, c.decode(bytes.NewReader(stored), keys, read))
}

func explainDecoding(name string, err error) error {
	var stopped callerError
	switch {
	case err == nil:
		return nil
	case errors.As(err, &stopped):
		return stopped.error
	case errors.Is(err, ErrWrongKey):
		return fmt.Errorf("%s: %w", name, err)
	}
	return damaged("%s matches its checksum but cannot be read: %v", name, err)
}

func (c content) needKey(keys Keys) error {
	if c.encryption != Unencrypted && keys.identities == nil {
		return fmt.Errorf("%w; use --encryption-key-file to give %s", ErrKeyRequired, c.neededKey())
	}
	return nil
}

func (c content) neededKey() string {
	if c.encryption == ByKey {
		return "the key of 64 hexadecimal digits that it was created with"
	}
	return "the age identity of one of its recipients"
}

// decode decrypts and decompresses the content, checks its header, and calls read for each item.
func (c content) decode(stored io.Reader, keys Keys, read func(*fields) error) error {
	compressed, err := c.decrypt(stored, keys)
	if err != nil {
		return err
	}
	plain, err := zstd.NewReader(compressed, zstd.WithDecoderConcurrency(1), zstd.WithDecoderMaxWindow(windowBytes))
	if err != nil {
		return err
	}
	defer plain.Close()
	in := &fields{bufio.NewReaderSize(plain, readBufferBytes)}
	if header, err := in.ReadSlice('\n'); err != nil {
		return err
	} else if string(header) != c.header {
		return errors.New("it belongs to another backup or another shard")
	}
	for i := range c.items {
		if err := read(in); err == io.EOF {
			return fmt.Errorf("it has %d entries instead of %d", i, c.items)
		} else if err != nil {
			return err
		}
	}
	if _, err = in.ReadByte(); err == nil {
		return fmt.Errorf("it has more than %d entries", c.items)
	} else if err != io.EOF {
		return err
	}
	return nil
}

func (c content) decrypt(stored io.Reader, keys Keys) (io.Reader, error) {
	if c.encryption == Unencrypted {
		return stored, nil
	}
	plain, err := age.Decrypt(stored, keys.identities...)
	if mismatch := (*age.NoIdentityMatchError)(nil); errors.As(err, &mismatch) {
		return nil, fmt.Errorf("%w; it needs %s", ErrWrongKey, c.neededKey())
	}
	return plain, err
}

// callerError marks an error of the caller's function, as opposed to one in decoding a file.
type callerError struct{ error }

func fromCaller(err error) error {
	if err == nil {
		return nil
	}
	return callerError{err}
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

func appendField(to, field []byte) []byte {
	return append(binary.AppendUvarint(to, uint64(len(field))), field...)
}

// rowReader returns a function that reads the next row and passes it to fn.
func rowReader(fn func(key, value []byte) error) func(*fields) error {
	var previous, key, value []byte
	return func(in *fields) (err error) {
		if key, err = in.next(key); err != nil {
			return err
		}
		if value, err = in.next(value); err != nil {
			return err
		}
		if bytes.Compare(previous, key) >= 0 {
			return errors.New("its rows are out of order")
		}
		previous = append(previous[:0], key...)
		return fromCaller(fn(key, value))
	}
}

func writeRecord(to io.Writer, record *carillonv1.ControlRecord) error {
	encoded, err := proto.Marshal(record)
	if err == nil {
		_, err = to.Write(appendField(nil, encoded))
	}
	return err
}

// recordReader returns a function that reads the next control record and passes it to fn.
func recordReader(fn func(*carillonv1.ControlRecord) error) func(*fields) error {
	var encoded []byte
	return func(in *fields) (err error) {
		if encoded, err = in.next(encoded); err != nil {
			return err
		}
		record := &carillonv1.ControlRecord{}
		if err := proto.Unmarshal(encoded, record); err != nil {
			return err
		}
		return fromCaller(fn(record))
	}
}
