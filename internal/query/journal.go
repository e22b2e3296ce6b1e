package query

import (
	"context"
	"encoding/binary"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/internal/shard"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

const (
	// MaxJournalPageBytes keeps a response with journal entries below the 4 MiB that gRPC clients accept by default.
	MaxJournalPageBytes = 3 << 20
	// journalEntryOverhead covers the timestamps and the framing of an entry in a response.
	journalEntryOverhead = 32
)

// Journal is a page of an execution's journal.
type Journal struct {
	Execution *storagev1.Execution
	Entries   []*storagev1.JournalEntry
	// Total and PendingChildren count the whole journal.
	Total, PendingChildren uint32
	// HasNewOutcomes says whether the whole journal has a cancellation or a function that has not succeeded, which the SDKs of version
	// 0.4.0 would misread.
	HasNewOutcomes bool
	// Status is set only by LoadJournal, and lacks the time.
	Status *storagev1.JournalStatus
}

// GetJournal returns a page of the journal of an execution, which may be that of a paused one-shot job.
func GetJournal(ctx context.Context, s shard.Source, id fsm.Identity, p Paging) (page Journal, next string, err error) {
	return pageOfJob(ctx, s, jobOf(id), shard.ListOf("journal", id.String()), p, func(r fsm.Reader, from []byte) (Journal, []byte, error) {
		e, err := findAwaitedExecution(r, id)
		if err != nil {
			return Journal{}, nil, err
		}
		return journalPage(r, e, from, p.Limit, true)
	})
}

// LoadJournal is GetJournal for the worker that holds a lease. It leaves out the signals.
func LoadJournal(ctx context.Context, s shard.Source, id fsm.Identity, fencing uint64, p Paging) (page Journal, next string, err error) {
	return pageOfJob(ctx, s, jobOf(id), shard.ListOf("leased journal", id.String()), p, func(r fsm.Reader, from []byte) (Journal, []byte, error) {
		e, err := leasedExecution(r, id, fencing)
		if err != nil {
			return Journal{}, nil, err
		}
		page, next, err := journalPage(r, e, from, p.Limit, false)
		if err == nil && int(page.Total) != fsm.JournalLength(r, e) { // the handler would repeat the missing steps
			return Journal{}, nil, refuse(fsm.NotFound, "entries of the execution's journal are lost; see 'carillon cluster repair'")
		}
		page.Status = fsm.ReadAwaitedEntries(r, e, nil, 0).Status
		return page, next, err
	})
}

// AwaitedEntries returns the state at nowMS of the entries with the given distinct names, for the worker that holds a lease.
func AwaitedEntries(
	ctx context.Context, s shard.Source, id fsm.Identity, fencing uint64, names []string, nowMS int64, stale bool,
) (fsm.AwaitedEntries, error) {
	return OfJob(ctx, s, jobOf(id), stale, func(r fsm.Reader) (fsm.AwaitedEntries, error) {
		e, err := leasedExecution(r, id, fencing)
		if err != nil {
			return fsm.AwaitedEntries{}, err
		}
		return fsm.ReadAwaitedEntries(r, e, names, nowMS), nil
	})
}

func leasedExecution(r fsm.Reader, id fsm.Identity, fencing uint64) (*storagev1.Execution, error) {
	key, e := fsm.LeasedKey(fencing), &storagev1.Execution{}
	value, isLeased := r.Get(key)
	if e.UnmarshalVT(value) != nil {
		return nil, fsm.CorruptRow{Key: key}
	}
	if !isLeased || fsm.IdentityOf(e) != id {
		return nil, refuse(fsm.FailedPrecondition, "the lease has ended; stop working on this execution")
	}
	return e, nil
}

// FirstJournalPage returns as many of the first entries as fit into a response.
func FirstJournalPage(entries []*storagev1.JournalEntry) []*storagev1.JournalEntry {
	size := 0
	for i, entry := range entries {
		size += entry.SizeVT() + journalEntryOverhead
		if size > MaxJournalPageBytes {
			return entries[:i]
		}
	}
	return entries
}

// isNewOutcome implements Journal.HasNewOutcomes for one entry.
func isNewOutcome(entry *storagev1.JournalEntry) bool {
	return isCancellation(entry) ||
		entry.Kind == storagev1.JournalKind_JOURNAL_KIND_RUN && entry.State != storagev1.JournalState_JOURNAL_STATE_DONE
}

// journalPage starts at the position that from encodes.
func journalPage(r fsm.Reader, e *storagev1.Execution, from []byte, limit int, withSignals bool) (page Journal, next []byte, err error) {
	first, n := binary.Uvarint(from)
	if n != len(from) {
		return Journal{}, nil, shard.ErrPageToken
	}
	all, size := fsm.ReadJournal(r, e), 0
	page = Journal{Execution: e, Total: uint32(len(all)), HasNewOutcomes: slices.ContainsFunc(all, isNewOutcome)}
	for _, entry := range all {
		if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_CHILD && entry.State == storagev1.JournalState_JOURNAL_STATE_PENDING {
			page.PendingChildren++
		}
		if next != nil || uint64(entry.Position) < first || !withSignals && entry.Kind == storagev1.JournalKind_JOURNAL_KIND_SIGNAL {
			continue
		}
		if size += entry.SizeVT() + journalEntryOverhead; size > MaxJournalPageBytes || len(page.Entries) == limit {
			next = binary.AppendUvarint(nil, uint64(entry.Position))
		} else {
			page.Entries = append(page.Entries, entry)
		}
	}
	return page, next, nil
}

// FindRecipient returns the execution that a signal is for. Its Key is nil if its one-shot job was paused before it fired.
func FindRecipient(ctx context.Context, s shard.Source, id fsm.Identity) (Execution, error) {
	return OfJob(ctx, s, jobOf(id), false, func(r fsm.Reader) (Execution, error) { return findRecipient(r, id) })
}

// FindJobRecipient is FindRecipient for the scheduled execution of a one-shot job.
func FindJobRecipient(ctx context.Context, s shard.Source, job fsm.JobRef) (Execution, error) {
	return OfJob(ctx, s, job, false, func(r fsm.Reader) (Execution, error) {
		found, ok := fsm.FindOneShot(r, job.Tenant, job.JobID)
		switch {
		case !ok, found.Deleted && found.Execution == nil:
			return Execution{}, noJob(job)
		case found.Recurring:
			return Execution{}, refuse(fsm.FailedPrecondition, "job %q is recurring; signal one of its executions instead", job.JobID)
		case found.Execution == nil:
			return Execution{}, refuse(fsm.FailedPrecondition, "job %q has finished, so it accepts no new signals", job.JobID)
		}
		return findRecipient(r, found.ID)
	})
}

func findRecipient(r fsm.Reader, id fsm.Identity) (Execution, error) {
	found, err := findExecution(r, id, false)
	if err != nil {
		found.Row, err = findAwaitedExecution(r, id)
	}
	return found, err
}
