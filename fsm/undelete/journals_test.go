package undelete

import (
	"testing"

	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A replica of version 0.4.0 refuses an entry without a name, so its peers must refuse it too.
func TestASavedCancellationIsValidOnlyFromItsLevel(t *testing.T) {
	saved := &storagev1.SavedExecution{JournalEntries: []*storagev1.JournalEntry{{Kind: storagev1.JournalKind_JOURNAL_KIND_CANCELLATION}}}
	for level, want := range map[uint32]bool{joboption.CleanupTimeout.Level - 1: false, joboption.CleanupTimeout.Level: true} {
		v := validator{meta: &storagev1.Meta{Level: level}}
		if got := v.hasValidEntries(saved); got != want {
			t.Errorf("at level %d the journal is valid: %t, want %t", level, got, want)
		}
	}
}
