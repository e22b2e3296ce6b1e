package journal

import (
	"errors"
	"fmt"
	"math"
	"slices"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// SDKs up to 0.5.0 did not record the failure of a step without a policy. If such a step has no entry in their journal, and the handler
// does not reach the entries that follow, then either the step failed and the handler went on, or a deployment has added it. To find out,
// the step returns an error instead of calling its function. If the handler then reaches one of those entries, the failure is recorded.
// Otherwise a note says that the step is new, and the next attempt calls its function.

// maxGuesses ends a loop that retries a new step without a pause.
const maxGuesses = 100

// errMustGuess is the result of a withheld call that must return a guess.
var errMustGuess = errors.New("an SDK up to 0.5.0 did not record this step's error")

type guessState struct {
	// errors has the guesses that the handler has received, and that are neither confirmed nor refuted.
	errors []*stepError
	// suspects has the entries that would confirm them.
	suspects []*record
}

func newGuess() *stepError {
	message := errMustGuess.Error()
	return &stepError{isGuess: true, description: &errorDescription{Message: message}, failure: &carillonv1.JournalFailure{Error: message}}
}

func noteFor(step string) string { return withSuffix(step, " (added)") }

// suspects returns the entries of an old SDK that may be a reaction to an unrecorded failure of the call.
func (c *Call) suspects() (found []*record) {
	v := &c.attempt.view
	if len(v.old) == 0 || !c.lacksPolicy {
		return nil
	}
	if note := v.records[noteFor(c.name)]; note != nil {
		note.isRequested = true
		return nil
	}
	for _, r := range v.old {
		if !r.isRequested && r.entry.GetPosition() > c.receivedOrder {
			found = append(found, r)
		}
	}
	return found
}

// settleGuesses makes, confirms or refutes guesses. It reports whether no withheld call may begin yet.
func (a *Attempt) settleGuesses(withheld []*Call) bool {
	g := &a.guesses
	if slices.ContainsFunc(g.suspects, func(r *record) bool { return r.isRequested }) {
		a.confirmGuesses()
	}
	doubtful := slices.DeleteFunc(slices.Clone(withheld), func(c *Call) bool { return len(c.suspects()) == 0 })
	switch {
	case len(doubtful) == 0 && len(g.errors) == 0:
		return false
	case a.expectsRequestBefore(math.MaxUint32):
	case len(doubtful) > 0 && len(g.errors) < maxGuesses:
		for _, c := range doubtful {
			g.suspects = append(g.suspects, c.suspects()...)
			a.decide(c, errMustGuess)
		}
	default:
		a.refuteGuesses()
	}
	return true
}

func (a *Attempt) confirmGuesses() {
	if errs := a.guesses.errors; len(errs) > 0 {
		a.guesses = guessState{}
		a.recordErrors(errs)
	}
}

// refuteGuesses ends the attempt. If the handler has tested an error, another one might have led to the suspects.
func (a *Attempt) refuteGuesses() {
	g := a.guesses
	a.guesses = guessState{}
	tested, effect := slices.IndexFunc(g.errors, (*stepError).wasTested), slices.IndexFunc(g.suspects, (*record).isEffect)
	if tested >= 0 && effect >= 0 {
		a.fail(fmt.Errorf("durable step %q was not run, because it may have failed under an SDK up to 0.5.0, which then ran %q; "+
			"if a deployment has added the step, give it a policy and requeue the job", g.errors[tested].name, g.suspects[effect].name), true)
		return
	}
	for _, e := range g.errors {
		note := &carillonv1.RecordJournalItem_Run{Run: &carillonv1.JournalRun{}}
		a.writeAside(&carillonv1.RecordJournalItem{Name: noteFor(e.name), Entry: note})
	}
	a.ending.IsReplay = true
}
