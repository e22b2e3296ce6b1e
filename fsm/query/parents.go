package query

import (
	"bytes"
	"maps"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxDescent is more than children can nest. It ends a search of damaged rows.
const maxDescent = 32

// ScanParents calls fn for each execution of a job that has unfinished children, until fn returns false. An empty jobID means all of the
// tenant's jobs. queues are those of the execution's unfinished descendants and their steps. find looks the execution up, and returns nil
// if it is gone.
func ScanParents(r rows.Reader, tenant, jobID string, fn func(queues []string, find func() *storagev1.Execution) bool) {
	scanChildren(r, tenant, jobID, func(children []string) bool {
		queues := map[string]bool{}
		addQueues(r, tenant, children, queues, maxDescent)
		return fn(slices.Sorted(maps.Keys(queues)), func() *storagev1.Execution { return findParent(r, tenant, children) })
	})
}

// scanChildren calls fn with the job ids of the pending children of each journal that has not stopped. It seeks from index to index.
func scanChildren(r rows.Reader, tenant, jobID string, fn func(children []string) bool) {
	prefix := keys.TenantJournals(tenant)
	if jobID != "" {
		prefix = keys.AppendName(prefix, jobID)
	}
	for from, end := prefix, keys.PrefixEnd(prefix); ; {
		key := firstJournal(r, from, end)
		if key == nil {
			return
		}
		from = keys.PrefixEnd(key)
		index := rows.Get[storagev1.JournalIndex](r, key)
		if index.GetPendingChildren() == 0 || index.Stopped {
			continue
		}
		var children []string
		rows.ScanJournal(r, key, func(entry *storagev1.JournalEntry) bool {
			if rows.IsPendingChild(entry) {
				children = append(children, entry.ChildJobId)
			}
			return true
		})
		if !fn(children) {
			return
		}
	}
}

// firstJournal returns the key of the index of the first journal in a range, or nil.
func firstJournal(r rows.Reader, from, end []byte) (found []byte) {
	r.Scan(from, end, func(key, _ []byte) bool {
		_, index, ok := keys.ParseJournal(key)
		if !ok {
			panic(keys.Corrupt(key))
		}
		found = bytes.Clone(index)
		return false
	})
	return found
}

// addQueues adds the queues of children, of their steps and of their own descendants.
func addQueues(r rows.Reader, tenant string, children []string, queues map[string]bool, depth int) {
	for _, id := range children {
		j := rows.ReadJob(r, tenant, id)
		if j == nil || depth == 0 {
			continue
		}
		queues[rows.JobQueue(j)] = true
		e, _ := search.UnleasedOneShot(r, tenant, id) // a workflow run is never leased
		for _, step := range e.GetTemplate().GetSteps() {
			if step.Queue != "" {
				queues[step.Queue] = true
			}
		}
		scanChildren(r, tenant, id, func(children []string) bool {
			addQueues(r, tenant, children, queues, depth-1)
			return true
		})
	}
}

// findParent asks the children, because the key of a journal does not have the whole identity of its execution.
func findParent(r rows.Reader, tenant string, children []string) *storagev1.Execution {
	for _, id := range children {
		child, _ := FindOneShot(r, tenant, id)
		if parent := child.Execution.GetParent(); parent != nil {
			e, _, _ := Find(r, parent.ExecutionId)
			return e
		}
	}
	return nil
}
