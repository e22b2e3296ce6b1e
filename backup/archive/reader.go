package archive

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"syscall"

	"github.com/carillon-scheduler/carillon/backup/objstore"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// Reader reads a complete backup. It implements Source, and holds no resources between calls.
type Reader struct {
	from     objstore.Location
	keys     Keys
	manifest Manifest
}

// Open reads and checks the manifest of a backup. The keys are needed only to read the content of an encrypted one.
func Open(ctx context.Context, from objstore.Location, keys Keys) (*Reader, error) {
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

func explainMissingManifest(ctx context.Context, l objstore.Location) error {
	for _, name := range []string{markerName, Unencrypted.shardFile(1), ByKey.shardFile(1)} {
		if exists(ctx, l, name) {
			return fmt.Errorf("%w: it has no %s, so it is still running, was interrupted or was only partly copied", ErrIncomplete, manifestName)
		}
	}
	return fmt.Errorf("%w at this location; give the directory or prefix that contains %s", ErrNoBackup, manifestName)
}

// readFile returns the content of a file of at most limit bytes.
func readFile(ctx context.Context, l objstore.Location, name string, limit int) ([]byte, error) {
	content, err := objstore.ReadFile(ctx, l, name, limit)
	if errors.Is(err, objstore.ErrTooLarge) {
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

// Description implements Source.
func (r *Reader) Description() Description {
	d := r.manifest.Description
	d.Slots, d.Shards = slices.Clone(d.Slots), slices.Clone(d.Shards)
	d.Encrypted = r.manifest.Encryption != Unencrypted
	return d
}

// CheckKey reads the control records, which are small, to find out early whether the keys can decrypt the backup.
func (r *Reader) CheckKey(ctx context.Context) error {
	return r.ReadControl(ctx, func(*carillonv1.ControlRecord) error { return nil })
}

// CheckFile compares a file with its size and checksum in the manifest. It needs no key. It copies the stored bytes to progress.
func (r *Reader) CheckFile(ctx context.Context, want File, progress io.Writer) error {
	return checkFile(ctx, r.from, want, progress)
}

// ReadShard implements Source.
func (r *Reader) ReadShard(ctx context.Context, shard uint32, fn func(key, value []byte) error) error {
	i := slices.IndexFunc(r.manifest.Shards, func(s Shard) bool { return s.ID == shard })
	if i < 0 {
		return fmt.Errorf("the backup has no shard %d", shard)
	}
	return r.readItems(ctx, r.manifest.Files[i], r.manifest.Shards[i].Rows, rowReader(fn))
}

// ReadControl implements Source.
func (r *Reader) ReadControl(ctx context.Context, fn func(*carillonv1.ControlRecord) error) error {
	return r.readItems(ctx, r.manifest.Files[len(r.manifest.Shards)], r.manifest.ControlRecords, recordReader(fn))
}

func (r *Reader) readItems(ctx context.Context, want File, count uint64, read func(*fields) error) error {
	return content{r.manifest.Encryption, fileHeader(r.manifest.ID, want.Name), count}.readFile(ctx, r.from, want, r.keys, read)
}
