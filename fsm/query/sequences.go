package query

import (
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// MayBeInSequence reports whether the id of an execution's job has a tag, and was not generated for a unique or debounce key.
func MayBeInSequence(id keys.Identity) bool {
	tag := keys.LeadingTag(id.JobID)
	prefix, hasKeyedSuffix := strings.CutSuffix(id.JobID, spec.KeyedJobID("-", id.Incarnation))
	return tag != "" && !(hasKeyedSuffix && len(prefix+"-") == len(idhash.KeyPrefix(tag, "", "", "")))
}

func isHead(r rows.Reader, e *storagev1.Execution) bool {
	return e.Template.GetSequence() != nil && rows.ReadHead(r, e).GetPosition() == rows.Position(e)
}

// ScanBlocked calls fn for the jobs behind e in its sequence, up to the next dead letter or until fn returns false. It does nothing
// unless e is the head, or a dead letter that holds a position.
func ScanBlocked(r rows.Reader, e *storagev1.Execution, fn func(jobID string) bool) {
	if rows.HoldsPosition(e) || isHead(r, e) {
		rows.ScanFollowers(r, keys.SequenceOf(e.Tenant, e.JobId, e.Template).At(rows.Position(e)+1), func(m *storagev1.SequenceMember) bool {
			return !m.Dead && fn(m.JobId)
		})
	}
}

// ScanDeadMembers examines up to maxRows dead letters that hold a position in a sequence, and calls fn for those that match.
func ScanDeadMembers(r rows.Reader, where *storagev1.Selection, maxRows int, fn func(*storagev1.Execution)) {
	scanDeadMembers(r, deadPrefix(where), func(_, _ []byte, e *storagev1.Execution) bool {
		if filters.Selects(r, where, e) {
			fn(e)
		}
		maxRows--
		return maxRows > 0
	})
}

// scanDeadMembers calls fn for the dead letters with a key prefix that hold a position, until it returns false. They are adjacent
// in the expiry index, so other dead letters cost nothing.
func scanDeadMembers(r rows.Reader, prefix []byte, fn func(key, value []byte, e *storagev1.Execution) bool) {
	rows.ScanPrefix(r, keys.Expiry(rows.NeverExpires, keys.ExpireDead, prefix[1:]), func(expiry, _ []byte) bool {
		key := keys.ExpiryTarget(expiry)
		value, ok := r.Get(key)
		return !ok || fn(key, value, rows.DecodeNamed(key, value, new(keys.MustIdentity(key))))
	})
}

// sequenceTag returns the start of the ids of the jobs with the filter's sequence key, or "" if it has none.
func sequenceTag(f *storagev1.Selection) string {
	if f.SequenceKey == "" {
		return ""
	}
	return idhash.TagOf(f.SequenceKey)
}

// deadPrefix starts the keys of the dead letters that can match.
func deadPrefix(f *storagev1.Selection) []byte {
	prefix := keys.RowsPrefix(keys.KindDead, f.Tenant, f.JobId)
	if f.JobId == "" {
		prefix = append(prefix, sequenceTag(f)...)
	}
	return prefix
}

// sequenceSpans is spans for a filter with a sequence key: the dead letters without a position, the members, and the history.
func (w *walk) sequenceSpans() (spans []keys.Span) {
	f := w.filter
	if filters.MayHaveState(f, storagev1.ExecutionState_EXECUTION_STATE_DEAD) {
		spans = append(spans, keys.PrefixSpan(deadPrefix(f)))
	}
	if filters.MayHaveState(f, storagev1.ExecutionState_EXECUTION_STATE_DEAD) || filters.MayHaveState(f, unfinishedStates...) {
		spans = append(spans, keys.PrefixSpan(keys.OfJob(keys.KindSequence, f.Tenant, sequenceTag(f))))
	}
	if filters.MayHaveState(f, endedStates...) {
		spans = append(spans, w.endedSpans()...)
	}
	return spans
}

// member returns the execution for a row of a sequence. It may return nil for one that cannot match.
func (w *walk) member(key, value []byte) (e *storagev1.Execution) {
	m, tenant := &storagev1.SequenceMember{}, w.filter.Tenant
	rows.MustDecode(key, value, m.UnmarshalVT)
	if !m.Dead && !filters.MayHaveState(w.filter, unfinishedStates...) {
		return nil
	}
	w.Spent += jobLookupCost
	if found, _ := FindOneShot(w.Rows, tenant, m.JobId); found.Execution.GetIncarnation() == m.Incarnation {
		return found.Execution
	}
	// The job was deleted, and remains the head until its lease ends.
	search.ScanLeases(w.Rows, func(leased *storagev1.Execution) bool {
		if leased.Tenant == tenant && leased.JobId == m.JobId && leased.Incarnation == m.Incarnation {
			e = leased.CloneVT()
		}
		return e == nil
	})
	return e
}
