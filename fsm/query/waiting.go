package query

import (
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file finds what blocked executions and workflow runs are waiting for.

// FindHead returns the first job of e's sequence. Only Deleted is set if that job is gone, or its id has been reused.
func FindHead(r rows.Reader, e *storagev1.Execution) OneShot {
	if e.Template.GetSequence() == nil {
		found, _ := FindOneShot(r, e.Tenant, blockerOf(r, e))
		return found
	}
	head := rows.ReadHead(r, e)
	if found, ok := FindOneShot(r, e.Tenant, head.GetJobId()); ok && found.ID.Incarnation == head.GetIncarnation() {
		return found
	}
	return OneShot{Deleted: true}
}

// WaitingSteps returns the earliest ready, retrying and paused step that a workflow run has in each queue. complete is false if
// the search ended early, after 64 MiB.
func WaitingSteps(r rows.Reader, run *storagev1.Execution) (steps []*storagev1.Execution, complete bool) {
	found, complete := waitingSteps(search.NewFinder(r, 0), keys.IdentityOf(run))
	for _, s := range found {
		steps = append(steps, s.execution)
	}
	return steps, complete
}

// waitingStep is the execution of a step, and the kind of its row.
type waitingStep struct {
	execution *storagev1.Execution
	kind      byte
}

// waitingSteps returns the earliest ready, retrying and held step that a run has in each queue.
func waitingSteps(f *search.Finder, id keys.Identity) (found []waitingStep, complete bool) {
	id = keys.RunIdentity(id)
	run, size := rows.ReadRun(f.Rows, &id), 0
	offsetsMS := series.Offsets(rows.ReadJob(f.Rows, id.Tenant, id.JobID))
	for _, p := range run.GetSteps() {
		for _, item := range p.Live {
			if size >= maxItemScanBytes {
				return found, false
			}
			itemID := keys.ItemIdentity(id, p, item)
			e, key := f.InStream(&itemID, p.Queue, p.Priority, run.FairnessKey, offsetsMS...)
			if e == nil {
				e, key = f.Retrying(&itemID)
			}
			if e == nil {
				e, key = f.Held(&itemID)
			}
			if e != nil {
				found, size = keepEarliest(found, waitingStep{e, key[0]}), size+e.SizeVT()
			}
		}
	}
	return found, true
}

func keepEarliest(found []waitingStep, s waitingStep) []waitingStep {
	i := slices.IndexFunc(found, func(o waitingStep) bool {
		return o.kind == s.kind && o.execution.Template.GetQueue() == s.execution.Template.GetQueue()
	})
	if i < 0 {
		return append(found, s)
	}
	if s.execution.ReadyMs < found[i].execution.ReadyMs {
		found[i] = s
	}
	return found
}

// queuesAhead returns the distinct queues of a started run's unfinished steps.
func queuesAhead(r rows.Reader, id keys.Identity) (queues []string) {
	for _, p := range rows.ReadRun(r, &id).GetSteps() {
		if !rows.IsStepFinished(p) && !slices.Contains(queues, p.Queue) {
			queues = append(queues, p.Queue)
		}
	}
	return queues
}

// liveRuns is search.Finder.Live without the steps of workflows.
func liveRuns(r rows.Reader, tenant, jobID string, limit, budget int) (rowKeys [][]byte, complete bool) {
	f := search.NewFinder(skipIdle(r), budget)
	f.SkipsSteps = true
	return f.Live(tenant, jobID, limit)
}

// Steps summarizes the unfinished steps of a workflow run: the earliest ready, retrying and held one in each queue, and the lease
// that ends first.
func (o *OutcomeReader) Steps(run keys.Identity) (steps []StoredOutcome) {
	o.load()
	waiting, _ := waitingSteps(o.f, run)
	for _, s := range waiting {
		steps = append(steps, o.summary(s.kind, s.execution))
	}
	if lease, ok := o.stepLeases[keys.RunIdentity(run).String()]; ok {
		steps = append(steps, lease)
	}
	return steps
}

func (o *OutcomeReader) addStepLease(e *storagev1.Execution) {
	run, lease := keys.RunIdentity(keys.IdentityOf(e)).String(), o.summary(keys.KindLeased, e)
	if first, ok := o.stepLeases[run]; !ok || lease.DueMS < first.DueMS {
		o.stepLeases[run] = lease
	}
}
