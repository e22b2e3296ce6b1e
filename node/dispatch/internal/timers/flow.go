package timers

import (
	"bytes"
	"cmp"
	"slices"
)

const (
	// blockJobs bounds the jobs in one block of a Flow, and with it the cost of adding or removing one in the middle.
	blockJobs = 256
	// spareJobs bounds the capacity of Flow.spare.
	spareJobs = 4
)

// Flow holds the due jobs of one queue, priority, tenant and fairness key that no claim has picked, in the order in which they were due.
// Jobs that were due in the same millisecond are in the order of their ids, as ready rows are.
type Flow struct {
	// Prefix starts the flow's ready keys. The exported fields never change.
	Prefix                     string
	Queue, Tenant, FairnessKey string
	// Rank is 0 for the highest priority.
	Rank int

	// blocks are sorted and not empty. Jobs mostly arrive at the end of the last one, and leave from the start of the first.
	blocks [][]dueJob
	len    int
	// spare is the memory of a block that has become empty.
	spare []dueJob
	// largest is an upper bound on the leaseBytes of the jobs since the flow was last empty.
	largest int

	table *table
	id    flowID
	// timers counts the timers of the flow, due or not, and jobs the due ones, picked or not.
	timers, jobs int
	queue        *queueList
	tenant       *tenantCount
	// added and isFirstChanged are what Index.Changes has yet to report. isChanged means that the flow is in dueSet.changed.
	added                     int
	isChanged, isFirstChanged bool
	// untallied is the change in jobs that Index.Tally has yet to report. isUntallied means that the flow is in dueSet.untallied.
	untallied   int
	isUntallied bool
	// isListed means that the flow is in flowSet.listed, and isUnsorted that it is in flowSet.unsorted.
	isListed, isUnsorted bool
}

type dueJob struct {
	dueMS int64
	slot  slot
}

// Len returns the number of jobs. f may be nil.
func (f *Flow) Len() int {
	if f == nil {
		return 0
	}
	return f.len
}

// Largest returns an upper bound on the size of each job's lease.
func (f *Flow) Largest() int { return f.largest }

// FirstMS returns the due time of the first job. The flow must not be empty.
func (f *Flow) FirstMS() int64 { return f.blocks[0][0].dueMS }

// OldestMS returns the earliest time from which the age of a job counts, if that is before limitMS. Otherwise it returns limitMS.
func (f *Flow) OldestMS(limitMS int64) int64 {
	// Only a job that has waited for another can have an older one behind it, so this usually reads one.
	for _, job := range f.blocks[0] {
		if job.dueMS >= limitMS {
			break
		}
		sinceMS := job.dueMS
		if t := f.table.at(job.slot); t.isUnblocked {
			sinceMS = max(sinceMS, t.atMS)
		}
		limitMS = min(limitMS, sinceMS)
	}
	return limitMS
}

// StartsBefore reports whether the flow has a job that goes before a ready key of the flow, whose time is dueMS.
func (f *Flow) StartsBefore(dueMS int64, readyKey []byte) bool {
	if f.Len() == 0 {
		return false
	}
	first := f.blocks[0][0]
	if first.dueMS != dueMS {
		return first.dueMS < dueMS
	}
	return bytes.Compare(f.table.jobName(first.slot)[len(f.Tenant)+1:], readyKey[len(f.Prefix)+8:]) < 0
}

func (f *Flow) compare(a, b dueJob) int {
	if a.dueMS != b.dueMS || a.slot == b.slot {
		return cmp.Compare(a.dueMS, b.dueMS)
	}
	return cmp.Or(bytes.Compare(f.table.jobName(a.slot), f.table.jobName(b.slot)), cmp.Compare(a.slot, b.slot))
}

// find returns the block and the index of a job, or those at which to insert it. The flow must not be empty.
func (f *Flow) find(job dueJob) (block, index int) {
	last := len(f.blocks) - 1
	switch tail := f.blocks[last]; {
	case job == f.blocks[0][0]:
		return 0, 0
	case f.compare(tail[len(tail)-1], job) < 0:
		return last, len(tail)
	}
	block, _ = slices.BinarySearchFunc(f.blocks, job, func(b []dueJob, job dueJob) int { return f.compare(b[len(b)-1], job) })
	index, _ = slices.BinarySearchFunc(f.blocks[block], job, f.compare)
	return block, index
}

// insert adds a job, and reports whether it is the first.
func (f *Flow) insert(s slot) (isFirst bool) {
	t := f.table.at(s)
	job := dueJob{t.dueMS, s}
	f.len++
	if f.len == 1 {
		f.blocks, f.spare, f.largest = append(f.blocks, append(f.spare, job)), nil, int(t.leaseBytes)
		return true
	}
	f.largest = max(f.largest, int(t.leaseBytes))
	block, index := f.find(job)
	jobs := f.blocks[block]
	switch {
	case len(jobs) < blockJobs:
		f.blocks[block] = slices.Insert(jobs, index, job)
	case index == len(jobs):
		f.blocks = append(f.blocks, []dueJob{job})
	default:
		jobs = slices.Insert(jobs, index, job)
		f.blocks[block] = slices.Clone(jobs[:blockJobs/2])
		f.blocks = slices.Insert(f.blocks, block+1, slices.Clone(jobs[blockJobs/2:]))
	}
	return block == 0 && index == 0
}

// remove removes a job, and reports whether it was the first.
func (f *Flow) remove(s slot) (wasFirst bool) {
	block, index := f.find(dueJob{f.table.at(s).dueMS, s})
	jobs := f.blocks[block]
	f.len--
	switch {
	case len(jobs) == 1:
		f.blocks = slices.Delete(f.blocks, block, block+1)
		if f.len == 0 && cap(jobs) <= spareJobs {
			f.spare = jobs[:0]
		}
	case index == 0:
		f.blocks[block] = jobs[1:]
	default:
		f.blocks[block] = slices.Delete(jobs, index, index+1)
	}
	return block == 0 && index == 0
}
