package statename

import (
	"fmt"
	"strings"

	"github.com/carillon-scheduler/carillon/internal/jobtitle"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// RetryingOrSuspended stands for the state RETRYING of an execution that could not be read. Last runs, occurrences and failures have
// only the state, so it takes the execution to tell the two apart.
const RetryingOrSuspended = "retrying-or-suspended"

// maxListedNames limits the signals or children that one phrase names.
const maxListedNames = 3

// Execution returns the word for an execution's state. For a suspended one, which the API calls RETRYING, it returns a phrase such
// as "sleeping", "waiting for signal approved" or "waiting for 3 children".
func Execution(e *v1.Execution) string {
	s := e.GetSuspension()
	if s == nil {
		return Of(e.GetState())
	}
	sources := named("signal", s.Signals)
	switch {
	case s.Children == 1:
		sources = append(sources, "1 child")
	case s.Children > 1 && s.All:
		sources = append(sources, fmt.Sprint(s.Children, " children"))
	case s.Children > 1:
		sources = append(sources, fmt.Sprint("one of ", s.Children, " children"))
	case len(sources) == 0:
		return "sleeping"
	}
	return "waiting for " + strings.Join(sources, " or ")
}

// EntryDetail says what a wait is for or what ended it, or who sent a signal. It is empty for other journal entries.
func EntryDetail(entry *v1.JournalEntry) string {
	switch {
	case entry.ReceivedSignal != "":
		return "received signal " + jobtitle.Line(entry.ReceivedSignal)
	case entry.FinishedChild != "":
		return "child " + jobtitle.Line(entry.FinishedChild) + " ended first"
	case entry.Kind == v1.JournalKind_JOURNAL_KIND_WAIT:
		return "for " + strings.Join(append(named("signal", entry.Signals), named("child", entry.Children)...), " or ")
	case entry.SentBy != "":
		return "sent by " + jobtitle.Line(entry.SentBy)
	}
	return ""
}

// named returns one phrase such as "signal a or b", or none if there are no names.
func named(noun string, names []string) []string {
	if len(names) == 0 {
		return nil
	}
	text := noun + " " + strings.Join(names[:min(len(names), maxListedNames)], " or ")
	if len(names) > maxListedNames {
		text += " or another"
	}
	return []string{jobtitle.Line(text)}
}
