package ready

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/query"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/node/dispatch/internal/timers"
)

// This file reads a shard's ready rows. The Loader decides what to read, and merges the results into the index.
//
// A request holds everything that the reading needs to know about the index, so the loader runs it without the dispatcher's lock. A request
// is for one goroutine at a time.

const (
	// maxReads bounds the rows that each phase reads. seekRows is the number of rows that it skips before it seeks instead, which is about
	// the cost of one seek.
	maxReads = 8192
	seekRows = 16
	// tenantCost is the memory needed to load a tenant: one unit each for the tenant, a flow and a key.
	tenantCost = 3
	// flowCost is the same for a flow.
	flowCost = 2
)

// scannedRow is a ready row.
type scannedRow struct {
	Key []byte
	// DueMS is the time in the key, by which the rows of a flow sort.
	DueMS int64
	// UnblockedMS and LeaseBytes are those of result.ReadyRef.
	UnblockedMS int64
	LeaseBytes  int
}

// prefixLen returns the length of a ready key's flow prefix: kind, queue, priority, tenant and fairness key.
func prefixLen(ref *result.ReadyRef) int {
	return 1 + len(ref.Queue) + 1 + 1 + len(ref.Tenant) + 1 + len(ref.FairnessKey) + 1
}

// scannedRowOf returns the row that ref describes.
func scannedRowOf(ref *result.ReadyRef) scannedRow {
	return scannedRow{ref.Key, timers.TimeIn(ref.Key[prefixLen(ref):]), ref.UnblockedMS, ref.LeaseBytes}
}

// levelScan is one incremental load of the rows of a queue and priority. It has three phases: it finds tenants that are not in memory, finds
// more flows of the tenants that are, and refills the flows that are running low. Each phase reads as much as fits.
type levelScan struct {
	// Prefix starts the level's keys.
	Prefix string
	NowMS  int64
	// Due lists the flows that have due timers. They are found like those that have rows.
	Due timers.Snapshot
	// InMemory holds the prefixes of the tenants and flows that the walks must skip. They also skip PausedTenants.
	InMemory, PausedTenants map[string]bool
	// Capacity is the memory that each phase may use. FlowCapacity bounds the flows of a newly found tenant, and KeyCapacity the keys
	// of a newly found flow.
	Capacity, FlowCapacity, KeyCapacity int

	// Tenants is the walk of the first phase, which puts its results in Found. It sets FoundPaused if it has skipped a paused tenant.
	Tenants     rowWalk
	Found       []scanVisit
	FoundPaused bool
	// Known and Refills are the work of the other two phases. Read drops the part for which there was no capacity.
	Known   []scanVisit
	Refills []RunScan
}

// rowWalk is one pass over a range of tenants or flows. It begins at Start, or does nothing if that is empty, and finds at most Capacity
// of them. Resume is where it stopped, or empty if it reached the end.
type rowWalk struct {
	Start, Resume string
	Capacity      int
	// RoundMS is when the rotation through the range began, which was before this walk if IsResumed is set. Deferred is the first prefix
	// that the walk left for the next rotation.
	RoundMS   int64
	IsResumed bool
	Deferred  string
}

// defers reports whether to leave a tenant or flow for the next rotation because it fell due during this one. Otherwise
// a steady supply of new, ever higher names would keep the rotation from ending.
func (w *rowWalk) defers(prefix string, dueMS int64) bool {
	isLate := w.IsResumed && dueMS > w.RoundMS
	if isLate && w.Deferred == "" {
		w.Deferred = prefix
	}
	return isLate
}

// scanVisit is a walk over the flows of one tenant.
type scanVisit struct {
	rowWalk
	Tenant, Prefix string
	// Loaded is the number of flows that the tenant already has in memory.
	Loaded int
	Runs   []RunScan
}

// RunScan is a read of at most Capacity consecutive rows of one flow, starting at the key From.
type RunScan struct {
	Prefix string
	From   []byte
	// Loaded is the number of rows that the flow already has in memory.
	Loaded, Capacity int
	Rows             []scannedRow
	// Next is the key of the row that follows Rows, or nil if there is none.
	Next []byte
}

// reader is one call of levelScan.Read.
type reader struct {
	*levelScan
	rows rows.Reader
	// left and reads are the remaining memory and the rows read in the current phase.
	left, reads int
	// keys is unused memory for copies of keys.
	keys []byte
	err  error
}

// Read runs the three phases. The tenants and flows with the least in memory go first.
func (l *levelScan) Read(rows rows.Reader) error {
	r := &reader{levelScan: l, rows: rows, left: l.Capacity}
	r.findTenants()

	r.left, r.reads = l.Capacity, 0
	slices.SortFunc(l.Known, func(a, b scanVisit) int {
		return cmp.Or(cmp.Compare(a.Loaded, b.Loaded), cmp.Compare(a.Tenant, b.Tenant))
	})
	n := 0
	for ; n < len(l.Known) && r.hasCapacity(flowCost); n++ {
		r.findFlows(&l.Known[n])
	}
	l.Known = l.Known[:n]

	r.left, r.reads = l.Capacity, 0
	slices.SortFunc(l.Refills, func(a, b RunScan) int {
		return cmp.Or(cmp.Compare(a.Loaded, b.Loaded), cmp.Compare(a.Prefix, b.Prefix))
	})
	for n = 0; n < len(l.Refills) && r.hasCapacity(1); n++ {
		r.refill(&l.Refills[n])
	}
	l.Refills = l.Refills[:n]
	return r.err
}

func (r *reader) hasCapacity(n int) bool { return r.left >= n && r.reads < maxReads && r.err == nil }

func endOf(prefix string) []byte { return keys.PrefixEnd([]byte(prefix)) }

// flowStart is the prefix of a flow that has work, and the due time of some of that. The prefix is empty if there is no such flow.
type flowStart struct {
	prefix string
	dueMS  int64
}

// flowOf decodes a ready key.
func (r *reader) flowOf(key []byte) flowStart {
	ref, err := query.DecodeReady(key)
	if err != nil {
		r.err = cmp.Or(r.err, err)
		return flowStart{}
	}
	return flowStart{string(key[:prefixLen(&ref)]), scannedRowOf(&ref).DueMS}
}

// firstStored returns the first flow that has a row in [start, end).
func (r *reader) firstStored(start string, end []byte) (first flowStart) {
	r.rows.Scan([]byte(start), end, func(key, _ []byte) bool {
		first = r.flowOf(key)
		return false
	})
	return first
}

// firstDue returns the first flow in [start, end) that has due timers.
func (r *reader) firstDue(start, end string) flowStart {
	if prefix, dueMS, ok := r.Due.First(start); ok && prefix < end {
		return flowStart{prefix, dueMS}
	}
	return flowStart{}
}

// findTenants seeks from tenant to tenant and visits those that are not in memory.
func (r *reader) findTenants() {
	w, end := &r.Tenants, endOf(r.Prefix)
	if w.Start == "" {
		return
	}
	stored := r.firstStored(w.Start, end)
	for at := w.Start; r.err == nil; {
		if stored.prefix != "" && stored.prefix < at {
			stored = r.firstStored(at, end)
		}
		first := r.firstDue(at, cmp.Or(stored.prefix, string(end)))
		if first = cmp.Or(first, stored); first.prefix == "" {
			return
		}
		name, _, _ := strings.Cut(first.prefix[len(r.Prefix):], "\x00")
		prefix := first.prefix[:len(r.Prefix)+len(name)+1]
		switch {
		case len(r.Found) == w.Capacity || !r.hasCapacity(tenantCost):
			w.Resume = prefix
			return
		case r.PausedTenants[name]:
			r.FoundPaused = true
		case !r.InMemory[prefix] && !w.defers(prefix, first.dueMS):
			v := scanVisit{rowWalk: rowWalk{Start: prefix, Capacity: r.FlowCapacity, RoundMS: r.NowMS}, Tenant: name, Prefix: prefix}
			r.left--
			r.findFlows(&v)
			r.Found = append(r.Found, v)
		}
		r.reads += seekRows
		at = string(endOf(prefix))
	}
}

// findFlows reads the first keys of each of a tenant's flows that is not in memory. It skips over the rest of a short flow and seeks
// past a long one.
func (r *reader) findFlows(v *scanVisit) {
	var flow string
	var run *RunScan
	skips, end, dueFrom := 0, endOf(v.Prefix), v.Start
	for at := []byte(v.Start); at != nil; {
		start := at
		at = nil
		r.rows.Scan(start, end, func(key, value []byte) bool {
			if flow == "" || len(key) < len(flow) || string(key[:len(flow)]) != flow {
				next := r.flowOf(key)
				if r.err != nil || !r.addDueFlows(v, dueFrom, next.prefix) {
					return false
				}
				flow, skips, dueFrom = next.prefix, 0, next.prefix+"\x00"
				if run = r.beginRun(v, next); v.Resume != "" {
					return false
				}
			}
			r.reads++
			if run != nil && r.take(run, key, value) {
				return true
			}
			if skips++; skips == seekRows {
				at = endOf(flow)
			}
			return at == nil
		})
	}
	if v.Resume == "" {
		r.addDueFlows(v, dueFrom, string(end))
	}
}

// addDueFlows adds the flows in [start, end), where there are no rows, that have due timers. It returns false if the visit has to stop.
func (r *reader) addDueFlows(v *scanVisit, start, end string) bool {
	for f := r.firstDue(start, end); f.prefix != "" && v.Resume == ""; f = r.firstDue(f.prefix+"\x00", end) {
		r.beginRun(v, f)
		r.reads++
	}
	return v.Resume == ""
}

// beginRun adds a run for a flow to the visit. It returns nil if the flow is already in memory or is deferred to the
// next rotation, or if there is no capacity for it. In the last case it ends the visit.
func (r *reader) beginRun(v *scanVisit, f flowStart) *RunScan {
	switch {
	case len(v.Runs) == v.Capacity || !r.hasCapacity(flowCost):
		v.Resume = f.prefix
		return nil
	case r.InMemory[f.prefix] || v.defers(f.prefix, f.dueMS):
		return nil
	}
	r.left--
	v.Runs = append(v.Runs, RunScan{Prefix: f.prefix, From: []byte(f.prefix), Capacity: r.KeyCapacity})
	return &v.Runs[len(v.Runs)-1]
}

// refill reads more keys of a flow, starting where its keys in memory end. It must not start at the flow's prefix:
// until the storage engine compacts them, deleted rows cost as much to scan as live ones.
func (r *reader) refill(run *RunScan) {
	run.Rows = make([]scannedRow, 0, min(run.Capacity, r.left))
	r.rows.Scan(run.From, endOf(run.Prefix), func(key, value []byte) bool { return r.take(run, key, value) })
}

// take adds a row to the run if there is capacity, and reports whether it did.
func (r *reader) take(run *RunScan, key, value []byte) bool {
	if run.Next != nil {
		return false
	}
	if len(run.Rows) == run.Capacity || r.left == 0 {
		run.Next = bytes.Clone(key)
		return false
	}
	r.left--
	run.Rows = append(run.Rows, scannedRow{r.copyKey(key), timers.TimeIn(key[len(run.Prefix):]), rows.UnblockedIn(value), rows.LeaseBytes(key, value)})
	return true
}

// copyKey copies a key, so that it does not retain its value. A few keys share an allocation.
func (r *reader) copyKey(key []byte) []byte {
	const sharing = 8
	if len(key) > len(r.keys) {
		r.keys = make([]byte, sharing*len(key))
	}
	n := copy(r.keys, key)
	key, r.keys = r.keys[:n:n], r.keys[n:]
	return key
}
