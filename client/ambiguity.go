package client

import (
	"errors"
	"time"
)

// ambiguity remembers whether any failed try of a call may have been applied. The server's
// "not applied" is about one try, whereas Error.NotApplied is about all of them.
type ambiguity struct{ seen bool }

func (a *ambiguity) record(failed *Error) { a.seen = a.seen || !failed.NotApplied }

// watch returns p with a hook that records the tries that are retried.
func (a *ambiguity) watch(p policy) policy {
	p.retrying = func(failed *Error, _ string, _ time.Duration) { a.record(failed) }
	return p
}

// correct returns failed, which may be nil, without NotApplied if a try was ambiguous.
// It changes a copy, because the callers of a merged batch share its error.
func (a *ambiguity) correct(failed *Error) *Error {
	if !a.seen || failed == nil {
		return failed
	}
	corrected := *failed
	corrected.NotApplied, corrected.refused = false, false
	return &corrected
}

// correctCall is like correct for the error of a whole call.
func (a *ambiguity) correctCall(err error) error {
	failed, ok := errors.AsType[*Error](err)
	switch {
	case !a.seen || !ok || !failed.CreatedNothing():
		return err
	case errors.Is(err, errRetryBudget):
		return budgetExhausted(a.correct(failed))
	default:
		return a.correct(failed)
	}
}
