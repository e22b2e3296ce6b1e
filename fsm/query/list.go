package query

import (
	"bytes"
	"cmp"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// JobQuery selects jobs of one tenant.
type JobQuery struct {
	// Where has the tenant, and may have a queue, an id prefix and labels.
	Where *storagev1.Selection
	// State is unspecified for all jobs that are not deleted.
	State storagev1.JobState
	// Recurring leaves out one-shot jobs.
	Recurring bool
}

// WithIDPrefix returns a copy of q with another id prefix.
func (q JobQuery) WithIDPrefix(prefix string) JobQuery {
	q.Where = q.Where.CloneVT()
	q.Where.IdPrefix = prefix
	return q
}

// ListJobs returns up to limit of a tenant's jobs by id, from cursor on. It reads about budget rows at most: a page may
// be short, or empty, and still carry the cursor of the next.
func ListJobs(r rows.Reader, q JobQuery, cursor []byte, limit, budget int) (jobs []JobView, next []byte) {
	prefix := filterPrefix(keys.KindJob, q.Where)
	start := prefix
	if bytes.HasPrefix(cursor, prefix) {
		start = cursor
	}
	// The finder has no budget, so that each job is looked up completely or not at
	// all.
	f, size := search.NewFinder(r, 0), 0
	hidden := hiddenRowsOf(r, budget)
	q.scan(r, start, keys.PrefixEnd(prefix), func(key, value []byte) bool {
		if hidden.maySkip() {
			_, j := rows.DecodeJob(key, value)
			if hidden.skip(rows.JobQueue(j)) {
				return true
			}
		}
		if f.Spend(); len(jobs) == limit || size >= bound.MaxPageBytes || f.Spent > max(budget, 1) {
			next = bytes.Clone(key)
			return false
		}
		if q.Recurring && rows.IsOneShotRow(value) {
			return true
		}
		job, j := rows.DecodeJob(key, value)
		if !q.mayMatch(job, j) {
			return true
		}
		if v := ViewOf(f, job.Tenant, job.JobID, rows.WholeJob(r, key, j), q.Where.Queue != ""); q.matches(&v) {
			jobs, size = append(jobs, v), size+v.Job.SizeVT() // the steps of a workflow can be large
		}
		return true
	})
	return jobs, next
}

// scan visits the rows of the jobs in a range. It uses the index of recurring jobs if that has all that can match.
func (q *JobQuery) scan(r rows.Reader, start, end []byte, visit func(key, value []byte) bool) {
	if q.Recurring && q.State != storagev1.JobState_JOB_STATE_DELETED && rows.ReadMeta(r).RecurringIndexed {
		rows.ScanIndexedJobs(r, start, end, visit)
		return
	}
	r.Scan(start, end, visit)
}

// mayMatch applies the filters that need only the job's row.
func (q *JobQuery) mayMatch(job keys.JobRef, j *storagev1.Job) bool {
	if (j.State == storagev1.JobState_JOB_STATE_DELETED) != (q.State == storagev1.JobState_JOB_STATE_DELETED) {
		return false
	}
	return (j.PhaseMs == 0 || q.hasState(j.State)) && filters.SelectsJob(q.Where, job, rows.JobQueue(j), j.Labels)
}

// matches applies the filters that a one-shot job's execution decides.
func (q *JobQuery) matches(v *JobView) bool {
	return q.hasState(v.State) && (q.Where.Queue == "" || q.Where.Queue == v.Job.Template.GetQueue())
}

func (q *JobQuery) hasState(state storagev1.JobState) bool {
	return q.State == storagev1.JobState_JOB_STATE_UNSPECIFIED || q.State == state
}

// jobLookupCost is how many scanned rows the lookup of an execution's job counts as.
const jobLookupCost = 8

// ListExecutions returns up to limit executions from cursor on, in an arbitrary but
// stable order. It reads at most about budget rows and returns little more than
// 8 MiB, so a page may be short or empty and still have a next cursor.
func ListExecutions(r rows.Reader, s *storagev1.Selection, cursor []byte, limit, budget int) (found []*storagev1.Execution, next []byte) {
	w := walk{Finder: search.NewFinder(skipIdle(r), max(budget, 1)), filter: s, limit: limit, hidden: hiddenRowsOf(r, budget)}
	var charged rows.Reader = lookups{r, w.Finder}
	next = w.run(cursor, func(e *storagev1.Execution, _ *storagev1.RangeVerdict, late bool) bool {
		if e == nil || late || !filters.Selects(charged, s, e) {
			return false
		}
		found = append(found, e)
		return true
	})
	return found, next
}

// lookups charges the rows that a matcher looks up to the budget of a list.
type lookups struct {
	rows.Reader
	budget *search.Finder
}

func (l lookups) Get(key []byte) ([]byte, bool) {
	l.budget.Spent += jobLookupCost
	return l.Reader.Get(key)
}

// History is a page of the outcomes of a job's occurrences.
type History struct {
	// Executions includes those that have not ended.
	Executions []*storagev1.Execution
	Verdicts   []*storagev1.RangeVerdict
	// Late are attempts that were refused: an execution's identity with the one attempt.
	Late []*storagev1.Execution
	// Next is the cursor of the next page; nil: this is the last.
	Next []byte
}

// maxHistoryRows bounds the rows that one page of history reads.
const maxHistoryRows = 20_000

// ReadHistory returns a page of up to limit items of a job's history, of all its incarnations that are still kept.
func ReadHistory(r rows.Reader, tenant, jobID string, cursor []byte, limit int) *History {
	return ReadSelectedHistory(r, keys.JobRef{Tenant: tenant, JobID: jobID}, nil, false, cursor, limit)
}

// ReadSelectedHistory is ReadHistory with an optional selection and order. Unless where is nil, the page has only the executions that
// match, so it may be short or empty and still have a next cursor.
func ReadSelectedHistory(
	r rows.Reader, job keys.JobRef, where *storagev1.Selection, isNewestFirst bool, cursor []byte, limit int,
) *History {
	if isNewestFirst {
		return readNewestHistory(r, job, where, cursor, limit)
	}
	// A sequence key would make the walk read the whole sequence.
	own := cmp.Or(where.CloneVT(), &storagev1.Selection{})
	own.Tenant, own.JobId, own.SequenceKey = job.Tenant, job.JobID, ""
	h := &History{}
	w := walk{Finder: search.NewFinder(skipIdle(r), maxHistoryRows), filter: own, limit: limit, hidden: hiddenRowsOf(r, maxHistoryRows)}
	h.Next = w.run(cursor, func(e *storagev1.Execution, v *storagev1.RangeVerdict, late bool) bool {
		isOwn := e == nil || e.Tenant == job.Tenant && e.JobId == job.JobID
		if !isOwn || !isInHistory(r, where, e, v, late) {
			return false
		}
		h.add(e, v, late)
		return true
	})
	return h
}

// isInHistory reports whether a history lists an execution, a range or a late attempt. where may be nil.
func isInHistory(r rows.Reader, where *storagev1.Selection, e *storagev1.Execution, v *storagev1.RangeVerdict, late bool) bool {
	if v != nil || late {
		return where == nil
	}
	return !rows.IsStep(e) && (where == nil || filters.Selects(r, where, e))
}

// add adds an execution, a range or a late attempt.
func (h *History) add(e *storagev1.Execution, v *storagev1.RangeVerdict, late bool) {
	switch {
	case v != nil:
		h.Verdicts = append(h.Verdicts, v)
	case late:
		h.Late = append(h.Late, e)
	default:
		h.Executions = append(h.Executions, e)
	}
}

// walk iterates in key order over the rows that can hold executions, so that a key can
// serve as a cursor.
type walk struct {
	*search.Finder
	filter *storagev1.Selection
	limit  int
	hidden hiddenRows
}

// skips reports whether a row is left out because it holds a hidden execution. Finding that out does not use the budget.
func (w *walk) skips(key, value []byte) bool {
	if !w.hidden.maySkip() {
		return false
	}
	spent := w.Spent
	e, _, _ := w.decode(key, value)
	w.Spent = spent
	return e.GetTemplate() != nil && w.hidden.skip(e.Template.Queue)
}

// run calls fn for each row from cursor on; fn reports whether it took it. It returns the next page's cursor.
func (w *walk) run(cursor []byte, fn func(e *storagev1.Execution, v *storagev1.RangeVerdict, late bool) bool) (next []byte) {
	taken, size := 0, 0
	for _, s := range w.spans() {
		if s.End != nil && bytes.Compare(cursor, s.End) >= 0 {
			continue
		}
		start := s.Start
		if bytes.Compare(cursor, start) > 0 {
			start = cursor
		}
		w.Rows.Scan(start, s.End, func(key, value []byte) bool {
			if w.skips(key, value) {
				return true
			}
			if taken >= w.limit || size >= bound.MaxPageBytes || !w.Spend() {
				next = bytes.Clone(key)
				return false
			}
			if e, v, late := w.decode(key, bytes.Clone(value)); (e != nil || v != nil) && fn(e, v, late) {
				taken++
				size += e.SizeVT()
			}
			return true
		})
		if next != nil {
			break
		}
	}
	return next
}

// endedStates are the final states other than DEAD, and unfinishedStates those that are not final.
var (
	endedStates = []storagev1.ExecutionState{
		storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED, storagev1.ExecutionState_EXECUTION_STATE_CANCELLED,
		storagev1.ExecutionState_EXECUTION_STATE_EXPIRED, storagev1.ExecutionState_EXECUTION_STATE_SKIPPED,
	}
	unfinishedStates = []storagev1.ExecutionState{
		storagev1.ExecutionState_EXECUTION_STATE_WAITING, storagev1.ExecutionState_EXECUTION_STATE_BLOCKED,
		storagev1.ExecutionState_EXECUTION_STATE_READY, storagev1.ExecutionState_EXECUTION_STATE_LEASED,
		storagev1.ExecutionState_EXECUTION_STATE_RUNNING, storagev1.ExecutionState_EXECUTION_STATE_RETRYING,
	}
)

// statesByKind has the states of the executions in each kind of row.
var statesByKind = map[byte][]storagev1.ExecutionState{
	keys.KindTimer:    {storagev1.ExecutionState_EXECUTION_STATE_WAITING},
	keys.KindReady:    {storagev1.ExecutionState_EXECUTION_STATE_READY},
	keys.KindLeased:   {storagev1.ExecutionState_EXECUTION_STATE_LEASED},
	keys.KindRetrying: {storagev1.ExecutionState_EXECUTION_STATE_RETRYING},
	keys.KindDead:     {storagev1.ExecutionState_EXECUTION_STATE_DEAD},
	keys.KindEnded:    endedStates,
	keys.KindStep:     append([]storagev1.ExecutionState{storagev1.ExecutionState_EXECUTION_STATE_DEAD}, endedStates...),
	keys.KindHeld: {
		storagev1.ExecutionState_EXECUTION_STATE_READY, storagev1.ExecutionState_EXECUTION_STATE_BLOCKED,
		storagev1.ExecutionState_EXECUTION_STATE_RUNNING,
	},
}

// mayHold reports whether a kind of row can hold an execution that matches where, which may be nil.
func mayHold(kind byte, where *storagev1.Selection) bool {
	return where == nil || filters.MayHaveState(where, statesByKind[kind]...)
}

// spans returns the key ranges to read for the filter, in order.
func (w *walk) spans() []keys.Span {
	f := w.filter
	if f.SequenceKey != "" {
		return w.sequenceSpans()
	}
	var spans []keys.Span
	for _, kind := range [...]byte{keys.KindRetrying, keys.KindDead, keys.KindHeld} {
		if mayHold(kind, f) {
			spans = append(spans, keys.PrefixSpan(keys.RowsPrefix(kind, f.Tenant, f.JobId)))
		}
	}
	if mayHold(keys.KindLeased, f) {
		spans = append(spans, keys.PrefixSpan([]byte{keys.KindLeased}))
	}
	if mayHold(keys.KindReady, f) {
		spans = append(spans, search.ReadySpans(w.Rows, f.Tenant, f.Queue)...)
	}
	if f.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP {
		if mayHold(keys.KindStep, f) {
			spans = append(spans, keys.PrefixSpan(keys.RowsPrefix(keys.KindStep, f.Tenant, f.JobId)))
		}
		return spans
	}
	if mayHold(keys.KindTimer, f) {
		spans = append(spans, w.waitingSpans()...)
	}
	if mayHold(keys.KindEnded, f) {
		spans = append(spans, w.endedSpans()...)
	}
	return spans
}

// waitingSpans is the timer index, or the one timer that a job can have there.
func (w *walk) waitingSpans() []keys.Span {
	f := w.filter
	if f.Tenant == "" || f.JobId == "" {
		return []keys.Span{keys.PrefixSpan([]byte{keys.KindTimer})}
	}
	j := rows.ReadJob(w.Rows, f.Tenant, f.JobId)
	if j == nil || !series.IsOneShot(j) {
		return nil
	}
	return []keys.Span{keys.PrefixSpan(keys.JobTimer(j.Schedule.GetAtMs(), keys.TimerOneShot, f.Tenant, f.JobId))}
}

func (w *walk) endedSpans() []keys.Span {
	var spans []keys.Span
	for _, bucket := range search.NewFinder(w.Rows, 0).LiveBuckets() {
		prefix := keys.EndedBucket(bucket)
		if w.filter.Tenant != "" {
			prefix = keys.AppendName(prefix, w.filter.Tenant)
			if w.filter.JobId != "" {
				prefix = keys.AppendName(prefix, w.filter.JobId)
			} else {
				prefix = append(prefix, sequenceTag(w.filter)...)
			}
		}
		spans = append(spans, keys.PrefixSpan(prefix))
	}
	return spans
}

// decode decodes a row as an execution, a range verdict or a late attempt, sharing
// memory with value. It returns zero values for a timer that holds no execution.
func (w *walk) decode(key, value []byte) (e *storagev1.Execution, v *storagev1.RangeVerdict, late bool) {
	switch key[0] {
	case keys.KindRetrying:
		id := keys.MustIdentity(key)
		e, _ = w.At(keys.ExecutionTimer(rows.RetryTime(key, value), keys.TimerRetry, &id), &id)
		return e, nil, false
	case keys.KindTimer:
		t := keys.MustTimer(key)
		if t.Kind != keys.TimerOneShot {
			return nil, nil, false
		}
		return rows.DecodeNamed(key, value, &t.ID), nil, false
	case keys.KindEnded:
		ref := keys.MustEnded(key)
		if ref.Char == keys.CharRange {
			v = &storagev1.RangeVerdict{}
			rows.MustDecode(key, value, v.UnmarshalVT)
			return nil, v, false
		}
		return rows.DecodeNamed(key, value, &ref.ID), nil, ref.Char == keys.CharLate
	case keys.KindHeld, keys.KindDead, keys.KindStep:
		id := keys.MustIdentity(key)
		if e = rows.DecodeNamed(key, value, &id); w.filter.SequenceKey != "" && rows.HoldsPosition(e) {
			return nil, nil, false // it is listed at its position
		}
		return withBlocker(w.Rows, e), nil, false
	case keys.KindSequence:
		return w.member(key, value), nil, false
	default:
		return rows.DecodeExecution(key, value), nil, false
	}
}

// ScanDead calls fn for each dead letter that matches the filter. It stops after reading about
// maxRows rows or maxBytes bytes, and reports whether rows were left. The execution shares
// memory with the reader, so fn must copy what it keeps.
func ScanDead(r rows.Reader, where *storagev1.Selection, maxRows, maxBytes int, fn func(*storagev1.Execution)) (more bool) {
	rows.ScanPrefix(r, deadPrefix(where), func(key, value []byte) bool {
		if more = maxRows <= 0 || maxBytes <= 0; more {
			return false
		}
		maxRows, maxBytes = maxRows-1, maxBytes-len(value)
		id := keys.MustIdentity(key)
		if e := rows.DecodeNamed(key, value, &id); filters.Selects(r, where, e) {
			fn(e)
		}
		return true
	})
	return more
}

// ScanRetried is ScanDead for the unfinished executions whose last attempt failed.
//
// It reads the ready executions last, because most of those have never failed.
func ScanRetried(r rows.Reader, where *storagev1.Selection, maxRows, maxBytes int, fn func(*storagev1.Execution)) (more bool) {
	w := walk{Finder: search.NewFinder(r, 0), filter: where}
	for _, s := range w.spans() {
		if more || s.Start[0] == keys.KindDead || s.Start[0] == keys.KindEnded || s.Start[0] == keys.KindStep {
			continue
		}
		r.Scan(s.Start, s.End, func(key, value []byte) bool {
			more = maxRows <= 0 || maxBytes <= 0
			if more {
				return false
			}
			e, _, _ := w.decode(key, value)
			maxRows, maxBytes = maxRows-1, maxBytes-e.SizeVT()
			if e != nil && !filters.IsFinal(e.State) && filters.FailedAttempt(e) != nil && filters.Selects(r, where, e) {
				fn(e)
			}
			return true
		})
	}
	return more
}

// TenantsWithDead returns up to limit of the tenants that have dead letters, in order. It
// reads one row for each.
func TenantsWithDead(r rows.Reader, limit int) (tenants []string) {
	for start := []byte{keys.KindDead}; start != nil && len(tenants) < limit; {
		from := start
		start = nil
		r.Scan(from, []byte{keys.KindDead + 1}, func(key, _ []byte) bool {
			id := keys.MustIdentity(key)
			tenants, start = append(tenants, strings.Clone(id.Tenant)), keys.PrefixEnd(keys.TenantPrefix(keys.KindDead, id.Tenant))
			return false
		})
	}
	return tenants
}
