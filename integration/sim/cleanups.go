package sim

import (
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// J3: once a durable job has begun to clean up, every lease shows the cancellation and precedes the deadline, and it ends as cancelled.
// J4: the failure of a child is undone only by a requeue, and only if its parent has recorded no effect since.

// planCancellation gives some durable jobs a cleanup timeout, and cancels them a little later.
func (w *crew) planCancellation(item *storagev1.CreateJob) {
	c := w.c
	if c.runsOldRelease() || c.rng.IntN(3) != 0 {
		return
	}
	item.Template.CleanupTimeoutMs = c.between(1000, 4000)
	j, skips := job{c.shardOf(item.Tenant, item.JobId), item.Tenant, item.JobId}, c.rng.IntN(8) == 0
	c.after(c.between(second, 4*second), func() {
		w.askAbout(j, func(n *node) *storagev1.Command {
			found, _ := query.FindOneShot(n.rows(c.home(j)), j.tenant, j.id)
			id := found.ID.String()
			return withHint(n, c.home(j), id, func(hint []byte) *storagev1.Command {
				return &storagev1.Command{CancelExecution: &storagev1.CancelExecution{ExecutionId: id, Hint: hint, SkipCleanup: skips}}
			})
		}, ignore)
	})
}

// cleanupStages is stages for a handler that has been cancelled.
func (w *crew) cleanupStages() [][]*storagev1.JournalWrite {
	return [][]*storagev1.JournalWrite{{
		{Interrupted: []string{approvalSignal}},
	}, {
		{Name: "refund", Kind: storagev1.JournalKind_JOURNAL_KIND_RUN, Value: []byte("refunded")},
		{Name: "refunding", Kind: storagev1.JournalKind_JOURNAL_KIND_SLEEP, HasDelay: true, DelayMs: w.c.between(0, 1500)},
	}}
}

// isCleaningUp reports whether the latest lease of an execution was for a cleanup.
func (m *model) isCleaningUp(id keys.Identity) bool {
	return strings.HasPrefix(id.JobID, durablePrefix) && m.journalOf(id).lease.GetCleanup() != nil
}

// checkCleanupLease checks J3 for the latest lease.
func (in *entry) checkCleanupLease(j *journalModel) {
	cleanup := j.lease.Cleanup
	if cleanup == nil {
		if j.isCancelled {
			in.c.fail("J3: shard %d: %s is leased after its cancellation, but not to clean up", in.shard, j.lease.JobId)
		}
		return
	}
	hasEntry := slices.ContainsFunc(query.ReadJournal(in.rows, j.lease), func(x *storagev1.JournalEntry) bool {
		return x.Kind == storagev1.JournalKind_JOURNAL_KIND_CANCELLATION && x.DeadlineMs == cleanup.DeadlineMs
	})
	if !hasEntry || in.stampMS >= cleanup.DeadlineMs {
		in.c.fail("J3: shard %d: %s is leased at %d for {%v}; it has the entry: %t", in.shard, j.lease.JobId, in.stampMS, cleanup, hasEntry)
	}
}

// cleanupEvent checks J3 for an event of a durable job.
func (in *entry) cleanupEvent(j *journalModel, ev *storagev1.Event) {
	switch ev.Type {
	case storagev1.EventType_EVENT_TYPE_CANCEL_REQUESTED:
		j.isCancelled, j.suspendedBy = true, nil
	case storagev1.EventType_EVENT_TYPE_CANCELLED:
		if j.entries["refund"] != nil {
			in.c.count(cleanedUp)
		}
	case storagev1.EventType_EVENT_TYPE_SUCCEEDED, storagev1.EventType_EVENT_TYPE_DEAD, storagev1.EventType_EVENT_TYPE_POISONED:
		if j.isCancelled {
			in.c.fail("J3: shard %d: %s of %s after its cancellation", in.shard, ev.Type, ev.JobId)
		}
	default:
	}
}

// childEvent notes the children that an operator has to deal with, and follows their requeues.
func (in *entry) childEvent(ev *storagev1.Event) {
	m := &in.c.model
	switch {
	case !strings.HasPrefix(ev.JobId, "{"+durablePrefix):
	case ev.Type == storagev1.EventType_EVENT_TYPE_DEAD && ev.Reason == "restored":
		m.restoredChildren = append(m.restoredChildren, identityOf(ev))
	case ev.Type == storagev1.EventType_EVENT_TYPE_DEAD:
		m.failedChildren = append(m.failedChildren, identityOf(ev))
	case ev.Type == storagev1.EventType_EVENT_TYPE_SUCCEEDED, ev.Type == storagev1.EventType_EVENT_TYPE_CANCELLED:
		in.childEnded(identityOf(ev))
	case ev.Type == storagev1.EventType_EVENT_TYPE_REQUEUED:
		if parent := rows.ReadJob(in.rows, ev.Tenant, ev.JobId).GetParent(); parent != nil {
			in.requeued(in.journal(parent.ExecutionId))
			in.countRejoined(identityOf(ev))
		}
	}
}

// childEnded checks J4 for a child that has not lost a race: the success of its parent does not cancel it.
func (in *entry) childEnded(id keys.Identity) {
	e, _, _ := query.Find(in.rows, id.String())
	if e.GetParent().GetName() != outlivingChild || in.c.cfg.Restore {
		return
	}
	parent, _, _ := query.Find(in.rows, e.Parent.ExecutionId)
	switch {
	case parent.GetState() != storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
	case e.State == storagev1.ExecutionState_EXECUTION_STATE_SUCCEEDED:
		in.c.count(childOutlivedParent)
	case strings.HasPrefix(e.Error, "its parent"):
		in.c.fail("J4: shard %d: %s was cancelled, although its parent succeeded", in.shard, id)
	}
}

// countRejoined counts a requeued child that reports to its parent again. A restore leaves dead letters that have never reported.
func (in *entry) countRejoined(id keys.Identity) {
	if e, _, _ := query.Find(in.rows, id.String()); e.GetParent() != nil && !e.Parent.Reported && !in.c.cfg.Restore {
		in.c.count(childRejoined)
	}
}

// requeued checks J4 after a requeue of a durable job or one of its children, and forgets the failures that this has undone.
func (in *entry) requeued(j *journalModel) {
	if j.lease == nil {
		return
	}
	j.retriedIn = in.number
	in.rejoined(j)
}

// rejoined is the part of requeued that also follows the end of an attempt, during which a child may have been requeued.
func (in *entry) rejoined(j *journalModel) {
	j.lease.HasJournal = true
	for _, x := range query.ReadJournal(in.rows, j.lease) {
		was := j.entries[x.Name]
		if x.ChildJobId == "" || was.GetState() != storagev1.JournalState_JOURNAL_STATE_FAILED || was.FinishOrder == x.FinishOrder {
			continue
		}
		if effect := j.entries[flakyStep]; effect.GetPosition() > was.FinishOrder {
			in.c.fail("J4: shard %d: {%v} of %s was undone after {%v}", in.shard, was, j.lease.JobId, effect)
		}
		j.entries[x.Name] = x
	}
}
