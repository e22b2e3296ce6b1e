// Package store is the key-value storage for all shards of one node. Its [Engine] is
// backed by Pebble, or by memory in tests and the simulation.
//
// The package deals in key ranges, batches and syncs; packages fsm and node/replica
// give the rows their meaning. A write error is permanent: the engine stays failed and
// its owner stops the process, so that a node never serves data that it cannot trust.
// [Inspect] and [OpenPebble] reject a damaged directory without changing it; see
// check.go and ledger.go. With [Options.EncryptionKey], every file that can hold rows
// is encrypted; see encrypted_file.go.
//
// # Concurrency
//
// Writes come from package node/replica, which commits raft log entries and the writes
// of each [Shard], the implementation of rows.State. Different shards may be written
// concurrently. Other goroutines read through a [Reader] on a [Snapshot].
//
// Engines and a [Cache] are safe for concurrent use. A Shard, a Reader, a [Batch] and an
// [Iterator] must be used by one goroutine at a time. The package's only goroutines
// are Pebble's own, one per open database that updates its ledger, and those of
// [Ahead.Run] until it returns.
//
// The package is not stable: any release may change it.
package store

import (
	"errors"
	"time"
)

// ErrClosed is returned by an engine after Close.
var ErrClosed = errors.New("store is closed")

// Source is a readable set of rows: the current state of an [Engine], or a [Snapshot].
type Source interface {
	// Get returns a copy of key's value.
	Get(key []byte) (value []byte, ok bool, err error)
	// NewIter returns an iterator over the current rows in [start, end). A nil end
	// means no upper bound. The caller must close it.
	NewIter(start, end []byte) (Iterator, error)
}

// Snapshot is a point-in-time Source. It keeps compactions from freeing space, so
// close it promptly. If Install later replaces a key range, reading that range from
// the snapshot returns [ErrReplaced]; iterators that were already open are unaffected.
type Snapshot interface {
	Source
	Close() error
}

// Engine is an ordered key space with atomic, ordered batches. Two implementations: Pebble (OpenPebble) and memory (OpenMemory).
// After a crash the rows are those of a prefix of the committed batches that contains at least every synced one.
type Engine interface {
	Source
	// NewSnapshot returns a snapshot of the current rows. Use one for reads that must
	// be consistent with each other.
	NewSnapshot() (Snapshot, error)
	NewBatch() Batch
	// Commit applies b, which must not be used afterwards. The writes are visible when
	// Commit returns. With sync, they are durable when wait returns nil; without it,
	// wait is nil. wait must be called once, from any goroutine. The waits for one
	// goroutine's commits must be called in commit order.
	Commit(b Batch, sync bool) (wait func() error, err error)
	// NewImport starts collecting rows to replace those in [start, end). Both bounds
	// are required.
	NewImport(start, end []byte) (Import, error)
	// Install atomically replaces all rows in the import's range with the import's
	// rows, of which there may be none. When it returns, the change and all earlier
	// commits are visible and durable. Other goroutines may commit to other ranges
	// meanwhile, with a delay of some milliseconds, but not to this one. After an
	// error in the import's own files, the engine is unchanged and the import must be
	// aborted. Any other error is permanent.
	Install(Import) error
	// Metrics returns sizes and counters, for metrics and bench.
	Metrics() Metrics
	Close() error
}

// Batch collects writes, which apply in their order. Keys and values are copied. Len is the number of writes. DeleteRange
// removes [start, end); an empty range removes nothing.
type Batch interface {
	Set(key, value []byte)
	Delete(key []byte)
	DeleteRange(start, end []byte)
	Len() int
}

// Iterator iterates over rows in key order. It has no position until First is called.
// Key and Value are valid until the next move.
type Iterator interface {
	First() bool
	Next() bool
	// Find moves to the row of key, which lies within the bounds, and reports whether there is one. Next must not follow it.
	Find(key []byte) bool
	// SetBounds restricts the iterator to [start, end), which must lie within its
	// original range. It takes effect at the next First.
	SetBounds(start, end []byte)
	Valid() bool
	Key() []byte
	Value() []byte
	Error() error
	Close() error
}

// Metrics holds an engine's statistics.
type Metrics struct {
	// Volume is the size that the file system had when the engine was opened.
	Volume         Volume
	DiskBytes      uint64
	WALBytes       uint64
	Gets           uint64
	Iters          uint64
	L0Sublevels    int
	CompactionDebt uint64
	MemTableBytes  uint64
	CacheBytes     int64
	// Pressure is the percentage of new work that should be rejected so that flushes
	// and compactions can keep up. Beyond 100, the engine stalls all writes itself.
	Pressure int
	// WriteStalls is how often writes were held back because flushes or compactions could not keep up.
	WriteStalls uint64
	// Yielded is the total time for which compactions have paused. See Pebble.Yield.
	Yielded time.Duration
	// Imports counts imports started, and Installs those installed.
	Imports, Installs uint64
}
