package fsm

import (
	"bytes"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// CachedKinds are the kinds of rows worth caching after a write. Ready and leased rows
// are read again soon.
var CachedKinds = []byte{KindReady, KindLeased}

// Find returns the execution with the given id, in any state, and its row's key. It
// serves reads and lets the leader make hints. It scans all leases but only a bounded
// part of the backlog; see finder.ready.
func Find(r Reader, executionID string) (e *storagev1.Execution, key []byte, ok bool) {
	id, err := ParseExecutionID(executionID)
	if err != nil {
		return nil, nil, false
	}
	e, key = newFinder(r, 0).find(&id)
	return e, key, e != nil
}

// FindAll is like Find for several executions, but scans the leases at most once. It
// calls fn with the index of each id; e is nil if it was not found.
func FindAll(r Reader, executionIDs []string, fn func(i int, e *storagev1.Execution, key []byte)) {
	f := newFinder(r, 0)
	f.indexesLeases = true
	for i, s := range executionIDs {
		id, err := ParseExecutionID(s)
		if err != nil {
			fn(i, nil, nil)
			continue
		}
		e, key := f.find(&id)
		fn(i, e, key)
	}
}

// OneShot is what a job's rows say about its only scheduled execution.
type OneShot struct {
	// Recurring means that the job is not a one-shot job. Only Deleted is then valid.
	Recurring bool
	Deleted   bool
	// ID is the execution's identity. It changes when the job is rescheduled.
	ID Identity
	// Execution is nil if it is no longer retained.
	Execution *storagev1.Execution
	// Paused means that the job was paused before it fired. Its execution has no row
	// then, and Execution is the one that resuming the job would store.
	Paused bool
}

// FindOneShot returns the scheduled execution of a job, even a deleted one. ok is false
// if there is neither a job nor a tombstone.
func FindOneShot(r Reader, tenant, jobID string) (found OneShot, ok bool) {
	j := ReadJob(r, tenant, jobID)
	if j == nil {
		return OneShot{}, false
	}
	found = OneShot{Recurring: !isOneShot(j), Deleted: j.State == storagev1.JobState_JOB_STATE_DELETED}
	if found.Recurring {
		return found, true
	}
	found.ID, found.Paused = oneShotIdentity(tenant, jobID, j), j.Template != nil
	if found.Paused {
		found.Execution = &storagev1.Execution{
			Tenant: tenant, JobId: jobID, Incarnation: j.Incarnation, JobVersion: j.Version, OneShot: true, Template: j.Template,
			Kind: found.ID.Kind, NominalMs: found.ID.NominalMS, State: storagev1.ExecutionState_EXECUTION_STATE_WAITING,
		}
		return found, true
	}
	found.Execution, _ = newFinder(r, 0).find(&found.ID)
	return found, true
}

// LiveExecutionKeys returns the row keys of up to limit held, retrying, ready or
// leased executions of a job, of any incarnation. A one-shot job that has not fired is
// not included. complete reports that there are no more. It can be false even with few
// keys, because the search of the tenant's backlog is bounded.
func LiveExecutionKeys(r Reader, tenant, jobID string, limit int) (keys [][]byte, complete bool) {
	return newFinder(r, maxHintRows).live(tenant, jobID, limit)
}

// finder searches a shard's rows for executions. It counts the rows and seeks it uses
// against budget, where 0 means no limit.
type finder struct {
	r             Reader
	spent, budget int
	buckets       []uint32
	loaded        bool
	// indexesLeases is set when many executions are looked up. The first lookup that
	// needs the leases then puts them in byIdentity. Otherwise each lookup scans them.
	indexesLeases bool
	byIdentity    map[Identity]leasedRow
	// streamReads counts the reads made by ready, which maxStreamReads limits.
	streamReads int
}

// leasedRow is a leased execution and its row's key.
type leasedRow struct {
	e   *storagev1.Execution
	key []byte
}

func newFinder(r Reader, budget int) *finder { return &finder{r: r, budget: budget} }

// spend counts one row; false when that is beyond the budget.
func (f *finder) spend() bool {
	f.spent++
	return !f.exceeded()
}

func (f *finder) exceeded() bool { return f.budget > 0 && f.spent > f.budget }

// find tries the cheapest locations first. The backlog of ready executions comes last,
// because it can be by far the largest.
func (f *finder) find(id *Identity) (*storagev1.Execution, []byte) {
	for _, lookup := range [...]func(*Identity) (*storagev1.Execution, []byte){
		f.waiting, f.held, f.retrying, f.dead, f.ended,
	} {
		if e, key := lookup(id); e != nil {
			return e, key
		}
	}
	e, key, only := f.ownStream(id)
	if e != nil {
		return e, key
	}
	if e, key = f.leased(id); e != nil || only {
		return e, key
	}
	return f.ready(id)
}

// at reads the execution at key if it is id.
func (f *finder) at(key []byte, id *Identity) (*storagev1.Execution, []byte) {
	f.spend()
	value, ok := f.r.Get(key)
	if !ok {
		return nil, nil
	}
	e := decodeExecution(key, value)
	name(e, id)
	if IdentityOf(e) != *id {
		return nil, nil
	}
	return e, key
}

func (f *finder) waiting(id *Identity) (*storagev1.Execution, []byte) {
	return f.at(timerJobKey(id.NominalMS, TimerOneShot, id.Tenant, id.JobID), id)
}

func (f *finder) held(id *Identity) (*storagev1.Execution, []byte) {
	return f.at(identKey(KindHeld, id), id)
}

func (f *finder) dead(id *Identity) (*storagev1.Execution, []byte) {
	return f.at(identKey(KindDead, id), id)
}

func (f *finder) retrying(id *Identity) (*storagev1.Execution, []byte) {
	key := identKey(KindRetrying, id)
	value, ok := f.r.Get(key)
	if !ok {
		return nil, nil
	}
	return f.at(timerIdentKey(retryTime(key, value), TimerRetry, id), id)
}

// retryTime returns the time of a retrying execution's timer.
func retryTime(key, value []byte) int64 {
	k := readPart(value)
	at := k.time()
	if !k.end() {
		panic(corrupt(key))
	}
	return at
}

func (f *finder) ended(id *Identity) (*storagev1.Execution, []byte) {
	for _, bucket := range f.liveBuckets() {
		if e, key := f.at(endedKey(bucket, id, kindChar(id.Kind)), id); e != nil {
			return e, key
		}
	}
	return nil, nil
}

// liveBuckets lists the history buckets that hold rows: at most 82.
func (f *finder) liveBuckets() []uint32 {
	if f.loaded {
		return f.buckets
	}
	f.loaded = true
	for start := []byte{KindEnded}; start != nil && f.spend(); {
		key, _ := firstIn(f.r, start, []byte{KindEnded + 1})
		if key == nil {
			break
		}
		k := readKey(key, KindEnded)
		bucket := k.u32()
		if k.bad {
			panic(corrupt(key))
		}
		f.buckets = append(f.buckets, bucket)
		start = PrefixEnd(endedBucket(bucket))
	}
	return f.buckets
}

// ownStream searches the job's current stream. only means that id cannot be ready in
// any other, since a one-shot job's stream is fixed once it has fired.
func (f *finder) ownStream(id *Identity) (e *storagev1.Execution, key []byte, only bool) {
	f.spend()
	j := ReadJob(f.r, id.Tenant, id.JobID)
	if j == nil || j.Incarnation != id.Incarnation {
		return nil, nil, false
	}
	if isOneShot(j) {
		e, key = f.inStream(id, j.Queue, j.Priority, j.FairnessKey)
		return e, key, id.Kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE
	}
	t := j.Template
	if t == nil {
		return nil, nil, false
	}
	e, key = f.inStream(id, t.Queue, t.Priority, t.FairnessKey)
	return e, key, false
}

// inStream reads the one key that id can have in a stream.
func (f *finder) inStream(id *Identity, queue string, priority uint32, fairness string) (*storagev1.Execution, []byte) {
	return f.at(ReadyKey(&storagev1.Execution{
		Tenant: id.Tenant, JobId: id.JobID, Incarnation: id.Incarnation, Kind: id.Kind, NominalMs: id.NominalMS,
		Discriminator: id.Discriminator,
		Template:      &storagev1.Template{Queue: queue, Priority: priority, FairnessKey: fairness},
	}), id)
}

// ready searches every stream of the tenant, within maxStreamReads. This finds
// executions created before their job's queue, priority or fairness key changed, or
// before it was deleted. If the tenant has more streams, such an execution may not be
// found until it is leased or has ended, but it still runs.
func (f *finder) ready(id *Identity) (e *storagev1.Execution, key []byte) {
	if f.streamReads >= maxStreamReads {
		return nil, nil
	}
	walk := newFinder(f.r, maxStreamReads-f.streamReads)
	walk.streams(id.Tenant, func(queue, fairness string, priority uint32, _ []byte) bool {
		e, key = walk.inStream(id, queue, priority, fairness)
		return e == nil
	})
	f.streamReads += walk.spent
	f.spent += walk.spent
	return e, key
}

// streams calls fn for the tenant's distinct (queue, priority, fairness key) among the ready rows, with the prefix of
// their keys. It seeks from one to the next.
func (f *finder) streams(tenant string, fn func(queue, fairness string, priority uint32, prefix []byte) bool) {
	start := []byte{KindReady}
	for start != nil && f.spend() {
		key, _ := firstIn(f.r, start, []byte{KindReady + 1})
		if key == nil {
			return
		}
		id, queue, fairness, priority, ok := parseReadyKey(key)
		if !ok {
			panic(corrupt(key))
		}
		switch {
		case id.Tenant < tenant:
			start = appendName(ReadyPriorityPrefix(queue, priority), tenant)
		case id.Tenant > tenant:
			start = PrefixEnd(ReadyPriorityPrefix(queue, priority))
		default:
			prefix := ReadyStreamPrefix(queue, priority, tenant, fairness)
			if !fn(queue, fairness, priority, prefix) {
				return
			}
			start = PrefixEnd(prefix)
		}
	}
}

// leased scans the leases. There are few, and they are not indexed by identity.
func (f *finder) leased(id *Identity) (found *storagev1.Execution, at []byte) {
	if f.indexesLeases && f.byIdentity == nil {
		f.byIdentity = map[Identity]leasedRow{}
		f.leases(func(key []byte, e *storagev1.Execution) bool {
			f.byIdentity[IdentityOf(e)] = leasedRow{e, key}
			return true
		})
	}
	if f.byIdentity != nil {
		row := f.byIdentity[*id]
		return row.e, row.key
	}
	f.leases(func(key []byte, e *storagev1.Execution) bool {
		if IdentityOf(e) == *id {
			found, at = e, key
		}
		return found == nil
	})
	return found, at
}

func (f *finder) leases(fn func(key []byte, e *storagev1.Execution) bool) {
	scanKind(f.r, KindLeased, func(key, value []byte) bool {
		return f.spend() && fn(bytes.Clone(key), decodeExecution(key, bytes.Clone(value)))
	})
}

// live collects the keys of a job's live executions. Ready ones come last, because a
// backlog may use up the budget and running executions must be found to be cancelled.
// complete is false if limit or the budget ended the search.
func (f *finder) live(tenant, jobID string, limit int) (keys [][]byte, complete bool) {
	add := func(key []byte) bool {
		if len(keys) >= limit || f.exceeded() {
			complete = false
			return false
		}
		keys = append(keys, key)
		return true
	}
	complete = true
	scanUnder(f.r, namedKey(KindHeld, tenant, jobID), func(key, _ []byte) bool { f.spend(); return add(bytes.Clone(key)) })
	scanUnder(f.r, namedKey(KindRetrying, tenant, jobID), func(key, value []byte) bool {
		id := mustIdent(key)
		f.spend()
		return add(timerIdentKey(retryTime(key, value), TimerRetry, &id))
	})
	if complete {
		f.leases(func(key []byte, e *storagev1.Execution) bool {
			return e.Tenant != tenant || e.JobId != jobID || add(key)
		})
	}
	if complete {
		f.streams(tenant, func(_, _ string, _ uint32, prefix []byte) bool {
			scanUnder(f.r, prefix, func(key, _ []byte) bool {
				id, _, _, _, ok := parseReadyKey(key)
				return f.spend() && (!ok || id.JobID != jobID || add(bytes.Clone(key)))
			})
			return complete && !f.exceeded()
		})
	}
	return keys, complete && !f.exceeded()
}
