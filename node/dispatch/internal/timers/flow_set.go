package timers

import (
	"bytes"
	"maps"
	"slices"
	"strings"

	"github.com/RaduBerinde/btreemap"
)

const (
	// idleFlows is how many flows without timers may stay in memory, which saves allocations for most jobs that run at once.
	idleFlows = 256
	// maxUnsorted bounds flowSet.unsorted.
	maxUnsorted = 4096
)

// flowID is a number that stands for a Flow in a timer. 0 means none.
type flowID uint32

// flowSet holds the flows that have timers, and their queues and tenants.
type flowSet struct {
	byPrefix map[string]*Flow
	// byID is nil at 0 and at the ids in unusedIDs.
	byID      []*Flow
	unusedIDs []flowID
	// idle counts the flows without timers.
	idle    int
	queues  map[string]*queueList
	tenants map[string]*tenantCount

	// listed maps the prefixes of the flows that have due jobs to the due time of the first when the flow was added. It is rarely needed,
	// and most flows are empty again at once. So the flows that have gained or lost all their jobs wait in unsorted until then.
	listed   *btreemap.BTreeMap[string, int64]
	unsorted []*Flow
}

// queueList holds the timers of a queue that wait for a worker, in the order in which they were admitted.
type queueList struct {
	name string
	list
	// flows counts the queue's flows. isActive means that it is in dueSet.queues.
	flows    int
	isActive bool
}

// tenantCount counts a tenant's flows, and its due jobs that are stored as timers.
type tenantCount struct {
	flows int
	jobs  int64
}

func newFlowSet() flowSet {
	const degree = 16
	return flowSet{
		byPrefix: map[string]*Flow{}, byID: []*Flow{nil}, queues: map[string]*queueList{}, tenants: map[string]*tenantCount{},
		listed: btreemap.New[string, int64](degree, strings.Compare),
	}
}

// prefixLen returns the length of a ready key's flow prefix: kind, queue, priority, tenant and fairness key.
func prefixLen(readyKey []byte) int {
	n := bytes.IndexByte(readyKey, 0) + 2
	n += bytes.IndexByte(readyKey[n:], 0) + 1
	return n + bytes.IndexByte(readyKey[n:], 0) + 1
}

// acquire returns the flow with a prefix, creating it if necessary, and counts one more timer for it.
func (fs *flowSet) acquire(tb *table, prefix []byte) *Flow {
	f := fs.byPrefix[string(prefix)]
	if f == nil {
		f = fs.create(tb, string(prefix))
	} else if f.timers == 0 {
		fs.idle--
	}
	f.timers++
	return f
}

func (fs *flowSet) create(tb *table, prefix string) *Flow {
	id := flowID(len(fs.byID))
	if n := len(fs.unusedIDs); n > 0 {
		id, fs.unusedIDs = fs.unusedIDs[n-1], fs.unusedIDs[:n-1]
	} else {
		fs.byID = append(fs.byID, nil)
	}
	queue, rest, _ := strings.Cut(prefix[1:], "\x00")
	tenant, key, _ := strings.Cut(rest[1:len(rest)-1], "\x00")
	f := &Flow{Prefix: prefix, Queue: queue, Tenant: tenant, FairnessKey: key, Rank: int(rest[0]), table: tb, id: id}
	if fs.queues[queue] == nil {
		fs.queues[queue] = &queueList{name: queue}
	}
	if fs.tenants[tenant] == nil {
		fs.tenants[tenant] = &tenantCount{}
	}
	f.queue, f.tenant = fs.queues[queue], fs.tenants[tenant]
	f.queue.flows++
	f.tenant.flows++
	fs.byPrefix[prefix], fs.byID[f.id] = f, f
	return f
}

// release undoes acquire.
func (fs *flowSet) release(f *Flow) {
	f.timers--
	if f.timers > 0 {
		return
	}
	fs.idle++
	if fs.idle > max(idleFlows, len(fs.byPrefix)/2) {
		fs.dropIdle()
	}
}

func (fs *flowSet) dropIdle() {
	fs.sort()
	for _, f := range fs.byPrefix {
		if f.timers == 0 {
			fs.byID[f.id], fs.unusedIDs = nil, append(fs.unusedIDs, f.id)
			delete(fs.byPrefix, f.Prefix)
			f.queue.flows--
			f.tenant.flows--
		}
	}
	maps.DeleteFunc(fs.queues, func(_ string, q *queueList) bool { return q.flows == 0 })
	maps.DeleteFunc(fs.tenants, func(_ string, t *tenantCount) bool { return t.flows == 0 })
	fs.byPrefix, fs.queues, fs.tenants, fs.idle = shrunk(fs.byPrefix), shrunk(fs.queues), shrunk(fs.tenants), 0
}

// noteChange must be called after a flow's jobs have changed.
func (fs *flowSet) noteChange(f *Flow) {
	if f.isUnsorted || f.isListed == (f.len > 0) {
		return
	}
	if len(fs.unsorted) == maxUnsorted {
		fs.sort()
	}
	f.isUnsorted = true
	fs.unsorted = append(fs.unsorted, f)
}

// sort brings listed up to date.
func (fs *flowSet) sort() {
	for _, f := range fs.unsorted {
		if f.len > 0 {
			fs.listed.ReplaceOrInsert(f.Prefix, f.FirstMS())
		} else if f.isListed {
			fs.listed.Delete(f.Prefix)
		}
		f.isListed, f.isUnsorted = f.len > 0, false
	}
	fs.unsorted = slices.Delete(fs.unsorted, 0, len(fs.unsorted))
}

// Flow returns the flow with a prefix, or nil if there is none. One without timers may have been dropped.
func (ix *Index) Flow(prefix string) *Flow { return ix.flows.byPrefix[prefix] }

// Snapshot is an unchanging list of the flows that have due jobs. The zero Snapshot is empty.
type Snapshot struct {
	listed *btreemap.BTreeMap[string, int64]
}

// Snapshot copies nothing. Take it before reading ready rows, or a timer that becomes one in between could be in neither.
func (ix *Index) Snapshot() Snapshot {
	ix.flows.sort()
	return Snapshot{ix.flows.listed.Clone()}
}

// First returns the prefix of the first flow at or after start, and the due time of a job that it has had since it was last empty.
func (s Snapshot) First(start string) (prefix string, dueMS int64, ok bool) {
	if s.listed == nil {
		return "", 0, false
	}
	s.listed.AscendFunc(btreemap.GE(start), btreemap.Max[string](), func(first string, firstMS int64) bool {
		prefix, dueMS, ok = first, firstMS, true
		return false
	})
	return prefix, dueMS, ok
}
