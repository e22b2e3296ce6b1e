package archive

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/backup/objstore"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// fileHeader is the first line of a file's content. It ties the file to its backup and its name.
func fileHeader(backupID, name string) string {
	return fmt.Sprintf("carillon backup %s %s\n", backupID, name)
}

// Writer writes one backup: the shards in ascending order, the control records, and finally the manifest.
type Writer struct {
	to       objstore.Location
	encoder  *encoder
	manifest Manifest
	// created lists the files that may exist, including one whose upload failed only in its response.
	created []string
}

// Create reserves a location, which must be empty, for a new backup. The caller must end with a successful Finish or with Discard.
func Create(ctx context.Context, to objstore.Location, keys Keys) (*Writer, error) {
	w := &Writer{to: to, encoder: newEncoder(keys), created: []string{markerName}}
	w.manifest.ID, w.manifest.Encryption = strings.ToLower(rand.Text()), keys.kind()
	empty, err := to.IsEmpty(ctx)
	if empty {
		err = to.Create(ctx, markerName, []byte(w.manifest.ID+"\n"))
	}
	switch {
	case err == nil && !empty, errors.Is(err, fs.ErrExist):
		return nil, fmt.Errorf("%s: %w; %s", to, ErrNotEmpty, describeOccupant(ctx, to))
	case err != nil:
		return nil, fmt.Errorf("%s: %w", to, err)
	}
	return w, nil
}

// describeOccupant says what a location that is not empty holds, and what to do about it.
func describeOccupant(ctx context.Context, l objstore.Location) string {
	switch {
	case exists(ctx, l, manifestName):
		return "it already holds a backup. Give each backup its own destination, such as one named after the time"
	case exists(ctx, l, markerName):
		return "it holds a backup that is still running or was interrupted. Delete it if it was interrupted, or choose another destination"
	}
	return "choose a new directory or prefix for the backup"
}

func exists(ctx context.Context, l objstore.Location, name string) bool {
	file, err := l.Open(ctx, name)
	return err == nil && file.Close() == nil
}

// WriteShard stores a shard. export writes its rows in the format of ExportShardResponse, and describes them. If WriteShard fails,
// it can be called again for the same shard.
func (w *Writer) WriteShard(ctx context.Context, id uint32, export func(rows io.Writer) (Shard, error)) error {
	var shard Shard
	err := w.writeFile(ctx, w.manifest.Encryption.shardFile(id), func(content io.Writer) (err error) {
		shard, err = export(content)
		return err
	})
	if err == nil {
		shard.ID = id
		w.manifest.Shards = append(w.manifest.Shards, shard)
	}
	return err
}

// WriteControl stores the control records that export passes to add. If it fails, it can be called again.
func (w *Writer) WriteControl(ctx context.Context, export func(add func(*carillonv1.ControlRecord) error) error) error {
	w.manifest.ControlRecords = 0
	return w.writeFile(ctx, w.manifest.Encryption.controlFile(), func(content io.Writer) error {
		return export(func(record *carillonv1.ControlRecord) error {
			w.manifest.ControlRecords++
			return writeRecord(content, record)
		})
	})
}

func (w *Writer) writeFile(ctx context.Context, name string, write func(io.Writer) error) error {
	w.created = append(w.created, name)
	file, err := w.encoder.put(ctx, w.to, name, fileHeader(w.manifest.ID, name), write)
	if err == nil {
		w.manifest.Files = append(w.manifest.Files, file)
	}
	return err
}

// Finish completes the backup by writing its manifest. The recovery point is the earliest time among the shards.
func (w *Writer) Finish(ctx context.Context, layout *carillonv1.GetBackupLayoutResponse) (Manifest, error) {
	m := w.manifest
	m.ClusterID, m.ServerVersion, m.Slots = layout.GetClusterId(), layout.GetServerVersion(), layout.GetSlots()
	if err := m.validate(); err != nil {
		return Manifest{}, fmt.Errorf("make the manifest: %w", err)
	}
	m.Time = slices.MinFunc(m.Shards, func(a, b Shard) int { return a.Time.Compare(b.Time) }).Time
	content, err := m.encode()
	if err == nil {
		w.created = append(w.created, manifestName)
		err = objstore.WriteFile(ctx, w.to, manifestName, content)
	}
	if err != nil {
		return Manifest{}, fmt.Errorf("write %s: %w", manifestName, err)
	}
	return m, nil
}

// Discard removes the files of an unfinished backup, even if ctx is cancelled, so that the location can be used again. It goes
// from the manifest to the marker, so whatever remains after a failure is recognized as incomplete.
func (w *Writer) Discard(ctx context.Context) error {
	for _, name := range slices.Backward(slices.Compact(w.created)) {
		cleanup, cancel := objstore.CleanupContext(ctx)
		err := w.to.Remove(cleanup, name)
		cancel()
		if err != nil {
			return fmt.Errorf("remove the incomplete backup at %s: %v", w.to, err)
		}
	}
	return nil
}
