package undelete

import (
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// action is what happens to a saved execution.
type action int

const (
	// drop omits an execution whose retention has ended.
	drop action = iota
	// keep leaves the shard's own row, which is newer, as it is.
	keep
	// copyFinished stores a dead letter or a history row.
	copyFinished
	// hold makes a dead letter of an execution that may have run.
	hold
	// resume makes an execution that has not run pending again.
	resume
)

// move is the plan for one execution.
type move struct {
	saved  *storagev1.SavedExecution
	action action
	// e is the execution to store. from is the key of the row that it replaces, if there is one.
	e    *storagev1.Execution
	from []byte
	// isOvertaken means that e goes to the end of its sequence.
	isOvertaken bool
}

func (p *plan) planExecutions() *storagev1.UndeleteResult {
	s, list := p.saved, p.saved.Executions
	isListed := len(list) > 0 && list[0].Execution.OneShot && list[0].LateFencing == 0 // a paused job's execution is only if it has signals
	if e := search.PausedOneShot(keys.JobRef{Tenant: s.Tenant, JobID: s.JobId}, s.Job); e != nil && s.Part == 0 && !isListed {
		e.State = waiting
		list = slices.Insert(list, 0, &storagev1.SavedExecution{Execution: e})
	}
	if series.IsOneShot(s.Job) && s.Part == 0 {
		if len(list) == 0 || !list[0].Execution.OneShot || list[0].LateFencing != 0 {
			return outcome(refused, reasonPurged)
		}
		if !p.continues {
			if other := p.planOneShot(list[0]); other != nil {
				return other
			}
		}
		list = list[1:]
	}
	for _, x := range list {
		if e := x.Execution; x.LateFencing == 0 && e.Kind == scheduled && e.NominalMs > p.job.WatermarkMs {
			return outcome(refused, reasonDivergent)
		}
		p.moves = append(p.moves, p.planExecution(x))
	}
	for _, m := range p.moves {
		if other := p.planJournals(m); other != nil {
			return other
		}
		switch {
		case m.action <= keep:
		case m.saved.LateFencing == 0 && p.hasUnsettledRun(m):
			return outcome(busy, "the steps of one of its workflow runs are still being cancelled or removed")
		case m.action == resume:
			p.report.Pending++
		case m.action == hold:
			p.report.HeldForReview++
		case m.from == nil:
			p.report.Copied++
		}
	}
	return nil
}

func (p *plan) hasUnsettledRun(m *move) bool {
	run := rows.ReadRun(p.Tx, new(keys.IdentityOf(m.e)))
	return run != nil && (m.from == nil || rows.HasLiveItems(run) || run.ExpiresMs != 0 && run.ExpiresMs <= p.Tx.Meta.ClockMs)
}

// planOneShot plans the one scheduled execution of a one-shot job.
func (p *plan) planOneShot(x *storagev1.SavedExecution) *storagev1.UndeleteResult {
	j := p.job
	for _, prefix := range finishedPrefixes(p.finder, p.saved) {
		prefix = append(prefix, keys.CharSchedule)
		if key, _ := rows.First(p.Tx, prefix, keys.PrefixEnd(prefix)); key != nil {
			p.reschedule(keys.MustIdentity(key).NominalMS)
		}
	}
	if x.Execution.NominalMs != j.Schedule.AtMs && x.Execution.FirstStartedMs != 0 {
		return outcome(refused, reasonDivergent)
	}
	x.Execution.NominalMs = j.Schedule.AtMs
	m := p.planExecution(x)
	if m.action == drop {
		return outcome(expired, "")
	}
	if !m.e.OneShot {
		return outcome(refused, reasonDivergent)
	}
	if m.action >= hold && m.from == nil && j.Undeletion.DeletedMs == 0 {
		p.report.Reason = "the cluster has no record of its deletion; check that it did not run or get cancelled after the recovery point"
	}
	j.Template, j.Sequence = nil, m.e.Template.Sequence
	rows.SetStream(j, rows.JobTemplate(m.e))
	if j.Sequence != nil {
		p.placeInSequence(m)
	}
	if m.action == resume && p.UniqueKeys.IsTaken(m.e, j, p.saved.SavedMs) {
		m.action, p.report.Reason = hold, "it is held for review because another job has its unique or debounce key"
	}
	if m.action >= hold && isAwaitedChild(x.Execution) {
		p.addReason("it is held for review because its parent no longer waits for it")
	}
	if m.action == resume && m.e.State == waiting && j.State == paused {
		j.Template = m.e.Template
	}
	p.moves = append(p.moves, m)
	return nil
}

// placeInSequence keeps an execution's position unless a later job has become the head, which may have started.
func (p *plan) placeInSequence(m *move) {
	e := m.e
	if m.action == keep && e.State == dead && stallsSequence(e) {
		m.action = copyFinished // the deletion has taken it out of the sequence
	}
	head, position := rows.ReadHead(p.Tx, e), rows.Position(e)
	if head == nil || m.action < hold && (e.State != dead || !stallsSequence(e)) {
		return
	}
	m.isOvertaken = head.Position >= position || e.State == retrying || has(p.Tx, keys.SequenceOf(e.Tenant, e.JobId, e.Template).At(position).Key())
	if m.isOvertaken {
		m.action, p.report.Reason = min(m.action, hold), "it is a dead letter at the end of its sequence, because a later job has overtaken it"
	}
}

// stallsSequence reports whether the dead letter e has a position in a sequence.
func stallsSequence(e *storagev1.Execution) bool {
	return e.Template.Sequence != nil && (e.Restored || !e.Template.Sequence.ContinueOnFailure)
}

func (p *plan) planExecution(x *storagev1.SavedExecution) *move {
	m, id := &move{saved: x, e: x.Execution}, keys.IdentityOf(x.Execution)
	if x.LateFencing != 0 {
		if p.isRetained(x.Bucket) && !has(p.Tx, keys.Late(x.Bucket, &id, x.LateFencing)) {
			m.action = copyFinished
		}
		return m
	}
	if p.continues && (p.scanned[keys.KindReady].identities[id] || p.scanned[keys.KindLeased].identities[id]) {
		m.action = keep
		return m
	}
	f := p.finder
	for _, lookup := range [...]func(*keys.Identity) (*storagev1.Execution, []byte){f.Held, f.Retrying, f.Dead, f.Ended} {
		if live, key := lookup(&id); live != nil {
			m.e, m.from = live.CloneVT(), key
			m.action = p.actionWithRow(m.e, x)
			return m
		}
	}
	m.action = p.actionWithoutRow(x)
	return m
}

// canResume reports whether e can wait for a worker again, provided that it has not run since it was saved.
func canResume(e *storagev1.Execution) bool {
	return e.State != leased && e.State != dead && !spec.IsPoisoned(e) && !(rows.IsRun(e) && e.FirstStartedMs != 0)
}

// actionWithRow decides about an execution that the shard still has, and prepares live to be stored again. Only a cancellation by the
// deletion is undone.
func (p *plan) actionWithRow(live *storagev1.Execution, x *storagev1.SavedExecution) action {
	u, t, saved := p.job.Undeletion, live.Template, x.Execution
	// A bulk delete cancels the job that is next in a sequence before it deletes that job.
	isEarlier := live.FinishedMs < u.DeletedMs
	if live.State != cancelled || hasEnded(saved) || saved.CancelRequested || live.Cleanup != nil || live.ReplacedBy != "" ||
		live.FinishedMs > u.RestoredMs || isEarlier && (t.Sequence == nil || live.Error != "") {
		return keep
	}
	if old := saved.Template; t.BlobVersion != 0 { // the deletion has removed the payload
		t.Payload, t.BlobVersion, t.BlobSize, t.ContentType = old.Payload, old.BlobVersion, old.BlobSize, old.ContentType
	}
	hasStarted := live.AttemptsTotal != saved.AttemptsTotal || live.FirstStartedMs != saved.FirstStartedMs
	// Without a tombstone, somebody may have cancelled it on purpose.
	isDoubtful := isEarlier || u.DeletedMs == 0 && (live.Error != saved.Error || !p.cannotHaveRun(saved))
	if hasStarted || isDoubtful || !canResume(saved) || hasRelatives(x) || !canResume(live) {
		return hold
	}
	switch {
	case saved.State == waiting && live.ReadyMs == 0 && live.SequencePosition == 0:
		live.State = waiting
	case saved.State == retrying && !rows.IsRun(live):
		live.State, live.ReadyMs, live.Suspension = retrying, saved.ReadyMs, saved.Suspension
	}
	return resume
}

// actionWithoutRow decides about an execution of which the shard has no record, as after the deletion of a tenant.
func (p *plan) actionWithoutRow(x *storagev1.SavedExecution) action {
	switch e := x.Execution; {
	case hasEnded(e) && p.isRetained(x.Bucket), e.State == dead && e.ExpiresMs > p.Tx.Meta.ClockMs:
		return copyFinished
	case hasEnded(e), e.State == dead:
		return drop
	case e.State == retrying && !p.stayedPaused(): // RetryExecution may have started it early, which the tombstone does not show
	case p.mayHaveExpired(), hasRelatives(x):
	case canResume(e) && p.cannotHaveRun(e):
		return resume
	}
	return hold
}

// mayHaveExpired reports whether the job lacks a tombstone that a deletion would still have. It may have been rescheduled, run and swept.
func (p *plan) mayHaveExpired() bool {
	u := p.job.Undeletion
	return u.DeletedMs == 0 && u.RestoredMs-bound.RecordKeptMS < p.saved.SavedMs
}

func (p *plan) stayedPaused() bool {
	return p.job.Undeletion.StayedPaused && p.job.Version == p.saved.Job.Version
}

// cannotHaveRun reports whether a saved execution was paused, or not yet due, for as long as its job has existed.
func (p *plan) cannotHaveRun(e *storagev1.Execution) bool {
	u, untilMS := p.job.Undeletion, p.Tx.Meta.ClockMs
	if !p.continues {
		untilMS = cmp.Or(u.DeletedMs, untilMS)
	}
	return p.stayedPaused() || e.State == waiting && e.NominalMs > untilMS || e.State == retrying && e.ReadyMs > untilMS
}
