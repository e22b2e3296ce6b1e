package convert

import (
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// JournalEntry converts an entry of a journal. Both forms use the same numbers for kinds and states.
func JournalEntry(e *storagev1.JournalEntry) *carillonv1.JournalEntry {
	out := &carillonv1.JournalEntry{
		Name: e.Name, Kind: carillonv1.JournalKind(e.Kind), State: carillonv1.JournalState(e.State), Position: e.Position, Result: e.Value,
		Error: e.Error, Attempt: e.Attempt, CreateTime: Time(e.CreatedMs), FinishTime: OptionalTime(e.FinishedMs),
		Deadline: OptionalTime(e.DeadlineMs), Signals: e.Signals, Children: e.Children, ReceivedSignal: e.ReceivedSignal,
		FinishedChild: e.FinishedChild, ChildJobId: e.ChildJobId, SentBy: e.SentBy, FinishOrder: e.FinishOrder,
		Failures: e.Failures, ErrorType: e.ErrorType, TimedOut: e.TimedOut, Interrupted: e.Interrupted, RecordsFailures: e.RecordsFailures,
	}
	if p := e.Policy; p != nil {
		out.Policy = &carillonv1.StepPolicy{
			MaxAttempts: p.MaxAttempts, InitialBackoff: Duration(p.InitialBackoffMs), MaxBackoff: Duration(p.MaxBackoffMs),
			Timeout: OptionalDuration(p.TimeoutMs),
		}
	}
	if e.RunTimeUs != 0 {
		out.RunTime = durationpb.New(time.Duration(e.RunTimeUs) * time.Microsecond)
	}
	return out
}

// JournalStatus converts the status of a journal, which may be nil.
func JournalStatus(s *storagev1.JournalStatus) *carillonv1.JournalStatus {
	if s == nil {
		return nil
	}
	out := &carillonv1.JournalStatus{LastOrder: s.LastOrder, FreeEntries: s.FreeEntries, FreeBytes: s.FreeBytes, Time: Time(s.TimeMs)}
	out.MustSuspend = s.MustSuspend
	if s.Cancellation != nil {
		out.Cancellation = JournalEntry(s.Cancellation)
	}
	return out
}

// JournalEntries is JournalEntry for a page.
func JournalEntries(entries []*storagev1.JournalEntry) []*carillonv1.JournalEntry {
	out := make([]*carillonv1.JournalEntry, len(entries))
	for i, e := range entries {
		out[i] = JournalEntry(e)
	}
	return out
}

func suspensionOf(s *storagev1.Suspension) *carillonv1.Suspension {
	return &carillonv1.Suspension{
		Name: s.Name, Deadline: OptionalTime(s.DeadlineMs), Signals: s.Signals, MoreSignals: s.MoreSignals, Children: s.Children, All: s.All,
	}
}
