package audit

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// writeTimeout limits one write, over all shards that it tries.
	writeTimeout = 3 * time.Second
	// hedgeAfter is how long a shard may take before the next one is tried as well. The first attempt continues, so that a cluster
	// with slow disks still succeeds.
	hedgeAfter = 300 * time.Millisecond
)

var errBelowLevel = errors.New("the shard's level has no audit log")

// writer stores records in any shard that accepts them. It keeps to one shard until that fails, so that an intent and its outcome
// usually share a row. It is safe for concurrent use.
type writer struct {
	shards    Shards
	hasLeader func(shard uint32) bool
	// preferred is the index of the shard to try first, modulo the number of shards, which splits raise.
	preferred atomic.Int64
	// atLevel has the shards that are known to be at fsm.AuditLevel or higher, which is permanent. anyAtLevel is set with the first.
	atLevel    sync.Map
	anyAtLevel atomic.Bool
}

func newWriter(shards Shards, hasLeader func(shard uint32) bool) *writer {
	w := &writer{shards: shards, hasLeader: hasLeader}
	w.preferred.Store(rand.Int64N(fsm.Slots)) // spreads the nodes over the shards
	return w
}

// write returns nil once one shard has committed the records. It returns access.ErrAuditNotReady if the shards that it could read
// are all below fsm.AuditLevel.
func (w *writer) write(ctx context.Context, records []*storagev1.AuditRecord) error {
	type attempt struct {
		index int
		err   error
	}
	var running sync.WaitGroup
	defer running.Wait()
	ctx, cancel := context.WithTimeout(ctx, writeTimeout)
	defer cancel()

	ids, first := w.shards.Shards(), int(w.preferred.Load())
	results := make(chan attempt, len(ids))
	var failures []error
	for started := 0; len(failures) < len(ids) && ctx.Err() == nil; {
		var hedge <-chan time.Time
		if started < len(ids) {
			index := first + started
			running.Go(func() { results <- attempt{index, w.writeTo(ctx, ids[index%len(ids)], records)} })
			started, hedge = started+1, time.After(hedgeAfter)
		}
		select {
		case <-ctx.Done():
		case <-hedge:
		case result := <-results:
			if result.err == nil {
				w.preferred.Store(int64(result.index))
				return nil
			}
			failures = append(failures, result.err)
		}
	}
	if slices.Contains(failures, errBelowLevel) && !w.anyAtLevel.Load() {
		return access.ErrAuditNotReady
	}
	if len(failures) == 0 {
		return ctx.Err()
	}
	return failures[0]
}

func (w *writer) writeTo(ctx context.Context, shard uint32, records []*storagev1.AuditRecord) error {
	if err := w.checkLevel(ctx, shard); err != nil {
		return err
	}
	if !w.hasLeader(shard) {
		return fmt.Errorf("shard %d has no leader", shard)
	}
	res, err := w.shards.Do(ctx, shard, &storagev1.Command{PutAudit: &storagev1.PutAudit{Records: records}})
	if err != nil {
		return fmt.Errorf("write to shard %d: %w", shard, err)
	}
	if res.Refusal != nil {
		return fmt.Errorf("write to shard %d: %s", shard, res.Refusal.Message)
	}
	return nil
}

// checkLevel returns nil if the shard accepts audit records. A stale read is enough, because a level is never lowered.
func (w *writer) checkLevel(ctx context.Context, shard uint32) error {
	if _, known := w.atLevel.Load(shard); known {
		return nil
	}
	level := uint32(0)
	err := w.shards.View(ctx, shard, true, func(r fsm.Reader) error {
		level = fsm.ReadMeta(r).GetLevel()
		return nil
	})
	if err != nil {
		return fmt.Errorf("read the level of shard %d: %w", shard, err)
	}
	if level < fsm.AuditLevel {
		return errBelowLevel
	}
	w.atLevel.Store(shard, struct{}{})
	w.anyAtLevel.Store(true)
	return nil
}
