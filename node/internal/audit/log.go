// Package audit writes and reads the replicated audit log. Package rpc records privileged calls through Log and lists them through
// Reader, and offline operations call LeaveRecord. Log and Reader are safe for concurrent use.
//
// A record may be stored in any shard, so the log accepts writes as long as one shard has a quorum. The time and the id identify a
// record. Writing it again, to the same shard or to another, only adds an outcome or raises the count, and Reader merges the
// copies. Every write can therefore be retried, and an outcome is kept even if the shard with its intent is lost.
package audit

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	"github.com/carillon-scheduler/carillon/node/internal/loop"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	// recordTimeout is how long Begin and Record wait. It exceeds writeTimeout, so that the result of a write reaches them.
	recordTimeout = 4 * time.Second
	// outcomeWait is how long a call waits for its outcome to be stored before it responds.
	outcomeWait = time.Second
	// A failed write is repeated after retryWaiting if a call is waiting for it, and otherwise after retryBackground.
	retryWaiting    = 50 * time.Millisecond
	retryBackground = time.Second
)

// failOverCall is the one call that must be served while no shard accepts writes, because it ends that state.
const failOverCall = "FailOver"

// Shards is the part of the gateway that the audit log uses.
type Shards interface {
	Shards() []uint32
	Do(ctx context.Context, shard uint32, cmd *storagev1.Command) (result.Result, error)
	shard.Viewer
}

// Config is what New needs.
type Config struct {
	Shards Shards
	// HasLeader reports whether this node knows of a leader of the shard.
	HasLeader func(shard uint32) bool
	// Isolated reports whether this node is cut off from every shard's leader. It may be nil.
	Isolated func() bool
	// Now returns the node's clock in milliseconds since 1970.
	Now func() int64
	// Node is the name of this node.
	Node string
	// Dir is the data directory. It is empty for a node in memory.
	Dir    string
	Logger *slog.Logger
}

// Log implements access.AuditLog. It writes only while Run is running.
type Log struct {
	cfg     Config
	ids     *idSource
	queue   *queue
	writer  *writer
	denials *denials

	written, refused, dropped atomic.Uint64
}

// Stats are the counters of a Log.
type Stats struct {
	// Written counts stored intents, outcomes and updates of denials.
	Written uint64
	// Refused counts the calls of Begin and Record that failed.
	Refused uint64
	// Dropped counts the outcomes that were discarded because they could be neither queued nor saved.
	Dropped uint64
	// Pending is the number of records that wait to be stored.
	Pending int
}

// New returns a log. The caller must run it.
func New(cfg Config) *Log {
	return &Log{cfg: cfg, ids: newIDSource(), queue: newQueue(), writer: newWriter(cfg.Shards, cfg.HasLeader), denials: newDenials()}
}

// Stats returns the current counters.
func (l *Log) Stats() Stats {
	return Stats{Written: l.written.Load(), Refused: l.refused.Load(), Dropped: l.dropped.Load(), Pending: l.queue.len()}
}

// Begin implements access.AuditLog.
func (l *Log) Begin(ctx context.Context, a access.Action) (finish func(outcome string), err error) {
	intent := l.newRecord(a)
	if err := l.store(ctx, intent); err != nil {
		if a.Name == failOverCall && l.cfg.Dir != "" && ctx.Err() == nil {
			return l.beginLocally(intent)
		}
		// The intent may still be committed. Its outcome then stays unknown, because the caller may act without the log.
		return nil, err
	}
	return func(outcome string) {
		select {
		case <-l.storeEventually(withOutcome(intent, outcome)):
		case <-time.After(outcomeWait):
		}
	}, nil
}

// beginLocally records an intent in the data directory, from where the next start replicates it.
func (l *Log) beginLocally(intent *storagev1.AuditRecord) (finish func(outcome string), err error) {
	if err := save(l.cfg.Dir, []*storagev1.AuditRecord{intent}); err != nil {
		return nil, fmt.Errorf("save an audit record in %s: %w", l.cfg.Dir, err)
	}
	return func(outcome string) { l.storeEventually(withOutcome(intent, outcome)) }, nil
}

// Record implements access.AuditLog.
func (l *Log) Record(ctx context.Context, a access.Action, outcome string) error {
	return l.store(ctx, withOutcome(l.newRecord(a), outcome))
}

// Count implements access.AuditLog.
func (l *Log) Count(a access.Action, outcome string) {
	l.denials.add(l.cfg.Now(), a, outcome, l.newRecord)
}

func (l *Log) newRecord(a access.Action) *storagev1.AuditRecord {
	return newRecord(l.ids.next(), l.cfg.Now(), l.cfg.Node, a)
}

var errNotStored = &shard.Unavailable{
	Reason:     "no shard accepts writes; check `carillon cluster status`",
	RetryAfter: time.Second,
}

// store returns once rec is durable, or gives up after recordTimeout.
func (l *Log) store(ctx context.Context, rec *storagev1.AuditRecord) (err error) {
	if l.cfg.Isolated != nil && l.cfg.Isolated() {
		l.refused.Add(1)
		return errNotStored
	}
	waiting, cancel := context.WithTimeout(ctx, recordTimeout)
	defer cancel()
	e := newEntry(rec, waiting.Done())
	if err = l.queue.add(e); err == nil {
		select {
		case err = <-e.result:
		case <-waiting.Done():
			if err = ctx.Err(); err == nil {
				err = errNotStored
			}
		}
	}
	if err != nil {
		l.refused.Add(1)
	}
	return err
}

// storeEventually queues a record that is retried until it is stored. If the queue is full or the log has stopped, it saves the record in
// the data directory, for the next start. The channel receives a value when it has been stored, saved or dropped, or when the log stops.
func (l *Log) storeEventually(rec *storagev1.AuditRecord) <-chan error {
	e := newEntry(rec, nil)
	err := l.queue.add(e)
	if err == nil {
		return e.result
	}
	if l.cfg.Dir != "" {
		err = save(l.cfg.Dir, []*storagev1.AuditRecord{rec})
	}
	if err != nil {
		l.dropped.Add(1)
		l.cfg.Logger.Error("an audit record cannot be stored", "actor", rec.Actor, "action", rec.Action, "target", rec.Target,
			"outcome", rec.Outcome, "request_id", rec.RequestId, "error", err)
	}
	e.result <- err
	return e.result
}

// Run writes records until ctx ends. It then saves those that are still unwritten in the data directory, for the next start.
func (l *Log) Run(ctx context.Context) error {
	var producers sync.WaitGroup
	producers.Go(func() { l.importSaved(ctx) })
	producers.Go(func() { l.flushDenials(ctx) })
	for ctx.Err() == nil {
		retry := l.writeBatch(ctx)
		select {
		case <-ctx.Done():
		case <-l.queue.added:
		case <-retry:
		}
	}
	producers.Wait()
	unwritten := append(l.queue.close(), l.denials.takeChanged()...)
	if len(unwritten) == 0 || l.cfg.Dir == "" {
		return nil
	}
	if err := save(l.cfg.Dir, unwritten); err != nil {
		l.cfg.Logger.Error("audit records are lost, because they could neither be replicated nor saved", "records", len(unwritten), "error", err)
	}
	return nil
}

// writeBatch writes the oldest queued records. After a failure it returns a channel that fires when it is time to try again.
func (l *Log) writeBatch(ctx context.Context) (retry <-chan time.Time) {
	batch := l.queue.peek()
	if len(batch) == 0 {
		return nil
	}
	records := make([]*storagev1.AuditRecord, len(batch))
	for i, e := range batch {
		records[i] = e.record
	}
	err := l.writer.write(ctx, records)
	if err == nil {
		l.written.Add(uint64(len(batch)))
		l.queue.complete(len(batch))
		return nil
	}
	l.cfg.Logger.Debug("audit records not stored yet", "records", len(batch), "error", err)
	if l.queue.hasWaiting() {
		return time.After(retryWaiting)
	}
	return time.After(retryBackground)
}

// flushDenials writes the aggregated denials that have changed, at most once per denialFlushEvery, until ctx ends.
func (l *Log) flushDenials(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-l.denials.changed:
		}
		// Waiting keeps denials from filling the queue while no shard accepts writes.
		for _, rec := range l.denials.takeChanged() {
			select {
			case <-ctx.Done():
			case <-l.storeEventually(rec):
			}
		}
		if loop.Sleep(ctx, denialFlushEvery) != nil {
			return
		}
	}
}

// importSaved replicates the records in the data directory, and removes each file once its records are durable. If the node stops
// in between, the next start writes the same records again, which changes nothing.
func (l *Log) importSaved(ctx context.Context) {
	if l.cfg.Dir == "" {
		return
	}
	paths, err := savedFiles(l.cfg.Dir)
	if err != nil {
		l.cfg.Logger.Error("cannot look for saved audit records", "error", err)
	}
	for _, path := range paths {
		if err := l.importFile(ctx, path); err != nil && ctx.Err() == nil {
			l.cfg.Logger.Error("cannot import saved audit records; the next start tries again",
				"file", path, "error", err)
		}
	}
}

func (l *Log) importFile(ctx context.Context, path string) error {
	records, err := load(path, l.cfg.Node)
	if err != nil {
		return err
	}
	// The records bypass the queue, which would save them a second time if the node stopped.
	for batch := range slices.Chunk(records, bound.MaxAuditBatch) {
		for began := time.Now(); l.writer.write(ctx, batch) != nil; {
			// Leaders are usually elected within the first moments of a start.
			if err := loop.Sleep(ctx, min(retryWaiting+time.Since(began)/10, retryBackground)); err != nil {
				return err
			}
		}
		l.written.Add(uint64(len(batch)))
	}
	return os.Remove(path)
}
