package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/sstable"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// ErrInUse is returned by OpenPebble if another engine, in this process or another,
// has locked the directory.
var ErrInUse = errors.New("directory is in use by another process")

// Pebble is the on-disk [Engine]. It stores the raft log and state of all of a node's
// shards in one Pebble database, so that they share one write-ahead log and one fsync.
// See Engine for the methods.
type Pebble struct {
	db *pebble.DB
	// held are closed after db: the directory lock and the file system monitor.
	held []io.Closer
	// gate counts iterators, snapshots and calls in flight.
	gate *gate
	// tracker maintains the ledger of dir. It is nil in a read-only engine.
	tracker *tracker
	dir     string
	volume  Volume
	// failure is the first error, which is permanent. broken is closed when it is set.
	failure   atomic.Pointer[error]
	broken    chan struct{}
	onFatal   func(error)
	fatalOnce sync.Once
	// memTableBytes is the size of a memtable that has come to its full size.
	memTableBytes uint64

	// yieldUntil is when compactions stop yielding, or nil if Yield was never called.
	yieldUntil atomic.Pointer[time.Time]

	gets, iters, stalls, yieldSleeps, imports, installs atomic.Uint64

	// fs and importDir are where imports write their files, with importOptions, each of about importFileBytes; importFiles
	// numbers them.
	fs              vfs.FS
	importDir       string
	importOptions   sstable.WriterOptions
	importFileBytes uint64
	importFiles     atomic.Uint64
	replaced        replaced
}

// OpenPebble opens or creates the engine in dir, which it locks. The error of a directory in use is ErrInUse. A damaged
// directory is left unchanged, and its error wraps ErrDamaged.
func OpenPebble(dir string, options Options) (*Pebble, error) {
	if err := options.complete(); err != nil {
		return nil, fmt.Errorf("open store %s: %w", dir, err)
	}
	volume := volumeOf(cmp.Or(options.FS, vfs.Default), dir)
	options.fitMemTables(volume)
	p := newPebble(options)
	p.tracker, p.dir, p.volume = newTracker(p.fatal), dir, volume
	if err := p.open(options); err != nil {
		return nil, errors.Join(fmt.Errorf("open store %s: %w", dir, err), p.release())
	}
	return p, nil
}

func newPebble(options Options) *Pebble {
	return &Pebble{
		gate: newGate(), broken: make(chan struct{}), onFatal: options.OnFatal,
		memTableBytes: options.MemTableBytes, importFileBytes: importFileBytes,
	}
}

func (p *Pebble) open(options Options) (err error) {
	settings := options.pebbleOptions(p)
	if settings.FS == nil {
		watched, watch := vfs.WithDiskHealthChecks(vfs.Default, diskSlow, nil, settings.EventListener.DiskSlow)
		settings.FS, p.held = watched, append(p.held, watch)
	}
	settings.FS = &tableBuffers{&trackedFS{options.encrypted(settings.FS), p.tracker}, p.rest} // Pebble compares file systems
	if err := p.lockAndCheck(options, settings); err != nil {
		return err
	}
	if err := p.openImports(p.dir, settings); err != nil {
		return fmt.Errorf("remove leftover import files: %w", err)
	}
	boundaries := &tableBoundaries{}
	boundaries.install(settings)
	if p.db, err = pebble.Open(p.dir, settings); err != nil {
		return oneLine{err}
	}
	boundaries.db.Store(p.db)
	// The flush gives this run a manifest of its own for the tracker. It also ends a new database's first log, which Pebble
	// writes without the synced offsets that reveal damage.
	if err = p.flush(); err == nil {
		err = p.tracker.start(p.fs, p.dir)
	}
	if err != nil {
		_ = p.db.Close() // the first error is the one to report
	}
	return err
}

// lockAndCheck locks the directory and checks the database in it, if there is one.
func (p *Pebble) lockAndCheck(options Options, settings *pebble.Options) error {
	if _, err := settings.FS.Stat(settings.FS.PathJoin(p.dir, "LOCK")); errors.Is(err, fs.ErrNotExist) {
		// Nobody has the directory open, and a refusal must not leave a new lock file behind.
		if err := checkDatabase(p.dir, options); err != nil {
			return err
		}
		return p.lock(settings)
	}
	if err := p.lock(settings); err != nil {
		return err
	}
	return checkDatabase(p.dir, options)
}

func (p *Pebble) lock(settings *pebble.Options) error {
	if err := settings.FS.MkdirAll(p.dir, 0o700); err != nil {
		return fmt.Errorf("create directory: %w", err)
	}
	lock, err := pebble.LockDirectory(p.dir, settings.FS)
	var unwritable *fs.PathError // the lock file cannot be created; a lock that is held gives another error
	if errors.Is(err, fs.ErrPermission) || errors.As(err, &unwritable) {
		return fmt.Errorf("lock directory: %w", err)
	}
	if err != nil {
		return fmt.Errorf("lock directory: %w (%w)", ErrInUse, err)
	}
	settings.Lock = lock
	p.held = append([]io.Closer{lock}, p.held...)
	return nil
}

// openImports removes import files left by a crash, and configures imports to write
// tables as the database does.
func (p *Pebble) openImports(dir string, settings *pebble.Options) error {
	p.fs, p.importDir = settings.FS, settings.FS.PathJoin(dir, importDir)
	complete := settings.Clone()
	complete.EnsureDefaults()
	lowest := len(complete.Levels) - 1
	p.importOptions = complete.MakeWriterOptions(lowest, formatVersion.MaxTableFormat())
	return p.fs.RemoveAll(p.importDir)
}

// release closes the engine's resources other than the database.
func (p *Pebble) release() error {
	var errs []error
	for _, closer := range p.held {
		errs = append(errs, closer.Close())
	}
	return errors.Join(errs...)
}

func (p *Pebble) Get(key []byte) (value []byte, ok bool, err error) {
	if err := p.enter(); err != nil {
		return nil, false, fmt.Errorf("get row: %w", err)
	}
	defer p.gate.leave()
	p.gets.Add(1)
	return p.get(p.db, key)
}

// get uses an iterator because Pebble's Get skips the bloom filters of the lowest
// level, where most keys are. Checking that a new job's id is free would otherwise
// read a block every time.
func (p *Pebble) get(from pebble.Reader, key []byte) (value []byte, ok bool, err error) {
	it, err := from.NewIter(&pebble.IterOptions{UseL6Filters: true})
	if err != nil {
		return nil, false, fmt.Errorf("get row: %w", p.fail(err))
	}
	if it.SeekPrefixGE(key) {
		borrowed, valueErr := it.ValueAndErr()
		value, ok, err = append([]byte{}, borrowed...), true, valueErr
	}
	if err = errors.Join(err, it.Close()); err != nil { // Close has the seek's error too
		return nil, false, fmt.Errorf("get row: %w", p.fail(err))
	}
	return value, ok, nil
}

func (p *Pebble) NewIter(start, end []byte) (Iterator, error) {
	return p.iter(p.db, start, end)
}

func (p *Pebble) iter(from pebble.Reader, start, end []byte) (Iterator, error) {
	if err := p.enter(); err != nil {
		return nil, fmt.Errorf("open iterator: %w", err)
	}
	p.iters.Add(1)
	if end != nil && bytes.Compare(start, end) > 0 {
		// Pebble wants bounds in order.
		end = start
	}
	it, err := from.NewIter(&pebble.IterOptions{LowerBound: start, UpperBound: end, UseL6Filters: true})
	if err != nil {
		p.gate.leave()
		return nil, fmt.Errorf("open iterator: %w", p.fail(err))
	}
	return &pebbleIter{Iterator: it, engine: p}, nil
}

func (p *Pebble) NewSnapshot() (Snapshot, error) {
	if err := p.enter(); err != nil {
		return nil, fmt.Errorf("open snapshot: %w", err)
	}
	number := p.replaced.number.Load()
	return &pebbleSnapshot{snapshot: p.db.NewSnapshot(), engine: p, number: number}, nil
}

// DiskBytes estimates how much of the disk the rows in [start, end) take; what is still in memtables is left out.
func (p *Pebble) DiskBytes(start, end []byte) (uint64, error) {
	if err := p.enter(); err != nil {
		return 0, fmt.Errorf("estimate disk bytes: %w", err)
	}
	defer p.gate.leave()
	n, err := p.db.EstimateDiskUsage(start, end)
	if err != nil {
		return 0, fmt.Errorf("estimate disk bytes: %w", err)
	}
	return n, nil
}

// reusedBatchBytes is the size of the largest buffer that is kept for another batch. A follower's batches exceed Pebble's default.
const reusedBatchBytes = 8 << 20

func (p *Pebble) NewBatch() Batch {
	return &pebbleBatch{batch: p.db.NewBatch(pebble.WithMaxRetainedSizeBytes(reusedBatchBytes))}
}

func (p *Pebble) Commit(b Batch, sync bool) (wait func() error, err error) {
	if err := p.enter(); err != nil {
		return nil, fmt.Errorf("commit batch: %w", err)
	}
	defer p.gate.leave()
	batch := b.(*pebbleBatch)
	if err := p.apply(batch, sync); err != nil {
		return nil, fmt.Errorf("commit batch: %w", p.fail(err))
	}
	// An error that Pebble reported to its logger only.
	if err := p.failed(); err != nil {
		return nil, fmt.Errorf("commit batch: %w", err)
	}
	if sync {
		return func() error { return p.syncWait(batch.batch) }, nil
	}
	if err := batch.batch.Close(); err != nil {
		return nil, fmt.Errorf("commit batch: %w", p.fail(err))
	}
	return nil, nil
}

// apply commits a batch. If Pebble cannot write its log it panics unrecoverably, after
// OnFatal has been called.
func (p *Pebble) apply(b *pebbleBatch, sync bool) error {
	if b.err != nil {
		return b.err
	}
	if !sync {
		return p.db.Apply(b.batch, pebble.NoSync)
	}
	if b.batch.Empty() {
		// Pebble skips an empty batch, and with it the sync of the commits before.
		if err := b.batch.LogData([]byte{0}, nil); err != nil {
			return err
		}
	}
	return p.db.ApplyNoSyncWait(b.batch, pebble.Sync)
}

// syncWait waits until a batch is durable. An fsync that failed is never tried again: what it covered may be lost.
func (p *Pebble) syncWait(b *pebble.Batch) error {
	if err := b.SyncWait(); err != nil {
		return fmt.Errorf("sync batch: %w", p.fail(err))
	}
	if err := p.failed(); err != nil {
		return fmt.Errorf("sync batch: %w", err)
	}
	if err := b.Close(); err != nil {
		return fmt.Errorf("sync batch: %w", p.fail(err))
	}
	return nil
}

func (p *Pebble) Metrics() Metrics {
	if !p.gate.enter() {
		return Metrics{}
	}
	defer p.gate.leave()
	m := p.db.Metrics()
	return Metrics{
		DiskBytes:      m.DiskSpaceUsage(),
		Volume:         p.volume,
		WALBytes:       m.WAL.Size,
		Gets:           p.gets.Load(),
		Iters:          p.iters.Load(),
		L0Sublevels:    int(m.Levels[0].Sublevels),
		CompactionDebt: m.Compact.EstimatedDebt,
		MemTableBytes:  m.MemTable.Size,
		Pressure:       pressure(int(m.Levels[0].Sublevels), m.MemTable.Size, p.memTableBytes),
		CacheBytes:     m.BlockCache.Size,
		WriteStalls:    p.stalls.Load(),
		Yielded:        time.Duration(p.yieldSleeps.Load()) * yieldSleep,
		Imports:        p.imports.Load(),
		Installs:       p.installs.Load(),
	}
}

// pressure computes Metrics.Pressure. One memtable filling while another is flushed is
// normal and adds none.
func pressure(sublevels int, unflushed, memTableBytes uint64) int {
	behind := 0
	if unflushed >= maxUnflushedMemTables*memTableBytes {
		behind = lastMemTablePressure
	}
	return min(100, max(behind, (sublevels-l0PressureStart)*100/(l0Full-l0PressureStart)))
}

// Close waits for iterators, snapshots and calls in flight, flushes all rows to tables, and closes the database. From the
// moment it is called, new calls and the moves of open iterators fail with ErrClosed. If a user has not finished after
// closeTimeout, Close returns an error and leaves the database open, which loses nothing that was synced; it can be called again.
func (p *Pebble) Close() error {
	err := p.gate.close()
	if err == nil && p.tracker == nil {
		err = p.db.Close()
	} else if err == nil {
		err = errors.Join(p.closeWritable(), p.release())
	}
	if err != nil {
		return fmt.Errorf("close store: %w", err)
	}
	return nil
}

// closeWritable closes the database and, unless it has failed, records that it needs none of its logs.
func (p *Pebble) closeWritable() error {
	if p.failed() != nil {
		return errors.Join(p.db.Close(), p.tracker.stop(0))
	}
	flushErr := p.flush()
	closeErr := p.db.Close()
	files, listErr := listFiles(p.fs, p.dir)
	if err := cmp.Or(flushErr, closeErr, listErr); err != nil {
		return errors.Join(err, p.tracker.stop(0))
	}
	return p.tracker.stop(files.newest(optionsFile))
}

// flush writes the memtables to tables. Pebble retries a failed flush for ever, so a failure of the engine ends the wait.
func (p *Pebble) flush() error {
	flushed, err := p.db.AsyncFlush()
	if err != nil {
		return p.fail(err)
	}
	select {
	case <-flushed:
	case <-p.broken:
	}
	return p.failed()
}

// enter admits a user to an engine that is neither closing nor failed. The user must call p.gate.leave.
func (p *Pebble) enter() error {
	if !p.gate.enter() {
		return ErrClosed
	}
	if err := p.failed(); err != nil {
		p.gate.leave()
		return err
	}
	return nil
}

// failed returns the engine's error, if it has one.
func (p *Pebble) failed() error {
	if err := p.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// fail makes the engine failed and returns its first error.
func (p *Pebble) fail(err error) error {
	short := error(oneLine{err})
	if p.failure.CompareAndSwap(nil, &short) {
		close(p.broken)
	}
	return *p.failure.Load()
}

// fatal makes the engine failed because of an error that cannot be returned to a caller, and calls OnFatal once. Concurrent
// calls wait for that one: if they returned, Pebble could panic before OnFatal has ended the process.
func (p *Pebble) fatal(err error) {
	first := p.fail(err)
	p.fatalOnce.Do(func() { p.onFatal(first) })
}

// pebbleIter is Pebble's iterator; its error is the engine's. It stops moving when the engine is closing.
type pebbleIter struct {
	*pebble.Iterator
	engine *Pebble
	// interrupted is set when a move was refused, so that an incomplete scan is not taken for a complete one.
	interrupted, closed bool
}

func (i *pebbleIter) mayMove() bool {
	if i.engine.gate.closing.Load() {
		i.interrupted = true
	}
	return !i.interrupted
}

func (i *pebbleIter) First() bool { return i.mayMove() && i.Iterator.First() }

func (i *pebbleIter) Next() bool { return i.mayMove() && i.Iterator.Next() }

func (i *pebbleIter) Valid() bool { return !i.interrupted && i.Iterator.Valid() }

func (i *pebbleIter) Find(key []byte) bool {
	i.engine.gets.Add(1)
	return i.mayMove() && i.SeekPrefixGE(key)
}

func (i *pebbleIter) Error() error {
	if i.interrupted {
		return ErrClosed
	}
	return i.Iterator.Error()
}

func (i *pebbleIter) Close() error {
	if i.closed {
		return fmt.Errorf("close iterator: %w", ErrClosed)
	}
	i.closed = true
	defer i.engine.gate.leave()
	if err := i.Iterator.Close(); err != nil {
		return fmt.Errorf("close iterator: %w", i.engine.fail(err))
	}
	if i.interrupted {
		return fmt.Errorf("close iterator: %w", ErrClosed)
	}
	return nil
}

type pebbleSnapshot struct {
	snapshot *pebble.Snapshot
	engine   *Pebble
	// number is how many installs had ended when it was made, or fewer.
	number uint64
	closed atomic.Bool
}

func (s *pebbleSnapshot) Get(key []byte) (value []byte, ok bool, err error) {
	if err := s.engine.enter(); err != nil {
		return nil, false, fmt.Errorf("get row: %w", err)
	}
	defer s.engine.gate.leave()
	s.engine.gets.Add(1)
	if value, ok, err = s.engine.get(s.snapshot, key); err != nil {
		return nil, false, err
	}
	if err := s.engine.replaced.check(s.number, key, append(bytes.Clone(key), 0)); err != nil {
		return nil, false, fmt.Errorf("get row: %w", err)
	}
	return value, ok, nil
}

func (s *pebbleSnapshot) NewIter(start, end []byte) (Iterator, error) {
	it, err := s.engine.iter(s.snapshot, start, end)
	if err != nil {
		return nil, err
	}
	if err := s.engine.replaced.check(s.number, start, end); err != nil {
		return nil, fmt.Errorf("open iterator: %w", errors.Join(err, it.Close()))
	}
	return it, nil
}

func (s *pebbleSnapshot) Close() error {
	if s.closed.Swap(true) {
		return fmt.Errorf("close snapshot: %w", ErrClosed)
	}
	defer s.engine.gate.leave()
	if err := s.snapshot.Close(); err != nil {
		return fmt.Errorf("close snapshot: %w", err)
	}
	return nil
}

// pebbleBatch is Pebble's batch; err is the first write it refused, and fails the commit.
type pebbleBatch struct {
	batch *pebble.Batch
	err   error
}

func (b *pebbleBatch) Set(key, value []byte) { b.note(b.batch.Set(key, value, nil)) }

func (b *pebbleBatch) Delete(key []byte) { b.note(b.batch.Delete(key, nil)) }

func (b *pebbleBatch) DeleteRange(start, end []byte) {
	if bytes.Compare(start, end) < 0 {
		b.note(b.batch.DeleteRange(start, end, nil))
	}
}

func (b *pebbleBatch) Len() int { return int(b.batch.Count()) }

func (b *pebbleBatch) note(err error) {
	if b.err == nil {
		b.err = err
	}
}
