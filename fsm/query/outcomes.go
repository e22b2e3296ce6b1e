package query

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// maxIndexedReady is how many ready rows an OutcomeReader loads into memory.
	maxIndexedReady = 10_000
	// DeletedJobKeptMS is how long the row of a deleted job is kept.
	DeletedJobKeptMS = bound.RecordKeptMS
)

// StoredOutcome summarizes a row that accounts for scheduled times of a job: a scheduled
// execution in any state, or a range verdict.
type StoredOutcome struct {
	// FromMS and ToMS are inclusive, and equal for an execution.
	FromMS, ToMS int64
	// State is the execution's state. It is unspecified for a range verdict.
	State storagev1.ExecutionState
	// Uncounted marks a verdict that was recorded without evaluating the schedule, and
	// whose bounds are therefore not occurrences.
	Uncounted bool

	// The other fields describe unfinished executions.
	Queue         string
	Held, Started bool
	// DueMS is when the execution became ready, or when its timer or its lease expires.
	DueMS int64
	// Follows means that a blocked execution is behind another job. Otherwise it waits to be woken.
	Follows bool
}

// JobRow is a job's row or tombstone, with its name.
type JobRow struct {
	keys.JobRef
	Job *storagev1.Job
}

// Execution returns the identity of the job's scheduled execution for a time.
func (j JobRow) Execution(nominalMS int64) keys.Identity {
	return keys.ScheduledIdentity(j.Tenant, j.JobID, j.Job, nominalMS)
}

// Queue returns the job's queue, or "" for a deleted recurring job.
func (j JobRow) Queue() string { return rows.JobQueue(j.Job) }

// JobRowsFrom returns up to limit job rows and tombstones in order of tenant and id,
// starting at from. The zero keys.JobRef precedes all jobs.
func JobRowsFrom(r rows.Reader, from keys.JobRef, limit int) (page []JobRow) {
	r.Scan(keys.Job(from.Tenant, from.JobID), []byte{keys.KindJob + 1}, func(key, value []byte) bool {
		ref, j := rows.DecodeJob(key, value)
		page = append(page, JobRow{ref, rows.WholeJob(r, key, j)})
		return len(page) < limit
	})
	return page
}

// ReplacesDeletedJob reports whether a job's id belonged to another job that was deleted
// within about the last DeletedJobKeptMS.
func ReplacesDeletedJob(r rows.Reader, j JobRow) bool {
	value, ok := r.Get(keys.Stop(j.Tenant, j.JobID))
	if !ok || len(value) == 0 {
		return false
	}
	deletedTo, _ := rows.DecodeU64(value[1:])
	return deletedTo != 0 && deletedTo < j.Job.Incarnation
}

// RetainedFromMS returns the earliest scheduled time whose history cannot have expired in
// a shard under a retention.
func RetainedFromMS(meta *storagev1.Meta, retentionMS int64) int64 {
	unit := int64(bound.HourMS)
	if retentionMS < bound.HourMS {
		unit = bound.MinuteMS
	}
	return meta.ClockMs/unit*unit - retentionMS + 1
}

// OutcomeReader reads the outcomes of many jobs from one snapshot. Unlike ReadOccurrences,
// it reports only what rows record, infers nothing from a job's watermark or horizon, and
// returns every row if a time has several.
//
// Leased and ready rows are not ordered by job, so it loads all leases and up to
// maxIndexedReady ready rows once. It searches the rest of a larger backlog by seeking.
type OutcomeReader struct {
	f    *search.Finder
	meta *storagev1.Meta
	// live holds the loaded executions of each job in time order. It is nil until needed.
	live map[keys.JobIncarnation][]StoredOutcome
	// stepLeases holds the lease that ends first in each workflow run, by its keys.RunIdentity.
	stepLeases map[string]StoredOutcome
	// unloadedReady is the key of the first ready row that is not in live, or nil.
	unloadedReady []byte
}

// NewOutcomeReader returns a reader that is valid as long as r is. meta is r's meta row.
func NewOutcomeReader(r rows.Reader, meta *storagev1.Meta) *OutcomeReader {
	return &OutcomeReader{f: search.NewFinder(r, 0), meta: meta}
}

// Reads returns the number of rows read and seeks made so far, other than for loading.
func (o *OutcomeReader) Reads() int { return o.f.Spent }

// Loaded reports whether the leased and ready rows have been loaded.
func (o *OutcomeReader) Loaded() bool { return o.live != nil }

// OutcomeQuery selects the outcomes of a job's current incarnation that begin in a range.
type OutcomeQuery struct {
	// FromMS and ToMS are inclusive. Executions before ExecutionsFromMS are left out.
	FromMS, ExecutionsFromMS, ToMS int64
	// Limit is the most rows to read from each place that can hold them. It must be positive.
	Limit int
	// NextMS returns the first time at or after fromMS that the schedule names. It guides
	// the search of a large backlog.
	NextMS func(fromMS int64) (atMS int64, ok bool)
}

// Read returns outcomes in order of FromMS. They are all that begin up to toMS, which is
// less than q.ToMS if a limit was reached, but never less than q.FromMS. It may leave out
// ready executions that FindReady returns. It leaves out verdicts about exclusions and
// daylight saving gaps, because those times are not occurrences.
func (o *OutcomeReader) Read(j JobRow, q OutcomeQuery) (outcomes []StoredOutcome, toMS int64) {
	o.load()
	s := outcomeSearch{OutcomeReader: o, j: j, q: q}
	s.q.ExecutionsFromMS = max(q.FromMS, q.ExecutionsFromMS)
	if !series.IsOneShot(j.Job) {
		for _, bucket := range o.f.LiveBuckets() {
			s.scan(keys.EndedBucket(bucket), keys.CharRange, q.FromMS)
		}
	}
	if s.q.ExecutionsFromMS <= s.q.ToMS {
		s.executions()
	}
	outcomes = slices.DeleteFunc(s.found, func(found StoredOutcome) bool { return found.FromMS > s.q.ToMS })
	slices.SortStableFunc(outcomes, compareOutcomes)
	return outcomes, s.q.ToMS
}

func compareOutcomes(a, b StoredOutcome) int { return cmp.Compare(a.FromMS, b.FromMS) }

// HasLargeBacklog reports whether Read may leave out ready executions whose queue, priority
// or fairness key is not that of their job.
func (o *OutcomeReader) HasLargeBacklog() bool {
	o.load()
	return o.unloadedReady != nil
}

// FindReady searches up to bound.MaxListSeeks of the tenant's ready streams for an execution.
// complete reports that there are no other streams.
func (o *OutcomeReader) FindReady(id keys.Identity) (found []StoredOutcome, complete bool) {
	walk := search.NewFinder(o.f.Rows, 2*bound.MaxListSeeks)
	offsetsMS := series.Offsets(rows.ReadJob(o.f.Rows, id.Tenant, id.JobID))
	walk.Streams(id.Tenant, func(queue, fairness string, priority uint32, _ []byte) bool {
		if e, key := walk.InStream(&id, queue, priority, fairness, offsetsMS...); e != nil {
			found = append(found, o.summary(key[0], e))
		}
		return found == nil
	})
	o.f.Spent += walk.Spent
	return found, !walk.Exceeded()
}

func (o *OutcomeReader) load() {
	if o.live != nil {
		return
	}
	o.live, o.stepLeases = map[keys.JobIncarnation][]StoredOutcome{}, map[string]StoredOutcome{}
	add := func(key, value []byte) bool {
		if e := rows.DecodeExecution(key, value); e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE {
			job := keys.JobIncarnation{Tenant: strings.Clone(e.Tenant), JobID: strings.Clone(e.JobId), Incarnation: e.Incarnation}
			o.live[job] = append(o.live[job], o.summary(key[0], e))
		} else if rows.IsStep(e) && key[0] == keys.KindLeased {
			o.addStepLease(e)
		}
		return true
	}
	rows.ScanKind(o.f.Rows, keys.KindLeased, add)
	ready := 0
	rows.ScanKind(o.f.Rows, keys.KindReady, func(key, value []byte) bool {
		if ready++; ready > maxIndexedReady {
			o.unloadedReady = bytes.Clone(key)
			return false
		}
		return add(key, value)
	})
	for _, outcomes := range o.live {
		slices.SortStableFunc(outcomes, compareOutcomes)
	}
}

// summary describes the execution in a row of the given kind. The result shares no memory
// with e.
func (o *OutcomeReader) summary(kind byte, e *storagev1.Execution) StoredOutcome {
	out := StoredOutcome{FromMS: e.NominalMs, ToMS: e.NominalMs, State: e.State}
	if kind == keys.KindEnded || kind == keys.KindDead {
		return out
	}
	out.Queue, out.Held, out.Started = strings.Clone(e.Template.GetQueue()), kind == keys.KindHeld, e.FirstStartedMs != 0
	out.DueMS = max(e.ReadyMs, e.NominalMs)
	switch {
	case kind == keys.KindLeased:
		out.DueMS = max(e.DeadlineMs, rows.GraceStartMS(o.meta, e, o.meta.LeaderSinceMs)+e.LeaseLengthMs)
	case e.State == storagev1.ExecutionState_EXECUTION_STATE_BLOCKED && e.ExtraRun:
		out.Follows = len(rows.ReadJob(o.f.Rows, e.Tenant, e.JobId).GetLiveMs()) > 0
	case e.State == storagev1.ExecutionState_EXECUTION_STATE_BLOCKED:
		out.DueMS, out.Follows = max(out.DueMS, rows.ReadHead(o.f.Rows, e).GetWakeMs()), blockerOf(o.f.Rows, e) != ""
	case e.State == storagev1.ExecutionState_EXECUTION_STATE_RUNNING:
		out.DueMS = max(out.DueMS, rows.ReadRun(o.f.Rows, new(keys.IdentityOf(e))).GetWakeMs())
	}
	return out
}

// outcomeSearch is one call of Read. A place that reaches the limit lowers q.ToMS.
type outcomeSearch struct {
	*OutcomeReader
	j     JobRow
	q     OutcomeQuery
	found []StoredOutcome
}

func (s *outcomeSearch) executions() {
	fromMS := s.q.ExecutionsFromMS
	for _, bucket := range s.f.LiveBuckets() {
		s.scan(keys.EndedBucket(bucket), keys.CharSchedule, fromMS)
	}
	for _, kind := range [...]byte{keys.KindRetrying, keys.KindDead, keys.KindHeld} {
		s.scan([]byte{kind}, keys.CharSchedule, fromMS)
	}
	if at := s.j.Job.Schedule.GetAtMs(); at >= fromMS {
		id := s.j.Execution(at)
		s.add(s.f.Waiting(&id))
	}
	live := s.live[keys.JobIncarnation{Tenant: s.j.Tenant, JobID: s.j.JobID, Incarnation: s.j.Job.Incarnation}]
	first, _ := slices.BinarySearchFunc(live, StoredOutcome{FromMS: fromMS}, compareOutcomes)
	for i, found := range live[first:] {
		if !s.fits(i, found.FromMS) {
			break
		}
		s.f.Spend()
		s.found = append(s.found, found)
	}
	if s.unloadedReady != nil {
		for _, offsetMS := range series.Offsets(s.j.Job) {
			s.seekReady(fromMS, offsetMS)
		}
		s.seekReady(fromMS, 0)
	}
}

// fits reports whether to read a row for a time after n rows from the same place. Rows for
// the same time are never separated.
func (s *outcomeSearch) fits(n int, atMS int64) bool {
	if atMS <= s.q.ToMS && n+1 >= s.q.Limit {
		s.q.ToMS = atMS
	}
	return atMS <= s.q.ToMS
}

func (s *outcomeSearch) add(e *storagev1.Execution, key []byte) {
	if e != nil {
		s.found = append(s.found, s.summary(key[0], e))
	}
}

// scan reads the job's rows from a key space that is ordered by identity.
func (s *outcomeSearch) scan(space []byte, char byte, fromMS int64) {
	if fromMS > s.q.ToMS {
		return
	}
	prefix := keys.AppendName(keys.AppendName(space, s.j.Tenant), s.j.JobID)
	prefix = slices.Clip(append(binary.BigEndian.AppendUint64(prefix, s.j.Job.Incarnation), char))
	n := 0
	s.f.Spend()
	s.f.Rows.Scan(keys.AppendTime(prefix, fromMS), keys.AppendTime(prefix, s.q.ToMS+1), func(key, value []byte) bool {
		k := keys.ReadPart(key[len(prefix):])
		id := s.j.Execution(k.Time())
		if id.Discriminator = k.Name(); !k.End() {
			panic(keys.Corrupt(key))
		}
		if !s.fits(n, id.NominalMS) {
			return false
		}
		n++
		s.f.Spend()
		switch {
		case char == keys.CharRange && id.Discriminator != "":
		case char == keys.CharRange:
			v := &storagev1.RangeVerdict{}
			rows.MustDecode(key, value, v.UnmarshalVT)
			s.found = append(s.found, StoredOutcome{FromMS: id.NominalMS, ToMS: v.ToMs, Uncounted: v.Count == 0})
		case key[0] == keys.KindRetrying:
			s.add(s.f.At(keys.ExecutionTimer(rows.RetryTime(key, value), keys.TimerRetry, &id), &id))
		default:
			s.add(rows.DecodeNamed(key, value, &id), key)
		}
		return true
	})
}

// seekReady reads the job's ready executions that were not loaded from the job's own
// stream, and whose keys hold the given jitter offset. It skips both the times that the
// schedule does not name and those for which the stream has no rows.
func (s *outcomeSearch) seekReady(fromMS, offsetMS int64) {
	j := s.j.Job
	stream := keys.Stream{Queue: j.Queue, Priority: j.Priority, FairnessKey: j.FairnessKey}
	if j.Template != nil {
		stream = keys.StreamOf(j.Template)
	}
	prefix := keys.ReadyStreamPrefix(stream.Queue, stream.Priority, s.j.Tenant, stream.FairnessKey)
	end := keys.PrefixEnd(prefix)
	for n := 0; ; n++ {
		atMS, ok := s.q.NextMS(fromMS)
		if !ok || !s.fits(n, atMS) {
			return
		}
		want := keys.ReadyIn(stream, new(s.j.Execution(atMS)), offsetMS)
		s.f.Spend()
		key, value := rows.First(s.f.Rows, want, end)
		if key == nil {
			return
		}
		if bytes.Equal(key, want) && bytes.Compare(key, s.unloadedReady) >= 0 {
			s.add(rows.DecodeExecution(key, value), key)
		}
		found := keys.ReadPart(key[len(prefix):])
		fromMS = max(atMS+1, found.Time()-offsetMS)
	}
}
