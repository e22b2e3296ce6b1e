package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

var errLostRace = fmt.Errorf("another branch has won the race: %w", context.Canceled)

// race is a call of durable.Race. Its entry is that of a step whose result is the index of the winner.
type race struct {
	call    *Call
	forks   []*fork
	cancels []context.CancelCauseFunc
	// winner is -1 until it is loaded or decided.
	winner int
}

// Race is durable.Race. It returns -1 if there is no winner.
func (c *Call) Race(branches []func(context.Context) error) (winner int, err error) {
	r := &race{call: c, winner: -1}
	entry := c.entry()
	if entry != nil {
		r.winner, err = strconv.Atoi(string(entry.GetResult()))
	}
	switch {
	case entry != nil && (err != nil || r.winner < 0 || r.winner >= len(branches)):
		return -1, c.Fail(fmt.Errorf("the recorded winner %.20q is not one of the %d branches", entry.GetResult(), len(branches)))
	case len(branches) == 0:
		return -1, c.FailPermanently(errors.New("a race needs at least one branch"))
	}
	for i, run := range branches {
		lost, cancel := context.WithCancelCause(c.ctx)
		defer cancel(nil)
		b := &Branch{parent: c.branch, isRacing: true}
		if entry != nil && i != r.winner {
			b.lostAt = entry.GetFinishOrder()
		}
		r.cancels = append(r.cancels, cancel)
		r.forks = append(r.forks, &fork{ctx: lost, branch: b, run: run, onEnd: func() { r.onEnd(i) }})
	}
	c.runForks(r.forks)
	return r.result()
}

// onEnd makes a branch that has returned the winner, unless there is one or the branch was stopped.
func (r *race) onEnd(i int) {
	c, f := r.call, r.forks[i]
	a := c.attempt
	a.mu.Lock()
	isInterrupted := f.err != nil && c.ctx.Err() != nil
	isStopped := a.halt() != nil || f.panicked != nil || isInterrupted || f.branch.hasLost()
	wins := (r.winner < 0 || r.winner == i) && !isStopped && !f.branch.isSuspended
	if wins {
		r.winner = i
	}
	if wins || f.panicked != nil {
		r.stopOthers(i)
	}
	mustCancel := isStopped && !f.branch.isLoser || r.winner == i
	a.mu.Unlock()
	for other, cancel := range r.cancels {
		if mustCancel && other != i {
			cancel(errLostRace)
		}
	}
}

// stopOthers interrupts the waits of the losers, and refuses their further calls.
func (r *race) stopOthers(winner int) {
	a := r.call.attempt
	for i, f := range r.forks {
		f.branch.isLoser = i != winner
	}
	a.suspended = slices.DeleteFunc(a.suspended, func(c *Call) bool { return c.branch.hasLost() })
	for _, c := range slices.Clone(a.blocked) {
		c.withdrawIfUnwanted()
	}
}

func (r *race) result() (winner int, err error) {
	c := r.call
	for _, f := range r.forks {
		if !f.branch.isLoser {
			err = cmp.Or(err, c.join(f))
		}
	}
	c.repanic(r.forks)
	if err != nil && !isRecorded(err) {
		c.NoteError(err)
	}
	if halted := c.lockAndHalted(); halted != nil {
		return -1, halted
	}
	if r.winner < 0 {
		return -1, cmp.Or(err, context.Cause(c.ctx))
	}
	if err := r.record(); err != nil {
		return -1, err
	}
	return r.winner, err
}

// record stores the winner after the losers have returned. Only then does the entry's order say when the race itself returned, because
// a cancelled function takes an unrecorded time to end.
func (r *race) record() error {
	c := r.call
	c.attempt.mu.Lock()
	isNew := c.own.entry == nil && !c.isParked()
	c.attempt.mu.Unlock()
	if isNew {
		run := &carillonv1.JournalRun{Result: strconv.AppendInt(nil, int64(r.winner), 10)}
		if err := c.write(&carillonv1.RecordJournalItem{Entry: &carillonv1.RecordJournalItem_Run{Run: run}}); err != nil {
			return err
		}
	}
	_, err := c.outcome()
	return err
}

// hasLost reports whether the branch, or one that contains it, has lost a race.
func (b *Branch) hasLost() bool { return b != nil && (b.isLoser || b.parent.hasLost()) }

// isParked reports whether the call belongs to a recorded loser, and had no outcome when that lost. A replay runs the losers as far as
// they came, because they may change the handler's variables, but it must not start anything for them.
func (c *Call) isParked() bool {
	for b := c.branch; b != nil; b = b.parent {
		if b.lostAt == 0 {
			continue
		}
		if order, ok := c.order(); !ok || c.isWait && order > b.lostAt {
			return true
		}
	}
	return false
}

// hasRacingGoroutine reports whether a branch that is in ordinary code may still win a race, which a suspension would hide. If the
// handler has foreign goroutines, the branch may just be waiting for those.
func (a *Attempt) hasRacingGoroutine() bool {
	if a.goroutines.hasForeign {
		return false
	}
	for g := range a.goroutines.stalled {
		isRacing, hasLost := false, false
		for b := g.branch; b != nil; b = b.parent {
			isRacing, hasLost = isRacing || b.isRacing, hasLost || b.isLoser || b.lostAt > 0
		}
		if isRacing && !hasLost {
			return true
		}
	}
	return false
}
