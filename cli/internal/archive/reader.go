package archive

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"syscall"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/backup"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Reader reads a complete backup. It implements backup.Source, and holds no resources between calls.
type Reader struct {
	from     Location
	keys     Keys
	manifest Manifest
}

// Open reads and checks the manifest of a backup. The keys are needed only to read the content of an encrypted one.
func Open(ctx context.Context, from Location, keys Keys) (*Reader, error) {
	content, err := readFile(ctx, from, manifestName, maxManifestBytes)
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		err = explainMissingManifest(ctx, from)
	}
	r := &Reader{from: from, keys: keys}
	if err == nil {
		r.manifest, err = decodeManifest(content)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w", from, err)
	}
	return r, nil
}

func explainMissingManifest(ctx context.Context, l Location) error {
	for _, name := range []string{markerName, Unencrypted.shardFile(1), ByKey.shardFile(1)} {
		if exists(ctx, l, name) {
			return fmt.Errorf("%w: it has no %s, so it is still running, was interrupted or was only partly copied", ErrIncomplete, manifestName)
		}
	}
	return fmt.Errorf("%w at this location; give the directory or prefix that contains %s", ErrNoBackup, manifestName)
}

// readFile returns the content of a file of at most limit bytes.
func readFile(ctx context.Context, l Location, name string, limit int) ([]byte, error) {
	file, err := l.open(ctx, name)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	content, err := io.ReadAll(io.LimitReader(file, int64(limit)+1))
	if len(content) > limit {
		return nil, damaged("%s has more than %d bytes", name, limit)
	}
	return content, err
}

// Manifest returns the manifest, whose slices must not be modified.
func (r *Reader) Manifest() Manifest { return r.manifest }

// IgnoresKeys reports whether keys were given for a backup that is not encrypted.
func (r *Reader) IgnoresKeys() bool {
	return r.manifest.Encryption == Unencrypted && r.keys.identities != nil
}

// Description implements backup.Source.
func (r *Reader) Description() backup.Description {
	d := r.manifest.Description
	d.Slots, d.Shards = slices.Clone(d.Slots), slices.Clone(d.Shards)
	return d
}

// CheckKey reads the control records, which are small, to find out early whether the keys can decrypt the backup.
func (r *Reader) CheckKey(ctx context.Context) error {
	return r.ReadControl(ctx, func(*carillonv1.ControlRecord) error { return nil })
}

// CheckFile compares a file with its size and checksum in the manifest. It needs no key. It copies the stored bytes to progress.
func (r *Reader) CheckFile(ctx context.Context, want File, progress io.Writer) error {
	file, err := openStored(ctx, r.from, want)
	if err != nil {
		return err
	}
	defer file.close()
	return file.verify(progress)
}

// ReadShard implements backup.Source.
func (r *Reader) ReadShard(ctx context.Context, shard uint32, fn func(key, value []byte) error) error {
	i := slices.IndexFunc(r.manifest.Shards, func(s backup.Shard) bool { return s.ID == shard })
	if i < 0 {
		return fmt.Errorf("the backup has no shard %d", shard)
	}
	file := r.manifest.Files[i]
	var previous, key, value []byte
	return r.readItems(ctx, file, r.manifest.Shards[i].Rows, func(in *fields) (err error) {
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
	})
}

// ReadControl implements backup.Source.
func (r *Reader) ReadControl(ctx context.Context, fn func(*carillonv1.ControlRecord) error) error {
	var encoded []byte
	return r.readItems(ctx, r.manifest.Files[len(r.manifest.Shards)], r.manifest.ControlRecords, func(in *fields) (err error) {
		if encoded, err = in.next(encoded); err != nil {
			return err
		}
		record := &carillonv1.ControlRecord{}
		if err := proto.Unmarshal(encoded, record); err != nil {
			return err
		}
		return fromCaller(fn(record))
	})
}

// callerError marks an error of the caller's function, as opposed to one in decoding a file.
type callerError struct{ error }

func fromCaller(err error) error {
	if err == nil {
		return nil
	}
	return callerError{err}
}

// readItems calls read once for each of a file's count items, and then checks that the file ends there and matches its checksum.
func (r *Reader) readItems(ctx context.Context, want File, count uint64, read func(*fields) error) error {
	if r.manifest.Encryption != Unencrypted && r.keys.identities == nil {
		return fmt.Errorf("%w; use --encryption-key-file to give %s", ErrKeyRequired, r.neededKey())
	}
	file, err := openStored(ctx, r.from, want)
	if err != nil {
		return err
	}
	defer file.close()
	err = r.decode(file, count, read)
	if stopped := (callerError{}); errors.As(err, &stopped) {
		return stopped.error
	}
	// Damage shows up as a decoding error or as a wrong key, so the checksum decides first.
	if err := file.verify(io.Discard); err != nil {
		return err
	}
	if err != nil && !errors.Is(err, ErrWrongKey) {
		return damaged("%s matches its checksum but cannot be read: %v", want.Name, err)
	}
	return err
}

func (r *Reader) neededKey() string {
	if r.manifest.Encryption == ByKey {
		return "the key of 64 hexadecimal digits that it was created with"
	}
	return "the age identity of one of its recipients"
}
