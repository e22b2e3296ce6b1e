package store

import (
	"context"
	"errors"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/objstorage/objstorageprovider"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

const (
	// importDir holds an import's files until they are installed. It is inside the
	// database's directory, so that they can be linked rather than copied. Files left
	// by a crash are removed when the engine is opened.
	importDir = "import"
	// importFileBytes is about the size of one file of an import.
	importFileBytes = 64 << 20
)

// pebbleImport writes its rows to tables in the format of the database's lowest level,
// where they will be ingested.
type pebbleImport struct {
	engine *Pebble
	order  importOrder
	// table is what is being written, nil if nothing is; paths are all tables, that one included.
	table *sstable.Writer
	paths []string
	// err is the first error, which is permanent, or errImportFinished after Install or
	// Abort.
	err error
}

// NewImport begins an import of the rows in [start, end), both of which are given.
func (p *Pebble) NewImport(start, end []byte) (Import, error) {
	if err := p.enter(); err != nil {
		return nil, fmt.Errorf("begin import: %w", err)
	}
	defer p.gate.leave()
	order, err := newImportOrder(start, end)
	if err != nil {
		return nil, fmt.Errorf("begin import: %w", err)
	}
	p.imports.Add(1)
	return &pebbleImport{engine: p, order: order}, nil
}

func (i *pebbleImport) Set(key, value []byte) error {
	if i.err == nil {
		i.err = i.set(key, value)
	}
	if i.err != nil {
		return fmt.Errorf("import row: %w", i.err)
	}
	return nil
}

func (i *pebbleImport) set(key, value []byte) error {
	if err := i.engine.enter(); err != nil {
		return err
	}
	defer i.engine.gate.leave()
	if err := i.order.next(key); err != nil {
		return err
	}
	if i.table == nil {
		if err := i.create(); err != nil {
			return err
		}
	}
	if err := i.table.Set(key, value); err != nil {
		return err
	}
	if i.table.Raw().EstimatedSize() >= i.engine.importFileBytes {
		return i.closeTable()
	}
	return nil
}

// create begins the next table.
func (i *pebbleImport) create() error {
	fs, dir := i.engine.fs, i.engine.importDir
	if err := fs.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	path := fs.PathJoin(dir, fmt.Sprintf("%06d.sst", i.engine.importFiles.Add(1)))
	file, err := fs.Create(path, vfs.WriteCategoryUnspecified)
	if err != nil {
		return err
	}
	// Sync as the file grows, because one large sync at the end would delay the log's
	// syncs.
	file = vfs.NewSyncingFile(file, vfs.SyncingFileOptions{BytesPerSync: bytesPerSync})
	i.paths = append(i.paths, path)
	i.table = sstable.NewWriter(objstorageprovider.NewFileWritable(file), i.engine.importOptions)
	return nil
}

// closeTable completes the table that is being written and syncs it.
func (i *pebbleImport) closeTable() error {
	if i.table == nil {
		return nil
	}
	table := i.table
	i.table = nil
	return table.Close()
}

func (i *pebbleImport) Abort() error {
	if errors.Is(i.err, errImportFinished) {
		return nil
	}
	i.err = errImportFinished
	// The table is about to be deleted, so its error does not matter.
	_ = i.closeTable()
	var errs []error
	for _, path := range i.paths {
		errs = append(errs, i.engine.fs.Remove(path))
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("abort import: %w", err)
	}
	return nil
}

// Install excises the old rows and ingests the new tables in one edit of the database.
// Concurrent commits wait for a sync of the manifest. If memtables hold rows of the
// range, they instead wait for two log rotations, because Pebble then queues the edit
// behind the memtables in its own log file. If the maximum number of memtables is
// already queued, they wait for a flush. Open iterators keep the old rows and
// snapshots lose them; see replaced.
func (p *Pebble) Install(im Import) error {
	i := im.(*pebbleImport)
	if err := p.enter(); err != nil {
		return fmt.Errorf("install rows: %w", err)
	}
	defer p.gate.leave()
	if i.err == nil {
		i.err = i.closeTable()
	}
	if i.err != nil {
		return fmt.Errorf("install rows: %w", i.err)
	}
	i.err = errImportFinished
	if err := p.install(i); err != nil {
		return fmt.Errorf("install rows: %w", p.fail(err))
	}
	// An error that Pebble reported to its logger only.
	if err := p.failed(); err != nil {
		return fmt.Errorf("install rows: %w", err)
	}
	p.installs.Add(1)
	return nil
}

func (p *Pebble) install(i *pebbleImport) error {
	// The edit is durable on its own. Without this sync it could become durable before
	// earlier commits.
	if err := p.db.LogData([]byte{0}, pebble.Sync); err != nil {
		return err
	}
	span := p.replaced.begin(i.order.start, i.order.end)
	defer p.replaced.ended(span)
	_, err := p.db.IngestAndExcise(context.Background(), i.paths, nil, nil,
		pebble.KeyRange{Start: i.order.start, End: i.order.end})
	return err
}
