package partition

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// A backfill, or the release or move of one job's executions, goes with its job. Any other task has
// a part in each shard, and a target combines the parts of its sources into one task.

// addTask copies a job's task, and keeps the others for Finish. Dry runs are dropped: they
// change nothing, and their counts describe a cluster that is gone.
func (p *Partition) addTask(s *source, key, value []byte) error {
	task := &storagev1.Task{}
	if task.UnmarshalVT(value) != nil {
		return keys.Corrupt(key)
	}
	isOfJob := task.Kind == storagev1.TaskKind_TASK_KIND_BACKFILL || task.Kind == storagev1.TaskKind_TASK_KIND_MOVE_EXECUTIONS ||
		task.Kind == storagev1.TaskKind_TASK_KIND_RELEASE && task.Filter.GetJobId() != ""
	switch {
	case isOfJob:
		t, err := p.targetOf(s, keys.JobRef{Tenant: task.Filter.GetTenant(), JobID: task.Filter.GetJobId()})
		if err != nil {
			return err
		}
		t.putTask(task)
	case !task.DryRun:
		s.tasks = append(s.tasks, task)
	}
	return nil
}

func (t *target) putTask(task *storagev1.Task) {
	key := keys.Task(task.Id)
	t.set(key, rows.MustEncode(task.MarshalVT()))
	if task.Finished {
		t.set(keys.Expiry(task.UpdatedMs+rows.TaskKeptMS(task), keys.ExpireTask, key[1:]), []byte{})
	}
}

// taskPart is one source's part of a bulk operation.
type taskPart struct {
	source *source
	*storagev1.Task
}

func (p *Partition) writeTasks(t *target, settings []*settingRow) {
	var operations [][]taskPart
	index := map[string]int{}
	for _, s := range t.sources {
		for _, task := range slices.Concat(s.tasks, p.missedTasks(s, settings, t.meta.ClockMs)) {
			request := requestOf(task)
			if _, ok := index[request]; !ok {
				index[request], operations = len(operations), append(operations, nil)
			}
			operations[index[request]] = append(operations[index[request]], taskPart{s, task})
		}
	}
	var tasks []*storagev1.Task
	for _, parts := range operations {
		tasks = append(tasks, p.combineTask(t, parts))
	}
	// Each source has numbered its release tasks by itself.
	slices.SortStableFunc(tasks, func(x, y *storagev1.Task) int {
		return cmp.Or(cmp.Compare(x.CreatedMs, y.CreatedMs), cmp.Compare(x.EndedOrder, y.EndedOrder))
	})
	taken := reservedTaskIDs(settings)
	for i, task := range tasks {
		if task.Kind == storagev1.TaskKind_TASK_KIND_RELEASE {
			task.EndedOrder = uint64(i) + 1
		}
		// An id can be reused for another operation in a shard that has forgotten the first.
		for taken[task.Id] {
			task.Id = fmt.Sprintf("%s~%d", task.Id, i)
		}
		taken[task.Id] = true
		t.putTask(task)
	}
}

// reservedTaskIDs returns the ids of the release tasks that the pauses in effect will start when they end. Each would overwrite
// a task with its id.
func reservedTaskIDs(settings []*settingRow) map[string]bool {
	ids := map[string]bool{}
	for _, row := range settings {
		if row.pause.Holds {
			ids[row.pause.ReleaseTask(row.pause.Resume, 0).Id] = true
		}
	}
	return ids
}

// requestOf returns a string that is equal for the parts of one operation.
func requestOf(t *storagev1.Task) string {
	request := &storagev1.Task{Id: t.Id, Kind: t.Kind, Filter: t.Filter, Reason: t.Reason, Order: filters.ChangeOf(t.Order)}
	return string(rows.MustEncode(request.MarshalVT()))
}

// combineTask returns the task that finishes what the parts have left undone. In a target with
// several sources its scan starts again, which is safe because a row that a task has dealt
// with no longer matches it.
func (p *Partition) combineTask(t *target, parts []taskPart) *storagev1.Task {
	unfinished := slices.IndexFunc(parts, func(part taskPart) bool { return !part.Finished })
	task := parts[max(unfinished, 0)].CloneVT() // only an unfinished part still has the order's payload
	task.DoneCount, task.SeenCount, task.RefusedCount, task.Notes = 0, 0, 0, nil
	for _, part := range parts {
		// The earliest start, so that no dead letter that is newer than its own part matches.
		task.CreatedMs, task.UpdatedMs = min(task.CreatedMs, part.CreatedMs), max(task.UpdatedMs, part.UpdatedMs)
		if part.source.heir == t {
			task.DoneCount += part.DoneCount
			task.SeenCount += part.SeenCount
			task.RefusedCount += part.RefusedCount
			task.Notes = rows.AddNotes(task.Notes, part.Notes.GetNotes()...)
		}
	}
	task.DeletedEarlier = !task.Finished && task.DoneCount == 0 &&
		slices.ContainsFunc(parts, func(part taskPart) bool { return filters.HasDeletedJobs(part.Task) })
	if task.Finished || len(t.sources) == 1 && len(parts) == 1 {
		return task
	}
	task.Cursor = nil
	if filters.IsFilterTask(task.Kind) {
		task.Cursor = filters.ScanPrefix(task, filters.ScanOrder(task)[0])
		task.LastIncarnation, task.SlotIncarnations = 0, p.slotIncarnations(t, parts)
	}
	return task
}

// slotIncarnations gives each of a target's slots the last incarnation of its own source's
// part. It is 0, which matches nothing, where that part has finished or was never started.
func (p *Partition) slotIncarnations(t *target, parts []taskPart) (bounds []*storagev1.SlotIncarnation) {
	for slot := range uint16(keys.Slots) {
		if p.to[slot] != t {
			continue
		}
		var last uint64
		if i := slices.IndexFunc(parts, func(part taskPart) bool { return part.source == p.from[slot] && !part.Finished }); i >= 0 {
			last = filters.LastIncarnationAt(parts[i].Task, slot)
		}
		if len(bounds) == 0 || bounds[len(bounds)-1].LastIncarnation != last {
			bounds = append(bounds, &storagev1.SlotIncarnation{FirstSlot: uint32(slot), LastIncarnation: last})
		}
	}
	return bounds
}
