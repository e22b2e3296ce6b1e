package activity

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// maxNames limits how many signals or children a message lists.
const maxNames = 5

// suspended explains an execution whose handler sleeps or waits. That is its normal course, so it is not reported as blocked. It returns
// nothing if the handler only waits to retry a step, which retryingSteps explains.
func (in *explainInput) suspended(e *storagev1.Execution) []finding {
	s, pending := e.Suspension.CloneVT(), in.Journals[e].Pending
	next := slices.IndexFunc(pending, func(entry *storagev1.JournalEntry) bool { return entry.DeadlineMs == s.DeadlineMs })
	if next >= 0 && s.DeadlineMs != 0 && len(s.Signals) == 0 && s.Children == 0 {
		if isFunction(pending[next]) {
			return nil
		}
		s.Name = pending[next].Name
	}
	return []finding{in.waiting(e, "is", s)}
}

// lingering explains what a handler waits for while its worker keeps the lease, which is known only from the journal. An entry that was
// pending when another one finished may be the loser of a race, and a child need not be awaited, so those are only possibilities.
func (in *explainInput) lingering(e *storagev1.Execution) []finding {
	j := in.Journals[e]
	var certain, possible []*storagev1.JournalEntry
	for _, entry := range j.Pending {
		hasSignal := slices.ContainsFunc(entry.Signals, func(name string) bool { return slices.Contains(j.UnreceivedSignals, name) })
		switch {
		case isFunction(entry), hasSignal, entry.DeadlineMs != 0 && entry.DeadlineMs <= in.NowMS:
		case entry.Position > j.LastOutcome && entry.ChildJobId == "":
			certain = append(certain, entry)
		default:
			possible = append(possible, entry)
		}
	}
	switch {
	case len(certain) > 0:
		return []finding{in.waiting(e, "keeps its worker, and is", suspensionFor(certain))}
	case len(possible) > 0:
		return []finding{in.waiting(e, "keeps its worker, and may be", suspensionFor(possible))}
	}
	return nil
}

// suspensionFor describes a wait for some pending sleeps, waits and children.
func suspensionFor(pending []*storagev1.JournalEntry) *storagev1.Suspension {
	s, children := &storagev1.Suspension{All: true}, map[string]bool{}
	for _, entry := range pending {
		if entry.DeadlineMs != 0 && (s.DeadlineMs == 0 || entry.DeadlineMs < s.DeadlineMs) {
			s.Name, s.DeadlineMs = entry.Name, entry.DeadlineMs
		}
		if entry.ChildJobId != "" {
			children[entry.Name] = true
		}
		for _, name := range entry.Children {
			children[name], s.All = true, false
		}
		s.Signals = append(s.Signals, entry.Signals...)
	}
	slices.Sort(s.Signals)
	s.Signals, s.Children = slices.Compact(s.Signals), uint32(len(children))
	return s
}

// waiting explains that e sleeps or waits for s. verb is the start of the predicate, such as "is".
func (in *explainInput) waiting(e *storagev1.Execution, verb string, s *storagev1.Suspension) finding {
	id := keys.ExecutionID(e)
	f := note(v1.Reason_REASON_SLEEPING, "%s %s %s.", runName(e), verb, describeSuspension(s)).until(s.DeadlineMs)
	f.Message += in.unreceivedSignals(e)
	switch {
	case len(s.Signals) > 0:
		words := "carillon executions signal "
		if e.OneShot && !isStep(e) {
			words, id = "carillon jobs signal --tenant "+usertext.ShellQuote(in.Ref.Tenant)+" ", e.JobId
		}
		if strings.HasPrefix(id, "-") || strings.HasPrefix(s.Signals[0], "-") {
			words += "-- "
		}
		f.Reason = v1.Reason_REASON_SIGNAL
		return f.fix("Send the signal, with --payload-json if the handler needs a value", words+usertext.ShellQuote(id)+" "+usertext.ShellQuote(s.Signals[0]))
	case s.Children > 0:
		f.Reason = v1.Reason_REASON_CHILDREN
		return f.fix("List its children", command("executions journal", id))
	}
	return f.fix("List its durable steps", command("executions journal", id))
}

// describeSuspension returns a phrase that begins with "sleeping" or "waiting".
func describeSuspension(s *storagev1.Suspension) string {
	var sources []string
	for _, name := range s.Signals[:min(len(s.Signals), maxNames)] {
		sources = append(sources, "the signal "+strconv.Quote(name))
	}
	if len(s.Signals) > maxNames {
		sources = append(sources, "further signals")
	}
	switch {
	case s.Children == 1:
		sources = append(sources, "a child job")
	case s.Children > 1 && s.All:
		sources = append(sources, fmt.Sprintf("all of %d child jobs", s.Children))
	case s.Children > 1:
		sources = append(sources, fmt.Sprintf("the first of %d child jobs", s.Children))
	case len(sources) == 0 && s.DeadlineMs != 0:
		return fmt.Sprintf("sleeping at %q until %s", s.Name, timeText(s.DeadlineMs))
	case len(sources) == 0: // a requeue has forgotten the children of its wait
		sources = append(sources, "a child job that is no longer in its journal")
	}
	text := "waiting for " + strings.Join(sources, " or ")
	if s.DeadlineMs != 0 {
		text += ", at most until " + timeText(s.DeadlineMs)
	}
	return text
}

// nameParent adds the parent of a child job to its first explanation.
func (in *explainInput) nameParent(first *v1.Explanation) {
	if p := in.Job.GetParent(); p != nil {
		first.Message += fmt.Sprintf(" The job is the child %q of execution %s.", p.Name, p.ExecutionId)
	}
}

// listNames returns a phrase such as `the signals "a", "b"`.
func listNames(singular, plural string, names []string) string {
	if len(names) == 1 {
		return fmt.Sprintf("the %s %q", singular, names[0])
	}
	var quoted []string
	for _, name := range names[:min(len(names), maxNames)] {
		quoted = append(quoted, strconv.Quote(name))
	}
	text := "the " + plural + " " + strings.Join(quoted, ", ")
	if len(names) > maxNames {
		text += fmt.Sprintf(" and %d more", len(names)-maxNames)
	}
	return text
}

// unreceivedSignals returns a sentence to append, which helps to notice a misspelt signal, or "".
func (in *explainInput) unreceivedSignals(e *storagev1.Execution) string {
	if names := in.Journals[e].UnreceivedSignals; len(names) > 0 {
		return " No wait has received " + listNames("stored signal", "stored signals", names) + "."
	}
	return ""
}

// forgetChildren completes the advice for a dead letter with failed children. words is its requeue command without the id. That
// command is withheld if it is known to repeat a child's work.
func (in *explainInput) forgetChildren(f finding, remedy, words string, e *storagev1.Execution) finding {
	if advice, ok := in.requeueChildren(f, remedy, words, e); ok {
		return advice
	}
	var failed, requeued, unknown []string
	for _, child := range in.Journals[e].FailedChildren {
		failed = append(failed, child.Name)
		switch c := child.Current; {
		case c == nil || !in.MayRead(c.Tenant, c.Template.GetQueue()):
			unknown = append(unknown, child.Name)
		case !reads.HasEnded(c) || c.State == storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
			requeued = append(requeued, child.Name)
		}
	}
	f.Message += " The failure or cancellation of " + listNames("child", "children", failed) + " is recorded in its journal, so a plain " +
		"requeue gets the same outcome. If that is why it failed, requeue it with --forget NAME, which starts that child again as a new job."
	if len(requeued) > 0 {
		f.Message += " However, a separate requeue of " + listNames("child", "children", requeued) +
			" is under way or has succeeded, so --forget would do that work twice."
	}
	if len(unknown) > 0 {
		f.Message += " Check first that nobody has requeued " + listNames("child", "children", unknown) + "."
	}
	if len(requeued) > 0 || len(failed) > reads.MaxInspectedChildren {
		return f.fix("List its children", command("executions journal", keys.ExecutionID(e)))
	}
	for _, name := range failed {
		words += " --forget " + usertext.ShellQuote(name)
	}
	return f.fix(remedy+", and start its failed children again", command(words, keys.ExecutionID(e)))
}

// requeueChildren is forgetChildren if all failed children can still report to e, which keeps the steps that they have recorded.
func (in *explainInput) requeueChildren(f finding, remedy, words string, e *storagev1.Execution) (_ finding, ok bool) {
	var names, dead []string
	for _, child := range in.Journals[e].FailedChildren {
		c := child.Current
		if !child.CanReportAgain || !in.MayRead(c.Tenant, c.Template.GetQueue()) || c.State > storagev1.ExecutionState_EXECUTION_STATE_DEAD {
			return f, false
		}
		names = append(names, child.Name)
		if c.State == storagev1.ExecutionState_EXECUTION_STATE_DEAD {
			dead = append(dead, usertext.ShellQuote(keys.ExecutionID(c)))
		}
	}
	f.Message += " The failure of " + listNames("child", "children", names) + " is recorded in its journal."
	if len(dead) > 0 {
		f.Message += " Requeueing a child undoes that, so requeue this execution afterwards."
		if strings.HasPrefix(e.Tenant, "-") { // it begins the ids
			dead = slices.Insert(dead, 0, "--")
		}
		return f.fix("Requeue its failed children", "carillon dead-letters requeue "+strings.Join(dead, " ")), true
	}
	f.Message += " A requeue of that work is under way or has succeeded. Once it has succeeded, a requeue of this execution gets the result."
	return f.fix(remedy, command(words, keys.ExecutionID(e))), true
}

// hasReportedOutcome reports whether e is a child whose parent may have acted on its outcome.
func hasReportedOutcome(e *storagev1.Execution) bool {
	return e.Parent.GetReported() && !e.Parent.Detached
}

// referToParent replaces the advice for a child whose failure its parent has recorded, because repairing both would run the child twice.
func referToParent(f finding, p *storagev1.Parent) {
	f.Message += " Its parent has recorded its first outcome, so the result of a requeue or another run does not reach the parent. " +
		"If the parent may have compensated for it, a requeue needs --detach."
	if id, err := keys.ParseExecutionID(p.ExecutionId); err == nil {
		f.fix("Look at the parent", command("jobs explain --tenant "+usertext.ShellQuote(id.Tenant)+" --execution "+usertext.ShellQuote(p.ExecutionId), id.JobID))
	}
}

// failedAttempts counts the attempts of a dead letter. With a journal, it leaves out those that ended in a wait.
func failedAttempts(e *storagev1.Execution) string {
	if !e.HasJournal {
		return count(uint64(e.Attempt), "attempt")
	}
	var failed uint64
	for _, at := range e.Attempts {
		if at.Outcome != storagev1.Outcome_OUTCOME_SNOOZED && at.Outcome != storagev1.Outcome_OUTCOME_RELEASED {
			failed++
		}
	}
	text := count(max(failed, 1), "attempt") // an invalid wait is a failure too
	if e.AttemptsTotal > uint64(len(e.Attempts)) {
		text = "at least " + text
	}
	if failed < uint64(e.Attempt) {
		text += ", not counting suspensions"
	}
	return text
}
