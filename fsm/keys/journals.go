package keys

import (
	"slices"
	"strings"

	"github.com/cespare/xxhash/v2"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// The two namespaces of a journal.
const (
	journalNamed  = 'n'
	journalSignal = 's'
)

// Journal returns the key of the index of e's journal, which also starts the keys of its entries.
func Journal(e *storagev1.Execution) []byte { return JournalOf(IdentityOf(e), e.OneShot) }

// JournalOf is Journal for an identity. The key of a one-shot job's scheduled execution has 0 as its nominal time, so that early
// signals follow the job if it is rescheduled.
func JournalOf(id Identity, isOneShot bool) []byte {
	if isOneShot {
		id.NominalMS = 0
	}
	return AppendIdentity(append(make([]byte, 0, 2+id.size()), KindExtended, ExtendedJournal), &id, KindChar(id.Kind))
}

// JournalEntry returns the key of an entry that a handler has named.
func JournalEntry(index []byte, name string) []byte {
	return slices.Concat(index, []byte{journalNamed}, []byte(name))
}

// JournalSignal returns the key of a signal.
func JournalSignal(index []byte, name string) []byte {
	return slices.Concat(index, []byte{journalSignal}, []byte(name))
}

// OfJournalEntry returns the key of an entry of any kind.
func OfJournalEntry(index []byte, entry *storagev1.JournalEntry) []byte {
	if entry.Kind == storagev1.JournalKind_JOURNAL_KIND_SIGNAL {
		return JournalSignal(index, entry.Name)
	}
	return JournalEntry(index, entry.Name)
}

// JournalRef returns what an expiry row stores of an index's key.
func JournalRef(index []byte) []byte { return index[2:] }

// JournalAt is the inverse of JournalRef.
func JournalAt(ref []byte) []byte { return append([]byte{KindExtended, ExtendedJournal}, ref...) }

// TenantJournals starts the keys of all journals of a tenant.
func TenantJournals(tenant string) []byte { return AppendName(JournalAt(nil), tenant) }

// IsJournal reports whether key is that of a journal's index or entry.
func IsJournal(key []byte) bool {
	return len(key) > 1 && key[0] == KindExtended && key[1] == ExtendedJournal
}

// ParseJournal reads the key of an index or an entry. index is a prefix of key, and id is as JournalOf describes.
func ParseJournal(key []byte) (id Identity, index []byte, ok bool) {
	k := Read(key, KindExtended)
	k.Byte()
	id, char := k.ident()
	if _, isKnown := CharKind(char); k.Bad || !isKnown || !IsJournal(key) {
		return Identity{}, nil, false
	}
	return id, slices.Clip(key[:2+id.size()]), true
}

// ChildTag returns the {tag} that puts an id into the slot of parentJobID. ok is false if that has no tag and cannot be one.
func ChildTag(parentJobID string) (tag string, ok bool) {
	hashed := hashedPart(parentJobID)
	return "{" + hashed + "}", !strings.Contains(hashed, "}")
}

// JournalWatchID returns the number by which nodes report a change to the journal whose index is at key. A collision only causes a read.
func JournalWatchID(index []byte) uint64 { return xxhash.Sum64(index) }
