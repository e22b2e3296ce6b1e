package undelete

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A journal that does not fit into a log entry with its execution is sent ahead in pages. The pages are staged under the journal's own
// keys, with an index that expires like that of an execution that has ended. The execution takes a staged journal only if that is complete
// and from the same backup, so an undelete that is interrupted leaves nothing that could run.

const (
	// stagedKeptMS is for how long staged pages wait for their execution.
	stagedKeptMS = bound.DayMS
	// pageMarginRows and pageMarginBytes leave room in a page for the job's own rows and for the framing of the entries.
	pageMarginRows, pageMarginBytes = 100, 16 << 10
)

// pageLargestJournal sends the largest journal of the executions ahead, and reports whether there was one.
func (sv *saver) pageLargestJournal(list []*storagev1.SavedExecution) bool {
	weight := func(x *storagev1.SavedExecution) (n int) {
		for _, entry := range x.JournalEntries {
			n += entry.SizeVT() + maxBytes/bound.MaxBatch
		}
		return n
	}
	x := slices.MaxFunc(list, func(a, b *storagev1.SavedExecution) int { return weight(a) - weight(b) })
	if len(x.JournalEntries) == 0 {
		return false
	}
	x.JournalEntries, x.HasJournalPages = nil, true
	var entries []*storagev1.JournalEntry
	rows.ScanJournal(sv.r, keys.Journal(x.Execution), func(entry *storagev1.JournalEntry) bool {
		entries = append(entries, entry)
		return true
	})
	for len(entries) > 0 && sv.part != nil {
		item := sv.firstPage(x, entries)
		entries = entries[len(item.JournalPage.JournalEntries):]
		if wantsMore, err := sv.visit(item, nil); !wantsMore || err != nil {
			sv.part, sv.err = nil, err
		}
	}
	return true
}

// firstPage returns an item with as many of the first entries as fit, and at least one.
func (sv *saver) firstPage(x *storagev1.SavedExecution, entries []*storagev1.JournalEntry) *storagev1.SavedJob {
	s, e := sv.part, x.Execution
	page := &storagev1.SavedExecution{JournalIndex: x.JournalIndex, Execution: &storagev1.Execution{
		Tenant: e.Tenant, JobId: e.JobId, Incarnation: e.Incarnation, Kind: e.Kind, NominalMs: e.NominalMs, Discriminator: e.Discriminator,
		OneShot: e.OneShot,
	}}
	item := &storagev1.SavedJob{
		Tenant: s.Tenant, JobId: s.JobId, Job: s.Job, SavedMs: s.SavedMs, Part: s.Part, More: true, JournalPage: page,
	}
	freeRows, freeBytes := bound.MaxBatch-pageMarginRows-len(s.Job.QueuedMs), maxBytes-pageMarginBytes-item.SizeVT()
	for _, entry := range entries {
		freeRows, freeBytes = freeRows-1, freeBytes-entry.SizeVT()
		if len(page.JournalEntries) > 0 && (freeRows < 0 || freeBytes < 0) {
			break
		}
		page.JournalEntries = append(page.JournalEntries, entry)
	}
	return item
}

// withoutPages returns the items as a binary that does not know journal pages sees them.
func withoutPages(items []*storagev1.SavedJob) (seen []*storagev1.SavedJob) {
	for _, s := range items {
		if s.GetJournalPage() != nil {
			s = s.CloneVT()
			s.JournalPage = nil
		}
		seen = append(seen, s)
	}
	return seen
}

// isPage reports whether the item is a valid page of a journal of its job.
func (v validator) isPage(x *storagev1.SavedExecution) bool {
	return v.More && len(v.Executions)+len(v.Verdicts) == 0 && v.isOwn(x.Execution) && v.hasValidEntries(x) &&
		x.JournalIndex.GetLastPosition() > 0 && len(x.JournalEntries) > 0
}

// planPage is the plan for an item that is a page.
func (p *plan) planPage() *storagev1.UndeleteResult {
	p.report.Reason = ""
	if isBeingRemoved(rows.Get[storagev1.JournalIndex](p.Tx, keys.Journal(p.saved.JournalPage.Execution)), p.Tx.Meta.ClockMs) {
		return outcome(busy, reasonJournalRemoval)
	}
	return p.admit()
}

// isStaged reports whether stored, which may be nil, is the index of the whole journal that was sent ahead of x.
func (p *plan) isStaged(x *storagev1.SavedExecution, stored *storagev1.JournalIndex) bool {
	if !x.HasJournalPages || p.Tx.Meta.Level < bound.JournalPagesLevel {
		return false
	}
	// A dry run has staged nothing.
	return p.isPreview || stored.GetStagedFromMs() == p.saved.SavedMs && stored.GetEntries() == x.JournalIndex.GetEntries()
}

// stagePage stores the entries that the staged journal lacks. It does nothing if the shard still has the journal itself.
func (rs *Restorer) stagePage(s *storagev1.SavedJob) {
	page, key := s.JournalPage, keys.Journal(s.JournalPage.Execution)
	index := rows.Get[storagev1.JournalIndex](rs.Tx, key)
	if index != nil && index.StagedFromMs == 0 {
		return
	}
	if index == nil || index.StagedFromMs != s.SavedMs {
		rs.discardStaged(key, index)
		index = copiedIndex(page.JournalIndex)
		index.StagedFromMs, index.Stopped, index.ExpiresMs = s.SavedMs, true, rs.Tx.Meta.ClockMs+stagedKeptMS
		rs.Executions.Expiry.Put(index.ExpiresMs, keys.ExpireJournal, keys.JournalRef(key))
	}
	rs.copyEntries(key, index, slices.DeleteFunc(page.JournalEntries, func(entry *storagev1.JournalEntry) bool {
		return has(rs.Tx, keys.OfJournalEntry(key, entry))
	}))
}

// discardStaged removes the staged journal with the given index, which may be nil.
func (rs *Restorer) discardStaged(key []byte, index *storagev1.JournalIndex) {
	if index != nil {
		rs.Tx.DeleteRange(key, keys.PrefixEnd(key))
	}
}
