package reads

import (
	"context"
	"encoding/binary"
	"maps"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/journals"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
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
func GetJournal(ctx context.Context, s shard.Source, id keys.Identity, p Paging) (page Journal, next string, err error) {
	return pageOfJob(ctx, s, jobOf(id), shard.ListOf("journal", id.String()), p, func(r rows.Reader, from []byte) (Journal, []byte, error) {
		e, err := findAwaitedExecution(r, id)
		if err != nil {
			return Journal{}, nil, err
		}
		return journalPage(ctx, r, e, from, p.Limit, true)
	})
}

// LoadJournal is GetJournal for the worker that holds a lease. It leaves out the signals.
func LoadJournal(ctx context.Context, s shard.Source, id keys.Identity, fencing uint64, p Paging) (page Journal, next string, err error) {
	return pageOfJob(ctx, s, jobOf(id), shard.ListOf("leased journal", id.String()), p, func(r rows.Reader, from []byte) (Journal, []byte, error) {
		e, err := leasedExecution(r, id, fencing)
		if err != nil {
			return Journal{}, nil, err
		}
		page, next, err := journalPage(ctx, r, e, from, p.Limit, false)
		if err == nil && int(page.Total) != query.JournalLength(r, e) { // the handler would repeat the missing steps
			return Journal{}, nil, refuse(result.NotFound, "entries of the execution's journal are lost; see 'carillon cluster repair'")
		}
		page.Status = query.ReadAwaitedEntries(r, e, nil, 0).Status
		return page, next, err
	})
}

// AwaitedEntries returns the state at nowMS of the entries with the given distinct names, for the worker that holds a lease.
func AwaitedEntries(
	ctx context.Context, s shard.Source, id keys.Identity, fencing uint64, names []string, nowMS int64, stale bool,
) (journals.Awaited, error) {
	return OfJob(ctx, s, jobOf(id), stale, func(r rows.Reader) (journals.Awaited, error) {
		e, err := leasedExecution(r, id, fencing)
		if err != nil {
			return journals.Awaited{}, err
		}
		return query.ReadAwaitedEntries(r, e, names, nowMS), nil
	})
}

func leasedExecution(r rows.Reader, id keys.Identity, fencing uint64) (*storagev1.Execution, error) {
	key, e := keys.Leased(fencing), &storagev1.Execution{}
	value, isLeased := r.Get(key)
	if e.UnmarshalVT(value) != nil {
		return nil, keys.CorruptRow{Key: key}
	}
	if !isLeased || keys.IdentityOf(e) != id {
		return nil, refuse(result.FailedPrecondition, "the lease has ended; stop working on this execution")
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

// journalPage starts at the position that from encodes. It measures the entries first, and then copies only those of the page.
func journalPage(
	ctx context.Context, r rows.Reader, e *storagev1.Execution, from []byte, limit int, withSignals bool,
) (page Journal, next []byte, err error) {
	first, n := binary.Uvarint(from)
	if n != len(from) {
		return Journal{}, nil, shard.ErrPageToken
	}
	page.Execution = e
	sizes := map[uint32]int{} // by position
	query.ScanJournal(r, e, func(entry *storagev1.JournalEntry) {
		page.Total++
		page.HasNewOutcomes = page.HasNewOutcomes || isNewOutcome(entry)
		if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_CHILD && entry.State == storagev1.JournalState_JOURNAL_STATE_PENDING {
			page.PendingChildren++
		}
		if uint64(entry.Position) >= first && (withSignals || entry.Kind != storagev1.JournalKind_JOURNAL_KIND_SIGNAL) {
			sizes[entry.Position] = entry.SizeVT() + journalEntryOverhead
		}
	})
	size, indexes := 0, map[uint32]int{}
	for i, position := range slices.Sorted(maps.Keys(sizes)) {
		if i == limit || size+sizes[position] > MaxJournalPageBytes {
			next = binary.AppendUvarint(nil, uint64(position))
			break
		}
		size, indexes[position] = size+sizes[position], i
	}
	if err := reserveMemory(ctx, size); err != nil {
		return Journal{}, nil, err
	}
	page.Entries = make([]*storagev1.JournalEntry, len(indexes))
	query.ScanJournal(r, e, func(entry *storagev1.JournalEntry) {
		if i, ok := indexes[entry.Position]; ok {
			page.Entries[i] = copyEntry(entry)
		}
	})
	return page, next, nil
}

// copyEntry copies an entry out of its row. CloneVT would share the strings.
func copyEntry(entry *storagev1.JournalEntry) *storagev1.JournalEntry {
	encoded, _ := entry.MarshalVT() // it has no field that can fail
	copied := &storagev1.JournalEntry{}
	_ = copied.UnmarshalVTUnsafe(encoded) // it was just encoded
	return copied
}

// FindRecipient returns the execution that a signal is for. Its Key is nil if its one-shot job was paused before it fired.
func FindRecipient(ctx context.Context, s shard.Source, id keys.Identity) (Execution, error) {
	return OfJob(ctx, s, jobOf(id), false, func(r rows.Reader) (Execution, error) { return findRecipient(r, id) })
}

// FindJobRecipient is FindRecipient for the scheduled execution of a one-shot job. An incarnation of 0 matches any.
func FindJobRecipient(ctx context.Context, s shard.Source, job keys.JobRef, incarnation uint64) (Execution, error) {
	return OfJob(ctx, s, job, false, func(r rows.Reader) (Execution, error) {
		found, ok := query.FindOneShot(r, job.Tenant, job.JobID)
		switch {
		case !ok, found.Deleted && found.Execution == nil:
			return Execution{}, noJob(job)
		case incarnation != 0 && found.ID.Incarnation != incarnation:
			return Execution{}, idReused(job)
		case found.Recurring:
			return Execution{}, refuse(result.FailedPrecondition, "job %q is recurring; signal one of its executions instead", job.JobID)
		case found.Execution == nil:
			return Execution{}, refuse(result.FailedPrecondition, "job %q has finished, so it accepts no new signals", job.JobID)
		}
		return findRecipient(r, found.ID)
	})
}

// IsUnawaitedSignal reports whether sending a signal would store one that no wait needs in order to end. It is false if the signal exists
// already, or if the execution accepts none.
func IsUnawaitedSignal(r rows.Reader, id keys.Identity, name string) bool {
	found, err := findRecipient(r, id)
	state := found.Row.GetState()
	if err != nil || state >= storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED && state != storagev1.ExecutionState_EXECUTION_STATE_DEAD {
		return false
	}
	var waits []string
	isStored := false
	query.ScanJournal(r, found.Row, func(entry *storagev1.JournalEntry) {
		isStored = isStored || entry.Kind == storagev1.JournalKind_JOURNAL_KIND_SIGNAL && entry.Name == name
		if entry.State == storagev1.JournalState_JOURNAL_STATE_PENDING && slices.Contains(entry.Signals, name) {
			waits = append(waits, strings.Clone(entry.Name))
		}
	})
	// A wait stays pending after its first signal, until its handler returns for it.
	hasNoOutcome := func(wait string) bool { return query.ReadAwaitedEntries(r, found.Row, []string{wait}, 0).Finish == nil }
	return !isStored && !slices.ContainsFunc(waits, hasNoOutcome)
}

func findRecipient(r rows.Reader, id keys.Identity) (Execution, error) {
	found, err := findExecution(r, id, false)
	if err != nil {
		found.Row, err = findAwaitedExecution(r, id)
	}
	return found, err
}
