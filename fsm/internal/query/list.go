package query

import (
	"bytes"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/filters"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/search"
	"github.com/carillon-scheduler/carillon/fsm/internal/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// JobFilter selects jobs. Empty fields match all; deleted jobs only when their state is asked for.
type JobFilter struct {
	Tenant   string
	Queue    string
	State    storagev1.JobState
	IDPrefix string
	Labels   []LabelFilter
	// Recurring leaves out one-shot jobs.
	Recurring bool
}

// LabelFilter asks for a label, of any value or of one.
type LabelFilter struct {
	Key, Value string
	AnyValue   bool
}

func ListJobs(r rows.Reader, filter JobFilter, cursor []byte, limit, budget int) (jobs []JobView, next []byte) {
	prefix := append(keys.TenantPrefix(keys.KindJob, filter.Tenant), filter.IDPrefix...)
	start := prefix
	if bytes.HasPrefix(cursor, prefix) {
		start = cursor
	}
	// The finder has no budget, so that each job is looked up completely or not at
	// all.
	f, size := search.NewFinder(r, 0), 0
	hidden := hiddenRowsOf(r, budget)
	filter.scan(r, start, keys.PrefixEnd(prefix), func(key, value []byte) bool {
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
		if filter.Recurring && rows.IsOneShotRow(value) {
			return true
		}
		job, j := rows.DecodeJob(key, value)
		if !filter.mayMatch(j) {
			return true
		}
		if v := ViewOf(f, job.Tenant, job.JobID, rows.WholeJob(r, key, j), filter.Queue != ""); filter.matches(&v) {
			jobs, size = append(jobs, v), size+v.Job.SizeVT() // the steps of a workflow can be large
		}
		return true
	})
	return jobs, next
}

// scan visits the rows of the jobs in a range. It uses the index of recurring jobs if that has all that can match.
func (f *JobFilter) scan(r rows.Reader, start, end []byte, visit func(key, value []byte) bool) {
	if f.Recurring && f.State != storagev1.JobState_JOB_STATE_DELETED && rows.ReadMeta(r).RecurringIndexed {
		rows.ScanIndexedJobs(r, start, end, visit)
		return
	}
	r.Scan(start, end, visit)
}

// mayMatch applies the filters that need only the job's row.
func (f *JobFilter) mayMatch(j *storagev1.Job) bool {
	if (j.State == storagev1.JobState_JOB_STATE_DELETED) != (f.State == storagev1.JobState_JOB_STATE_DELETED) {
		return false
	}
	if series.IsOneShot(j) && f.Queue != "" && j.Queue != f.Queue {
		return false
	}
	if j.PhaseMs != 0 && (f.Queue != "" && f.Queue != rows.JobQueue(j) || f.State != storagev1.JobState_JOB_STATE_UNSPECIFIED && f.State != j.State) {
		return false
	}
	return hasLabels(j, f.Labels)
}

func hasLabels(j *storagev1.Job, labels []LabelFilter) bool {
	for _, want := range labels {
		if !filters.HasLabel(j.Labels, want.Key, want.Value, want.AnyValue) {
			return false
		}
	}
	return true
}

func (f *JobFilter) matches(v *JobView) bool {
	return (f.State == storagev1.JobState_JOB_STATE_UNSPECIFIED || f.State == v.State) &&
		(f.Queue == "" || f.Queue == v.Job.Template.GetQueue())
}

func ListExecutions(r rows.Reader, filter ExecutionFilter, cursor []byte, limit, budget int) (found []*storagev1.Execution, next []byte) {
	return ListExecutionsByLabel(r, filter, nil, cursor, limit, budget)
}

// jobLookupCost is how many scanned rows the lookup of an execution's job counts as.
const jobLookupCost = 8

func ListExecutionsByLabel(
	r rows.Reader, filter ExecutionFilter, labels []LabelFilter, cursor []byte, limit, budget int,
) (found []*storagev1.Execution, next []byte) {
	w := walk{Finder: search.NewFinder(r, max(budget, 1)), filter: filter, limit: limit, hidden: hiddenRowsOf(r, budget)}
	matches := filter.matcher(lookups{r, w.Finder}, labels)
	next = w.run(cursor, func(e *storagev1.Execution, _ *storagev1.RangeVerdict, late bool) bool {
		if e == nil || late || !matches(e) {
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

func ListDead(r rows.Reader, filter ExecutionFilter, cursor []byte, limit, budget int) (found []*storagev1.Execution, next []byte) {
	filter.State = storagev1.ExecutionState_EXECUTION_STATE_DEAD
	return ListExecutions(r, filter, cursor, limit, budget)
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

// ReadSelectedHistory implements fsm.ReadSelectedHistory.
func ReadSelectedHistory(r rows.Reader, f ExecutionFilter, isNewestFirst bool, cursor []byte, limit int) *History {
	if isNewestFirst {
		return readNewestHistory(r, f, cursor, limit)
	}
	h, matches := &History{}, f.matcher(r, nil)
	w := walk{Finder: search.NewFinder(r, maxHistoryRows), filter: f, limit: limit, hidden: hiddenRowsOf(r, maxHistoryRows)}
	h.Next = w.run(cursor, func(e *storagev1.Execution, v *storagev1.RangeVerdict, late bool) bool {
		return h.add(&f, matches, e, v, late)
	})
	return h
}

// add adds an execution, a range or a late attempt if the history of f has it, and reports whether it did.
func (h *History) add(
	f *ExecutionFilter, matches func(*storagev1.Execution) bool, e *storagev1.Execution, v *storagev1.RangeVerdict, late bool,
) bool {
	switch {
	case f.Selection != nil && (v != nil || late):
		return false
	case v != nil:
		h.Verdicts = append(h.Verdicts, v)
	case !matches(e), rows.IsStep(e) && !late:
		return false
	case late:
		h.Late = append(h.Late, e)
	default:
		h.Executions = append(h.Executions, e)
	}
	return true
}

// walk iterates in key order over the rows that can hold executions, so that a key can
// serve as a cursor.
type walk struct {
	*search.Finder
	filter ExecutionFilter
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

// spans returns the key ranges to read for the filter, in order.
func (w *walk) spans() []keys.Span {
	f := w.filter
	if f.SequenceKey != "" {
		return w.sequenceSpans()
	}
	var spans []keys.Span
	wants := f.mayHaveState
	if wants(storagev1.ExecutionState_EXECUTION_STATE_RETRYING) {
		spans = append(spans, keys.PrefixSpan(keys.RowsPrefix(keys.KindRetrying, f.Tenant, f.JobID)))
	}
	if wants(storagev1.ExecutionState_EXECUTION_STATE_DEAD) {
		spans = append(spans, keys.PrefixSpan(keys.RowsPrefix(keys.KindDead, f.Tenant, f.JobID)))
	}
	if wants(storagev1.ExecutionState_EXECUTION_STATE_READY, storagev1.ExecutionState_EXECUTION_STATE_BLOCKED,
		storagev1.ExecutionState_EXECUTION_STATE_RUNNING) {
		spans = append(spans, keys.PrefixSpan(keys.RowsPrefix(keys.KindHeld, f.Tenant, f.JobID)))
	}
	if wants(storagev1.ExecutionState_EXECUTION_STATE_LEASED) {
		spans = append(spans, keys.PrefixSpan([]byte{keys.KindLeased}))
	}
	if wants(storagev1.ExecutionState_EXECUTION_STATE_READY) {
		spans = append(spans, search.ReadySpans(w.Rows, f.Tenant, f.Queue)...)
	}
	if f.Kind == storagev1.ExecutionKind_EXECUTION_KIND_STEP {
		if wants(endedStates...) || wants(storagev1.ExecutionState_EXECUTION_STATE_DEAD) {
			spans = append(spans, keys.PrefixSpan(keys.RowsPrefix(keys.KindStep, f.Tenant, f.JobID)))
		}
		return spans
	}
	if wants(storagev1.ExecutionState_EXECUTION_STATE_WAITING) {
		spans = append(spans, w.waitingSpans()...)
	}
	if wants(endedStates...) {
		spans = append(spans, w.endedSpans()...)
	}
	return spans
}

// waitingSpans is the timer index, or the one timer that a job can have there.
func (w *walk) waitingSpans() []keys.Span {
	f := w.filter
	if f.Tenant == "" || f.JobID == "" {
		return []keys.Span{keys.PrefixSpan([]byte{keys.KindTimer})}
	}
	j := rows.ReadJob(w.Rows, f.Tenant, f.JobID)
	if j == nil || !series.IsOneShot(j) {
		return nil
	}
	return []keys.Span{keys.PrefixSpan(keys.JobTimer(j.Schedule.GetAtMs(), keys.TimerOneShot, f.Tenant, f.JobID))}
}

func (w *walk) endedSpans() []keys.Span {
	var spans []keys.Span
	for _, bucket := range search.NewFinder(w.Rows, 0).LiveBuckets() {
		prefix := keys.EndedBucket(bucket)
		if w.filter.Tenant != "" {
			prefix = keys.AppendName(prefix, w.filter.Tenant)
			if w.filter.JobID != "" {
				prefix = keys.AppendName(prefix, w.filter.JobID)
			} else {
				prefix = append(prefix, w.filter.tag()...)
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

func ScanDead(r rows.Reader, filter ExecutionFilter, maxRows, maxBytes int, fn func(*storagev1.Execution)) (more bool) {
	matches := filter.matcher(r, nil)
	rows.ScanPrefix(r, filter.deadPrefix(), func(key, value []byte) bool {
		if more = maxRows <= 0 || maxBytes <= 0; more {
			return false
		}
		maxRows, maxBytes = maxRows-1, maxBytes-len(value)
		id := keys.MustIdentity(key)
		if e := rows.DecodeNamed(key, value, &id); matches(e) {
			fn(e)
		}
		return true
	})
	return more
}

// ScanRetried implements fsm.ScanRetried. It reads the ready executions last, because most of those have never failed.
func ScanRetried(r rows.Reader, filter ExecutionFilter, maxRows, maxBytes int, fn func(*storagev1.Execution)) (more bool) {
	w, matches := walk{Finder: search.NewFinder(r, 0), filter: filter}, filter.matcher(r, nil)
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
			if e != nil && !filters.IsFinal(e.State) && filters.FailedAttempt(e) != nil && matches(e) {
				fn(e)
			}
			return true
		})
	}
	return more
}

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
