package reads

import (
	"cmp"
	"context"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	"github.com/carillon-scheduler/carillon/shard"
)

// maxKeyRows covers a key's two newest jobs, and the 16 jobs with similar ids that the state machine skips before each.
const maxKeyRows = 2 * (16 + 1)

// Debounce describes a create with a debounce key.
type Debounce struct {
	Tenant, Queue, Key string
	// IDPrefix starts the ids of the key's jobs, which sort newest first.
	IDPrefix   string
	Supersedes bool
}

// Debounced is what a Debounce would replace or cancel.
type Debounced struct {
	// Workflows has the names and queues of the steps of each workflow.
	Workflows [][]*storagev1.Step
	// ChildQueues has the queues of the descendants that would be cancelled.
	ChildQueues []string
	// Err is set if the key's shard could not be read.
	Err error
}

// FindDebounced returns one result for each create.
func FindDebounced(ctx context.Context, s shard.Source, creates []Debounce) []Debounced {
	found, isRead, jobs := make([]Debounced, len(creates)), make([]bool, len(creates)), map[int]keys.JobRef{}
	for i, d := range creates {
		jobs[i] = keys.JobRef{Tenant: d.Tenant, JobID: d.IDPrefix}
	}
	failed, err := ofJobs(ctx, s, jobs, func(r rows.Reader, indexes []int) {
		for _, i := range indexes {
			found[i], isRead[i] = creates[i].affected(r), true
		}
	})
	for i := range found {
		if found[i].Err = failed[i]; !isRead[i] || len(failed) == 0 {
			found[i].Err = cmp.Or(failed[i], err)
		}
	}
	return found
}

// affected follows the state machine's rule: a create replaces the key's newest job unless that has started, and one that
// supersedes also cancels the newest job that has started.
func (d Debounce) affected(r rows.Reader) (found Debounced) {
	from, jobs := keys.JobRef{Tenant: d.Tenant, JobID: d.IDPrefix}, 0
	for range maxKeyRows {
		page := query.JobRowsFrom(r, from, 1)
		if len(page) == 0 || page[0].Tenant != d.Tenant || !strings.HasPrefix(page[0].JobID, d.IDPrefix) {
			break
		}
		j := page[0]
		if from.JobID = j.JobID + "\x01"; j.Job.DebounceKey != d.Key {
			continue
		}
		status, isFinished := query.ReadFinished(r, d.Tenant, j.JobID)
		if isFinished || j.Queue() != d.Queue {
			break
		}
		e := status.Execution
		if e == nil {
			oneShot, _ := query.FindOneShot(r, d.Tenant, j.JobID)
			e = oneShot.Execution
		}
		hasStarted := e.GetFirstStartedMs() != 0 && !query.IsUnstarted(r, e)
		if steps := e.GetTemplate().GetSteps(); len(steps) > 0 && (d.Supersedes || !hasStarted) {
			found.Workflows = append(found.Workflows, StepQueues(steps))
		}
		if hasStarted && d.Supersedes {
			found.ChildQueues = descendantQueues(r, keys.JobRef{Tenant: d.Tenant, JobID: j.JobID})
		}
		if jobs++; jobs == 2 || hasStarted || !d.Supersedes {
			break
		}
	}
	return found
}

// StepQueues copies the names and queues of steps, so that their row need not stay in memory.
func StepQueues(steps []*storagev1.Step) (copies []*storagev1.Step) {
	for _, step := range steps {
		copies = append(copies, &storagev1.Step{Name: strings.Clone(step.Name), Queue: strings.Clone(step.Queue)})
	}
	return copies
}
