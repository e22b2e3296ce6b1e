package store

import (
	"context"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/bloom"
	"github.com/cockroachdb/pebble/v2/vfs"
)

// Options configure OpenPebble. The zero value of each field has a default.
type Options struct {
	// CacheBytes is Pebble's block cache, 64 MiB by default. It may use twice MemTableBytes more while memtables are small.
	CacheBytes int64
	// MemTableBytes is the size of one memtable. The default of 48 MiB is large so
	// that raft log rows are usually deleted before they are flushed. Up to three
	// memtables may wait to be flushed. A small volume limits it; see [Volume.Scale].
	MemTableBytes uint64
	// FS is the file system. The default is the operating system's, monitored for hung
	// writes.
	FS vfs.FS
	// EncryptionKey, if not nil, encrypts the database's files. It must be EncryptionKeyBytes random bytes, and the same
	// whenever the database is opened. Encrypt converts an unencrypted database.
	EncryptionKey []byte
	// Logger receives Pebble's log: routine messages at debug level and problems at
	// warn level. The default discards them.
	Logger *slog.Logger
	// OnFatal is called once, on any goroutine and perhaps inside Pebble's locks, when the engine fails with nobody to
	// return the error to: a flush, a compaction or a log file that cannot be written, a checksum that does not match, a
	// disk that hangs. It must end the process (os.Exit: Pebble does not survive unwinding) and must not call the engine. If
	// it returns, everything after it fails, and Commit and Close may block or panic. The default panics.
	OnFatal func(error)
}

// NewMemoryFS returns an empty in-memory file system for Options.FS.
func NewMemoryFS() vfs.FS { return vfs.NewMem() }

const (
	defaultCacheBytes    = 64 << 20
	defaultMemTableBytes = 48 << 20
	// minMemTableBytes is what Pebble itself starts with.
	minMemTableBytes = 64 << 10
	maxMemTableBytes = 1 << 30

	// formatVersion is pinned: a store is never upgraded by an upgrade of the library alone.
	formatVersion = pebble.FormatValueSeparation
	// maxUnflushedMemTables is how many memtables may wait to be flushed before writes
	// stall. Pebble keeps one more log file than that for reuse, each the size of a
	// memtable, and they count towards disk usage.
	maxUnflushedMemTables = 3
	bloomBitsPerKey       = 10
	maxOpenFiles          = 1000
	// tableBlockBytes is twice the default. Larger blocks make compactions cheaper and uncached reads of single rows more expensive.
	tableBlockBytes = 8 << 10
	// A compaction starts at l0Start/2 sublevels. Each one rewrites the level below,
	// and the later it runs, the more rows have been deleted. Writes stall at l0Stop.
	// Pressure rises from l0PressureStart to l0Full, where node/replica accepts no more new
	// work.
	l0Start         = 8
	l0PressureStart = 12
	l0Full          = 20
	l0Stop          = 24
	// lastMemTablePressure is the pressure when the memtable that fills is the last one before writes stop.
	lastMemTablePressure = 75
	// denseTombstones is the fraction of a table's blocks that must be mostly
	// tombstones to trigger an early compaction. Rows constantly move between keys
	// here, so nearly every flush would reach Pebble's default of a tenth.
	denseTombstones = 0.5
	// levelBaseBytes is how much the first level below L0 holds. History rows arrive in no order, so each round of compactions
	// from L0 rewrites most of that level to add a few memtables to it.
	levelBaseBytes = 64 << 20
	// l0TableBytes is the size of a table in L0, which doubles with each level, and manifestBytes the size at which the
	// manifest is rewritten. All three are Pebble's defaults. A small volume scales them, because a compaction needs free
	// space for its output.
	l0TableBytes  = 2 << 20
	manifestBytes = 128 << 20
	bytesPerSync  = 1 << 20
	// rangeDeleteDelay is when a range delete forces a flush, so that the space of a
	// truncated log is freed.
	rangeDeleteDelay = 10 * time.Second
	// deletionRate limits file deletion, in bytes per second, because SSDs stall when
	// many files are deleted at once.
	deletionRate = 64 << 20
	// diskSlow is how long one disk operation may take before it is worth a warning.
	diskSlow = 5 * time.Second
	// diskHung is how long one disk operation may take before the node gives up, so
	// that others can take over.
	diskHung = 15 * time.Second
	// diskReports is the longest gap between Pebble's reports of a slow operation
	// while the process is running. Pebble checks every 2 seconds.
	diskReports = 5 * time.Second
)

// complete fills in defaults and validates the options.
func (o *Options) complete() error {
	if o.CacheBytes == 0 {
		o.CacheBytes = defaultCacheBytes
	}
	if o.MemTableBytes == 0 {
		o.MemTableBytes = defaultMemTableBytes
	}
	if o.Logger == nil {
		o.Logger = slog.New(slog.DiscardHandler)
	}
	if o.OnFatal == nil {
		o.OnFatal = func(err error) { panic(err) }
	}
	if o.EncryptionKey != nil && len(o.EncryptionKey) != EncryptionKeyBytes {
		return fmt.Errorf("encryption key: has %d bytes, must have %d", len(o.EncryptionKey), EncryptionKeyBytes)
	}
	if o.CacheBytes < 0 {
		return fmt.Errorf("cache bytes: must not be negative, got %d", o.CacheBytes)
	}
	if o.MemTableBytes < minMemTableBytes || o.MemTableBytes > maxMemTableBytes {
		return fmt.Errorf("memtable bytes: %d is outside the allowed range of %d to %d", o.MemTableBytes, minMemTableBytes, maxMemTableBytes)
	}
	return nil
}

// pebbleOptions returns Pebble's settings for a combined log and state store on a
// small machine. They differ from the defaults to suit a scheduler's load: few keys
// per command, short-lived rows, and one fsync per loop iteration.
func (o *Options) pebbleOptions(p *Pebble) *pebble.Options {
	settings := &pebble.Options{
		FormatMajorVersion: formatVersion,
		// Pebble charges memtables to its cache. The active one and the one being
		// flushed must not starve reads.
		CacheSize:                   o.CacheBytes + 2*int64(o.MemTableBytes),
		MemTableSize:                o.MemTableBytes,
		MemTableStopWritesThreshold: maxUnflushedMemTables,
		MaxOpenFiles:                maxOpenFiles,
		L0CompactionThreshold:       l0Start,
		L0StopWritesThreshold:       l0Stop,
		LBaseMaxBytes:               int64(p.volume.Scale(levelBaseBytes)),
		MaxManifestFileSize:         int64(p.volume.Scale(manifestBytes)),
		BytesPerSync:                bytesPerSync,
		FlushDelayDeleteRange:       rangeDeleteDelay,
		TargetByteDeletionRate:      deletionRate,
		// Run one compaction, or two when behind, to leave the CPUs to the replication
		// loop.
		CompactionConcurrencyRange: func() (lower, upper int) { return 1, 2 },
		// No delay between fsyncs is needed, because batches grow while one is in
		// progress.
		WALMinSyncInterval: func() time.Duration { return 0 },
		Logger:             &pebbleLogger{o.Logger, p},
		FS:                 o.FS,
	}
	settings.TargetFileSizes[0] = int64(p.volume.Scale(l0TableBytes))
	settings.Experimental.TombstoneDenseCompactionThreshold = denseTombstones
	// The other presets use zstd, for which a build without cgo creates a new decoder for every block.
	settings.ApplyCompressionSettings(func() pebble.DBCompressionSettings { return pebble.DBCompressionFastest })
	for i := range settings.Levels {
		settings.Levels[i].FilterPolicy = bloom.FilterPolicy(bloomBitsPerKey)
		settings.Levels[i].BlockSize = tableBlockBytes
	}
	settings.AddEventListener(o.listener(p))
	return settings
}

// listener logs Pebble's background activity and fails the engine on background
// errors.
func (o *Options) listener(p *Pebble) pebble.EventListener {
	routine := pebble.MakeLoggingEventListener(&pebbleLogger{o.Logger, p})
	routine.BackgroundError = func(err error) {
		p.fatal(fmt.Errorf("background flush or compaction of the store failed: %w", err))
	}
	routine.DataCorruption = func(info pebble.DataCorruptionInfo) {
		p.fatal(damaged("%s is corrupt or missing: %w", info.Path, info.Details))
	}
	created := routine.WALCreated
	routine.WALCreated = func(info pebble.WALCreateInfo) {
		created(info)
		if info.Err != nil {
			p.fatal(fmt.Errorf("create the store's write-ahead log: %w", info.Err))
			return
		}
		p.tracker.logCreated(uint64(info.FileNum))
	}
	manifestCreated := routine.ManifestCreated
	routine.ManifestCreated = func(info pebble.ManifestCreateInfo) {
		manifestCreated(info)
		if info.Err == nil {
			p.tracker.manifestCreated(uint64(info.FileNum))
		}
	}
	var hang hangWatch
	routine.DiskSlow = func(info pebble.DiskSlowInfo) {
		if hang.reported(time.Now(), info.Duration) {
			p.fatal(fmt.Errorf("write store: %s", info))
			return
		}
		o.Logger.Warn("disk is slow", "operation", info.OpType.String(), "path", info.Path, "duration", info.Duration)
	}
	routine.WriteStallBegin = func(info pebble.WriteStallBeginInfo) {
		p.stalls.Add(1)
		o.Logger.Warn("writes to the store are stalled", "reason", info.Reason)
	}
	routine.WriteStallEnd = func() { o.Logger.Info("writes to the store have resumed") }
	return routine
}

// hangWatch distinguishes a hung disk from a suspended process. In both cases an
// operation seems slow, but only a running process gets periodic reports about it. The
// zero value is ready to use.
type hangWatch struct {
	mu sync.Mutex
	// first and last are the reports of the present series.
	first, last time.Time
}

// reported notes that an operation has taken that long, and reports whether the disk hangs.
func (h *hangWatch) reported(now time.Time, took time.Duration) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	if now.Sub(h.last) > diskReports {
		h.first = now
	}
	h.last = now
	return took >= diskHung && now.Sub(h.first) >= diskHung-2*diskSlow
}

// pebbleLogger adapts slog for Pebble. Where Pebble would exit the process, it fails
// the engine instead.
type pebbleLogger struct {
	log    *slog.Logger
	engine *Pebble
}

func (l *pebbleLogger) Infof(format string, args ...any) { l.line(slog.LevelDebug, format, args) }

func (l *pebbleLogger) Errorf(format string, args ...any) { l.line(slog.LevelWarn, format, args) }

func (l *pebbleLogger) Fatalf(format string, args ...any) {
	failure := fatalMessage{text: fmt.Sprintf(format, args...)}
	for _, arg := range args {
		if err, ok := arg.(error); ok {
			failure.cause = err
		}
	}
	l.engine.fatal(failure)
}

func (l *pebbleLogger) line(level slog.Level, format string, args []any) {
	if !l.log.Enabled(context.Background(), level) {
		return
	}
	l.log.Log(context.Background(), level, "pebble", "line", fmt.Sprintf(format, args...))
}
