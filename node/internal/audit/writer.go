package audit

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// writeTimeout limits one write, over all shards that it tries.
	writeTimeout = 3 * time.Second
	// hedgeAfter is how long a shard may take before the next one is tried as well. The first attempt continues, so that a cluster
	// with slow disks still succeeds.
	hedgeAfter = 300 * time.Millisecond
)

// writer stores records in any shard that accepts them. It keeps to one shard until that fails, so that an intent and its outcome
// usually share a row. It is safe for concurrent use.
type writer struct {
	shards    Shards
	hasLeader func(shard uint32) bool
	// preferred is the index of the shard to try first, modulo the number of shards, which splits raise.
	preferred atomic.Int64
}

func newWriter(shards Shards, hasLeader func(shard uint32) bool) *writer {
	w := &writer{shards: shards, hasLeader: hasLeader}
	w.preferred.Store(rand.Int64N(keys.Slots)) // spreads the nodes over the shards
	return w
}

// write returns nil once one shard has committed the records.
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
	if len(failures) == 0 {
		return ctx.Err()
	}
	return failures[0]
}

func (w *writer) writeTo(ctx context.Context, shard uint32, records []*storagev1.AuditRecord) error {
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
