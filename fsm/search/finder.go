// Package search finds executions, whose keys depend on their state, with a bounded number of
// reads. Commands and queries both use it. A Finder is for one goroutine.
//
// The package is not stable: any release may change it.
package search

import (
	"bytes"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Finder searches a shard's rows for executions. It counts the rows and seeks it uses
// against budget, where 0 means no limit.
type Finder struct {
	Rows          rows.Reader
	Spent, budget int
	buckets       []uint32
	loaded        bool
	// IndexesLeases is set when many executions are looked up. The first lookup that
	// needs the leases then puts them in byIdentity. Otherwise each lookup scans them.
	IndexesLeases bool
	byIdentity    map[keys.Identity]leasedRow
	// SkipsSteps makes Live leave out the steps of workflows, and SkipsHeld the held rows.
	SkipsSteps, SkipsHeld bool
	// streamReads counts the reads made by ready, which bound.MaxStreamReads limits.
	streamReads int
}

// leasedRow is a leased execution and its row's key.
type leasedRow struct {
	e   *storagev1.Execution
	key []byte
}

func NewFinder(r rows.Reader, budget int) *Finder { return &Finder{Rows: r, budget: budget} }

// Spend counts one row; false when that is beyond the budget.
func (f *Finder) Spend() bool {
	f.Spent++
	return !f.Exceeded()
}

func (f *Finder) Exceeded() bool { return f.budget > 0 && f.Spent > f.budget }

// Find tries the cheapest locations first. The backlog of ready executions comes last,
// because it can be by far the largest.
func (f *Finder) Find(id *keys.Identity) (*storagev1.Execution, []byte) {
	return f.find(id, f.leased)
}

func (f *Finder) find(id *keys.Identity, leased func(*keys.Identity) (*storagev1.Execution, []byte)) (*storagev1.Execution, []byte) {
	for _, lookup := range [...]func(*keys.Identity) (*storagev1.Execution, []byte){
		f.Waiting, f.Held, f.Retrying, f.Dead, f.Ended,
	} {
		if e, key := lookup(id); e != nil {
			return e, key
		}
	}
	f.Spend()
	j := rows.ReadJob(f.Rows, id.Tenant, id.JobID)
	e, key, only := f.ownStream(id, j)
	if e != nil {
		return e, key
	}
	if e, key = leased(id); e != nil || only {
		return e, key
	}
	return f.ready(id, series.Offsets(j))
}

// Unleased is Find with a few reads, for an execution that has started and can continue. It misses one that is leased, or that is ready in
// an earlier stream of its job.
func (f *Finder) Unleased(id *keys.Identity) (*storagev1.Execution, []byte) {
	lookups := []func(*keys.Identity) (*storagev1.Execution, []byte){f.Dead, f.Retrying, f.Held}
	if id.IsStep() {
		lookups[0] = f.Ended
	}
	for _, lookup := range lookups {
		if e, key := lookup(id); e != nil {
			return e, key
		}
	}
	e, key, _ := f.ownStream(id, rows.ReadJob(f.Rows, id.Tenant, id.JobID))
	return e, key
}

// At reads the execution at key if it is id.
func (f *Finder) At(key []byte, id *keys.Identity) (*storagev1.Execution, []byte) {
	f.Spend()
	value, ok := f.Rows.Get(key)
	if !ok {
		return nil, nil
	}
	e := rows.DecodeExecution(key, value)
	rows.SetNames(e, id)
	if keys.IdentityOf(e) != *id {
		return nil, nil
	}
	return e, key
}

func (f *Finder) Waiting(id *keys.Identity) (*storagev1.Execution, []byte) {
	return f.At(keys.JobTimer(id.NominalMS, keys.TimerOneShot, id.Tenant, id.JobID), id)
}

func (f *Finder) Held(id *keys.Identity) (*storagev1.Execution, []byte) {
	return f.At(keys.OfExecution(keys.KindHeld, id), id)
}

func (f *Finder) Dead(id *keys.Identity) (*storagev1.Execution, []byte) {
	return f.At(keys.OfExecution(keys.KindDead, id), id)
}

func (f *Finder) Retrying(id *keys.Identity) (*storagev1.Execution, []byte) {
	key := keys.OfExecution(keys.KindRetrying, id)
	value, ok := f.Rows.Get(key)
	if !ok {
		return nil, nil
	}
	return f.At(keys.ExecutionTimer(rows.RetryTime(key, value), keys.TimerRetry, id), id)
}

func (f *Finder) Ended(id *keys.Identity) (*storagev1.Execution, []byte) {
	if id.IsStep() {
		return f.At(keys.OfExecution(keys.KindStep, id), id)
	}
	for _, bucket := range f.LiveBuckets() {
		if e, key := f.At(keys.Ended(bucket, id, keys.KindChar(id.Kind)), id); e != nil {
			return e, key
		}
	}
	return nil, nil
}

// RecentlyEnded is Ended for an execution that is likely to be in one of the latest buckets.
func (f *Finder) RecentlyEnded(id *keys.Identity) *storagev1.Execution {
	if id.IsStep() {
		e, _ := f.Ended(id)
		return e
	}
	for _, bucket := range slices.Backward(f.LiveBuckets()) {
		if e, _ := f.At(keys.Ended(bucket, id, keys.KindChar(id.Kind)), id); e != nil {
			return e
		}
	}
	return nil
}

// LiveBuckets lists the history buckets that hold rows: at most 82.
func (f *Finder) LiveBuckets() []uint32 {
	if f.loaded {
		return f.buckets
	}
	f.loaded = true
	for start := []byte{keys.KindEnded}; start != nil && f.Spend(); {
		key, _ := rows.First(f.Rows, start, []byte{keys.KindEnded + 1})
		if key == nil {
			break
		}
		k := keys.Read(key, keys.KindEnded)
		bucket := k.U32()
		if k.Bad {
			panic(keys.Corrupt(key))
		}
		f.buckets = append(f.buckets, bucket)
		start = keys.PrefixEnd(keys.EndedBucket(bucket))
	}
	return f.buckets
}

// ownStream searches the current stream of the job j, which may be nil. only means that id cannot be ready in
// any other, since the stream of a step, or of a one-shot job that has fired, is fixed.
func (f *Finder) ownStream(id *keys.Identity, j *storagev1.Job) (e *storagev1.Execution, key []byte, only bool) {
	if id.IsStep() {
		run := rows.ReadRun(f.Rows, id)
		if p, _ := rows.ProgressOf(run, id); p != nil {
			e, key = f.InStream(id, p.Queue, p.Priority, run.FairnessKey, series.Offsets(j)...)
			return e, key, true
		}
	}
	if j == nil || j.Incarnation != id.Incarnation {
		return nil, nil, false
	}
	if series.IsOneShot(j) {
		e, key = f.InStream(id, j.Queue, j.Priority, j.FairnessKey)
		return e, key, id.Kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE
	}
	t := j.Template
	if t == nil {
		return nil, nil, false
	}
	e, key = f.InStream(id, t.Queue, t.Priority, t.FairnessKey, series.Offsets(j)...)
	return e, key, false
}

// InStream reads the keys that id can have in a stream: one for each of the jitter offsets that it may have, and one without.
func (f *Finder) InStream(id *keys.Identity, queue string, priority uint32, fairness string, offsetsMS ...int64) (*storagev1.Execution, []byte) {
	stream := keys.Stream{Queue: queue, Priority: priority, FairnessKey: fairness}
	for _, offsetMS := range offsetsMS {
		if !keys.FitsReadyKey(offsetMS) {
			continue
		}
		if e, key := f.At(keys.ReadyIn(stream, id, offsetMS), id); e != nil {
			return e, key
		}
	}
	return f.At(keys.ReadyIn(stream, id, 0), id)
}

// ready searches every stream of the tenant, within bound.MaxStreamReads. This finds
// executions created before their job's queue, priority or fairness key changed, or
// before it was deleted. If the tenant has more streams, such an execution may not be
// found until it is leased or has ended, but it still runs.
func (f *Finder) ready(id *keys.Identity, offsetsMS []int64) (e *storagev1.Execution, key []byte) {
	if f.streamReads >= bound.MaxStreamReads {
		return nil, nil
	}
	walk := NewFinder(f.Rows, bound.MaxStreamReads-f.streamReads)
	walk.Streams(id.Tenant, func(queue, fairness string, priority uint32, _ []byte) bool {
		e, key = walk.InStream(id, queue, priority, fairness, offsetsMS...)
		return e == nil
	})
	f.streamReads += walk.Spent
	f.Spent += walk.Spent
	return e, key
}

// Streams calls fn for the tenant's distinct (queue, priority, fairness key) among the ready rows, with the prefix of
// their keys. It seeks from one to the next.
func (f *Finder) Streams(tenant string, fn func(queue, fairness string, priority uint32, prefix []byte) bool) {
	start := []byte{keys.KindReady}
	for start != nil && f.Spend() {
		key, _ := rows.First(f.Rows, start, []byte{keys.KindReady + 1})
		if key == nil {
			return
		}
		id, queue, fairness, priority, ok := keys.ParseReady(key)
		if !ok {
			panic(keys.Corrupt(key))
		}
		switch {
		case id.Tenant < tenant:
			start = keys.AppendName(keys.ReadyPriorityPrefix(queue, priority), tenant)
		case id.Tenant > tenant:
			start = keys.PrefixEnd(keys.ReadyPriorityPrefix(queue, priority))
		default:
			prefix := keys.ReadyStreamPrefix(queue, priority, tenant, fairness)
			if !fn(queue, fairness, priority, prefix) {
				return
			}
			start = keys.PrefixEnd(prefix)
		}
	}
}

// leased scans the leases. There are few, and they are not indexed by identity.
func (f *Finder) leased(id *keys.Identity) (found *storagev1.Execution, at []byte) {
	if f.IndexesLeases && f.byIdentity == nil {
		f.byIdentity = map[keys.Identity]leasedRow{}
		f.leases(func(key []byte, e *storagev1.Execution) bool {
			f.byIdentity[keys.IdentityOf(e)] = leasedRow{e, key}
			return true
		})
	}
	if f.byIdentity != nil {
		row := f.byIdentity[*id]
		return row.e, row.key
	}
	f.leases(func(key []byte, e *storagev1.Execution) bool {
		if keys.IdentityOf(e) == *id {
			found, at = e, key
		}
		return found == nil
	})
	return found, at
}

func (f *Finder) leases(fn func(key []byte, e *storagev1.Execution) bool) {
	rows.ScanKind(f.Rows, keys.KindLeased, func(key, value []byte) bool {
		return f.Spend() && fn(bytes.Clone(key), rows.DecodeExecution(key, bytes.Clone(value)))
	})
}

// Live collects the keys of a job's live executions. Ready ones come last, because a
// backlog may use up the budget and running executions must be found to be cancelled.
// complete is false if limit or the budget ended the search.
func (f *Finder) Live(tenant, jobID string, limit int) (rowKeys [][]byte, complete bool) {
	add := func(key []byte, id keys.Identity) bool {
		if f.SkipsSteps && id.IsStep() {
			return !f.Exceeded()
		}
		if len(rowKeys) >= limit || f.Exceeded() {
			complete = false
			return false
		}
		rowKeys = append(rowKeys, key)
		return true
	}
	complete = true
	if !f.SkipsHeld {
		rows.ScanPrefix(f.Rows, keys.OfJob(keys.KindHeld, tenant, jobID), func(key, _ []byte) bool {
			id, _ := keys.IdentityIn(key)
			f.Spend()
			return add(bytes.Clone(key), id)
		})
	}
	rows.ScanPrefix(f.Rows, keys.OfJob(keys.KindRetrying, tenant, jobID), func(key, value []byte) bool {
		id := keys.MustIdentity(key)
		f.Spend()
		return add(keys.ExecutionTimer(rows.RetryTime(key, value), keys.TimerRetry, &id), id)
	})
	if complete {
		f.leases(func(key []byte, e *storagev1.Execution) bool {
			return e.Tenant != tenant || e.JobId != jobID || add(key, keys.IdentityOf(e))
		})
	}
	if complete {
		f.Streams(tenant, func(_, _ string, _ uint32, prefix []byte) bool {
			rows.ScanPrefix(f.Rows, prefix, func(key, _ []byte) bool {
				id, _, _, _, ok := keys.ParseReady(key)
				return f.Spend() && (!ok || id.JobID != jobID || add(bytes.Clone(key), id))
			})
			return complete && !f.Exceeded()
		})
	}
	return rowKeys, complete && !f.Exceeded()
}

// Predecessors returns the keys of the leases of a job's earlier incarnations.
func (f *Finder) Predecessors(tenant, jobID string, incarnation uint64) (rowKeys [][]byte) {
	rows.ScanKind(f.Rows, keys.KindLeased, func(key, value []byte) bool {
		// Decoding every lease of a busy shard would stall it.
		if id, _ := rows.FieldBytes(value, rows.ExecutionJobID); string(id) == jobID {
			if e := rows.DecodeExecution(key, value); e.Tenant == tenant && e.Incarnation < incarnation {
				rowKeys = append(rowKeys, bytes.Clone(key))
			}
		}
		return f.Spend()
	})
	return rowKeys
}

// ReadLive returns the execution of a leased, retrying, held or ready row, and the key
// that it is stored at. It returns nil if the row is gone.
func ReadLive(r rows.Reader, key []byte) (e *storagev1.Execution, at []byte) {
	if key[0] == keys.KindRetrying {
		id, _ := keys.ParseExecution(key, keys.KindRetrying)
		return NewFinder(r, 0).Retrying(&id)
	}
	return rows.ExecutionAt(r, key), key
}

// ReadySpans returns key ranges that include the ready rows of a tenant and a queue, either of
// which may be empty.
func ReadySpans(r rows.Reader, tenant, queue string) []keys.Span {
	switch {
	case queue != "":
		return []keys.Span{keys.PrefixSpan(keys.ReadyQueuePrefix(queue))}
	case tenant == "":
		return []keys.Span{keys.PrefixSpan([]byte{keys.KindReady})}
	default:
		var spans []keys.Span
		seek := NewFinder(r, bound.MaxListSeeks)
		seek.Streams(tenant, func(_, _ string, _ uint32, prefix []byte) bool {
			spans = append(spans, keys.PrefixSpan(prefix))
			return true
		})
		if seek.Exceeded() {
			return []keys.Span{keys.PrefixSpan([]byte{keys.KindReady})}
		}
		return spans
	}
}

// ScanLeases calls fn for the live leases by fencing number, until it returns false.
func ScanLeases(r rows.Reader, fn func(*storagev1.Execution) bool) {
	NewFinder(r, 0).leases(func(_ []byte, e *storagev1.Execution) bool { return fn(e) })
}
