package validate

import (
	"slices"
	"strings"
	"unicode"

	"github.com/carillon-scheduler/carillon/fsm/bound"
)

// JournalName checks the name of a journal entry or a signal.
func (v *Violations) JournalName(field, name string) {
	switch {
	case name == "":
		v.Add(field, "is required: 1 to %d bytes of text", bound.MaxJournalNameBytes)
	case strings.ContainsFunc(name, unicode.IsControl):
		v.Add(field, "contains a control character")
	default:
		v.Text(field, name, bound.MaxJournalNameBytes)
	}
}

// JournalNames checks a list of at most limit names.
func (v *Violations) JournalNames(field string, names []string, limit int) {
	if len(names) > limit {
		v.Add(field, "has %d names; at most %d are allowed", len(names), limit)
		return
	}
	if slices.Contains(names, "") {
		v.Add(field, "has an empty name")
		return
	}
	for _, name := range names {
		v.JournalName(field, name)
	}
}
