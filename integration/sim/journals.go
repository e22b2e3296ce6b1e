package sim

import (
	"slices"
	"strconv"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// durablePrefix starts the ids of the jobs whose handler has durable steps.
const durablePrefix = "job-durable-"

// The handler waits for approvalSignal without a timeout, and for hurrySignal with one.
const approvalSignal, hurrySignal = "approved", "hurry"

// flakyStep is the function with a retry policy.
const flakyStep = "notify"

// outlivingChild is the child that the handler starts last, and does not wait for.
const outlivingChild = "mail"

func isDurable(e *storagev1.Execution) bool {
	return strings.HasPrefix(e.JobId, durablePrefix) && e.OneShot && e.Kind == storagev1.ExecutionKind_EXECUTION_KIND_SCHEDULE
}

// operateJournals creates a durable job, and schedules itself again. After the producers have stopped it still purges the children
// that a restore has made dead letters, because their parents wait for that.
func (w *crew) operateJournals() {
	c := w.c
	c.after(c.between(200*millisecond, second), w.operateJournals)
	for _, id := range c.model.restoredChildren {
		w.send(c.shardOf(id.Tenant, id.JobID), &storagev1.Command{PurgeDead: &storagev1.PurgeDead{ExecutionIds: []string{id.String()}}}, ignore)
	}
	failed := c.model.failedChildren
	c.model.restoredChildren, c.model.failedChildren = nil, nil
	if !c.busy || w.waiting > maxWaiting {
		return
	}
	for _, id := range failed {
		requeue := &storagev1.RequeueDead{ExecutionIds: []string{id.String()}}
		if c.atLevel(bound.SafeDefaultsLevel) {
			requeue.Order = &storagev1.DeadLetterOrder{Detach: c.rng.IntN(2) == 0}
		}
		w.send(c.shardOf(id.Tenant, id.JobID), &storagev1.Command{RequeueDead: requeue}, ignore)
	}
	item := w.dueSoon(oneOf(c, tenants[:]...), durablePrefix)
	item.Template.Retry.MaxAttempts = 4
	w.planCancellation(item)
	w.createAll(item)
	c.after(c.between(10*millisecond, 300*millisecond), func() {
		shard := c.shardOf(item.Tenant, item.JobId)
		if n := w.leader(shard); n != nil {
			if found, ok := query.FindOneShot(n.rows(shard), item.Tenant, item.JobId); ok {
				w.signal(found.ID, oneOf(c, approvalSignal, hurrySignal, "unused"))
			}
		}
	})
}

// signal sends a signal whose payload is its name. It gives up only if the execution is not found, and has ended or not yet fired.
func (w *crew) signal(id keys.Identity, name string) {
	c, j := w.c, job{w.c.shardOf(id.Tenant, id.JobID), id.Tenant, id.JobID}
	w.askAbout(j, func(n *node) *storagev1.Command {
		_, hint, ok := query.Find(n.rows(c.home(j)), id.String())
		if x := c.model.shards[c.home(j)].executions[id]; !ok && (x == nil || x.ended != 0) {
			return nil
		}
		return &storagev1.Command{Signal: &storagev1.Signal{ExecutionId: id.String(), Hint: hint, Name: name, Payload: []byte(name)}}
	}, func(r result.Result) {
		if len(r.Items) > 0 && c.model.journalOf(id).signals[name] != r.Items[0].CreatedMS {
			c.fail("J1: the signal %s of %s was acknowledged as %+v, but not committed so", name, id, r.Items[0])
		}
	})
}

// stages returns the calls of the durable handler. Those of one stage are concurrent, and must all finish before the next.
func (w *crew) stages(e *storagev1.Execution) [][]*storagev1.JournalWrite {
	if e.Cleanup != nil {
		return w.cleanupStages()
	}
	const wait = storagev1.JournalKind_JOURNAL_KIND_WAIT
	child := func(name string) *storagev1.JournalWrite {
		definition := w.dueSoon("", "")
		definition.Template.Retry.MaxAttempts = 1 // so that some fail, and are requeued
		return &storagev1.JournalWrite{Name: name, Kind: storagev1.JournalKind_JOURNAL_KIND_CHILD, Child: definition}
	}
	stages := [][]*storagev1.JournalWrite{{
		{Name: "charge", Kind: storagev1.JournalKind_JOURNAL_KIND_RUN, Value: strconv.AppendUint(nil, e.Fencing, 10)},
		{Name: approvalSignal, Kind: wait, Signals: []string{approvalSignal}},
	}, {
		child("pack"), child("ship"),
	}, {
		{Name: "settle", Kind: storagev1.JournalKind_JOURNAL_KIND_SLEEP, HasDelay: true, DelayMs: w.c.between(0, 2000)},
		{Name: hurrySignal, Kind: wait, Signals: []string{hurrySignal}, HasDelay: true, DelayMs: w.c.between(0, 1000)},
	}}
	stages = append(stages, []*storagev1.JournalWrite{w.callFlaky(e)})
	if w.c.atLevel(bound.SafeDefaultsLevel) {
		stages = append(stages, []*storagev1.JournalWrite{child(outlivingChild)})
	}
	return stages
}

// callFlaky returns the outcome of the next call of a function that often fails. A real handler would have loaded its entry.
func (w *crew) callFlaky(e *storagev1.Execution) *storagev1.JournalWrite {
	call := &storagev1.JournalWrite{
		Name: flakyStep, Policy: &storagev1.StepPolicy{MaxAttempts: 2, InitialBackoffMs: w.c.between(0, 500), MaxBackoffMs: 500},
	}
	if w.c.rng.IntN(3) == 0 {
		call.Kind, call.Value = storagev1.JournalKind_JOURNAL_KIND_RUN, []byte("sent")
	} else {
		call.Failure = &storagev1.StepFailure{Attempt: w.c.model.journalOf(keys.IdentityOf(e)).entries[flakyStep].GetFailures() + 1}
		call.Value = strconv.AppendUint([]byte("details of lease "), e.Fencing, 10)
	}
	return call
}

// durableAttempt is one attempt of the durable handler. It sends every write again instead of loading the journal.
type durableAttempt struct {
	*crew
	job     job
	lease   *storagev1.Execution
	running bool
}

func (w *crew) workDurably(shard uint32, e *storagev1.Execution) {
	a := &durableAttempt{crew: w, job: job{shard, e.Tenant, e.JobId}, lease: e, running: true}
	w.beat(shard, e, &a.running)
	a.record(w.stages(e))
}

// record runs the stages until one has to wait. After the last, the attempt ends like that of any other job.
func (a *durableAttempt) record(stages [][]*storagev1.JournalWrite) {
	writes := (&storagev1.JournalWrites{Items: stages[0]}).CloneVT() // a stage may be sent again
	for _, w := range writes.Items {
		w.ExecutionId, w.Fencing = keys.ExecutionID(a.lease), a.lease.Fencing
		// Every other lease stands for an older SDK, so an entry is also revisited by the other kind of worker.
		w.RecordsFailures = a.lease.Fencing%2 == 0
	}
	a.send(a.job.shard, &storagev1.Command{JournalWrites: writes}, func(r result.Result) {
		switch pending, hasLease := a.pendingAfter(r); {
		case !hasLease, a.c.chance(20): // or the worker dies
		case len(pending) > 1 && a.c.rng.IntN(2) == 0:
			a.linger(pending, stages)
			return
		case len(pending) > 0:
			a.suspend(pending)
		case len(stages) > 1:
			a.record(stages[1:])
			return
		default:
			a.work(a.job.shard, a.lease)
		}
		a.running = false
	})
}

// linger keeps the lease for a while, finishes what has ended as AwaitJournal would, and repeats the stage.
func (a *durableAttempt) linger(names []string, stages [][]*storagev1.JournalWrite) {
	c, id := a.c, keys.IdentityOf(a.lease)
	if slices.Contains(names, hurrySignal) {
		c.after(c.between(0, second), func() { a.signal(id, hurrySignal) })
	}
	finish := &storagev1.JournalWrite{ExecutionId: id.String(), Fencing: a.lease.Fencing, Finish: names, FinishRows: uint32(2 * len(names))}
	c.after(c.between(0, 2*second), func() {
		cmd := &storagev1.Command{JournalWrites: &storagev1.JournalWrites{Items: []*storagev1.JournalWrite{finish}}}
		a.send(a.job.shard, cmd, func(result.Result) { a.record(stages) })
	})
}

// pendingAfter returns the names of the pending entries in a response, and checks J1 for the others.
func (a *durableAttempt) pendingAfter(r result.Result) (names []string, hasLease bool) {
	id := keys.IdentityOf(a.lease)
	for _, item := range r.Items {
		switch {
		case item.Refusal != nil && item.Refusal.Field == "lease_token":
			return nil, false
		case item.Entry.GetName() == outlivingChild:
		case isPending(item.Entry):
			names = append(names, item.Entry.Name)
		case item.Entry == nil || item.Entry.FinishOrder != a.c.model.journalOf(id).entries[item.Entry.Name].GetFinishOrder():
			a.c.fail("J1: a write of %s got {%v} and the refusal %+v, which is not what was committed", id, item.Entry, item.Refusal)
		}
	}
	return names, r.Refusal == nil
}

// suspend ends the attempt. The signals that it waits for race with its report and with their deadlines.
func (a *durableAttempt) suspend(names []string) {
	c, e := a.c, a.lease
	for _, name := range names {
		if name == approvalSignal || name == hurrySignal {
			c.after(c.between(-second/2, second), func() { a.signal(keys.IdentityOf(e), name) })
		}
	}
	a.askAbout(a.job, a.completion(a.job, &storagev1.Completion{
		ExecutionId: keys.ExecutionID(e), Fencing: e.Fencing, Worker: e.Worker, Outcome: storagev1.Outcome_OUTCOME_SNOOZED, Awaits: names, AwaitsAll: true,
	}), ignore)
}
