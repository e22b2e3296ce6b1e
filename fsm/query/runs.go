package query

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxCurrentRuns limits the unfinished executions that ReadCurrentRuns examines.
const maxCurrentRuns = 100

// CurrentRuns are the executions and skipped occurrences that describe a job's present state.
type CurrentRuns struct {
	// Pending has, for each state and queue, the unfinished execution that is first in line. It has no workflow steps.
	Pending []*storagev1.Execution
	// More means that the search for them stopped early.
	More bool
	// Finished has the latest scheduled execution and a triggered one that is not older, newest first, if they have finished.
	Finished []*storagev1.Execution
	// Skipped is the latest range of skipped occurrences, unless a run has been on time since.
	Skipped *storagev1.RangeVerdict
}

// ReadCurrentRuns returns what a job that is not deleted is doing and did last. view must come from GetJob. It examines up to
// 100 unfinished executions, which it looks for in up to 10,000 rows. The latest scheduled one is always found.
func ReadCurrentRuns(r rows.Reader, view *JobView, nowMS int64) (runs CurrentRuns) {
	j := view.Job
	last, _ := LastRun(r, view)
	found := []*storagev1.Execution{cmp.Or(last, view.Execution)}
	if !series.IsOneShot(j) || j.Triggered {
		live, complete := liveRuns(r, view.Tenant, view.JobID, maxCurrentRuns, bound.MaxFindRows)
		if !complete && series.IsExclusive(j) { // blocked runs may have hidden the one that they wait for
			f := search.NewFinder(r, bound.MaxFindRows)
			f.SkipsSteps, f.SkipsHeld = true, true
			active, _ := f.Live(view.Tenant, view.JobID, 1)
			live = append(live, active...)
		}
		for _, key := range live {
			found = append(found, rows.ExecutionAt(r, key))
		}
		history := newJobHistory(r, view)
		found, runs.More = append(found, history.lastTriggered(last.GetNominalMs())), !complete
		runs.Skipped = history.lastSkipped(last, nowMS)
	}
	found = slices.DeleteFunc(found, func(e *storagev1.Execution) bool { return e == nil || e.Incarnation != j.Incarnation })
	slices.SortStableFunc(found, func(a, b *storagev1.Execution) int {
		return cmp.Or(cmp.Compare(a.State, b.State), cmp.Compare(a.ReadyMs, b.ReadyMs))
	})
	for _, e := range found {
		isLike := func(o *storagev1.Execution) bool {
			return o.State == e.State && o.Template.GetQueue() == e.Template.GetQueue()
		}
		switch {
		case e.State > storagev1.ExecutionState_EXECUTION_STATE_RETRYING:
			runs.Finished = append(runs.Finished, e)
		case !slices.ContainsFunc(runs.Pending, isLike):
			runs.Pending = append(runs.Pending, e)
		}
	}
	slices.SortFunc(runs.Finished, func(a, b *storagev1.Execution) int { return cmp.Compare(b.NominalMs, a.NominalMs) })
	return runs
}

// jobHistory finds the newest rows of one job among its dead letters and its history.
type jobHistory struct {
	lister *occurrenceLister
	groups []rowGroup
}

func newJobHistory(r rows.Reader, view *JobView) jobHistory {
	q := OccurrenceQuery{Tenant: view.Tenant, JobID: view.JobID, AllKinds: view.Job.Triggered}
	c := &occurrenceLister{Finder: search.NewFinder(r, 0), q: q, j: view.Job}
	return jobHistory{c, c.groups()}
}

// newest returns the row of a kind with the latest time from fromMS on, or a nil key.
func (h jobHistory) newest(char byte, fromMS int64) (key, value []byte) {
	for _, g := range slices.Backward(h.groups) {
		if g.char != char || g.prefix[0] != keys.KindEnded && g.prefix[0] != keys.KindDead {
			continue
		}
		if k, v := newestOf(h.lister.Finder, g.prefix, fromMS, bound.MaxInstantMS); k != nil {
			order := keys.ReadPart(k[len(g.prefix):])
			key, value, fromMS = k, bytes.Clone(v), order.Time()+1
		}
	}
	return key, value
}

// lastTriggered returns the newest finished execution that was triggered at or after fromMS, or nil.
func (h jobHistory) lastTriggered(fromMS int64) *storagev1.Execution {
	key, _ := h.newest(keys.CharTrigger, fromMS)
	if key == nil {
		return nil
	}
	return rows.ExecutionAt(h.lister.Rows, key)
}

// lastSkipped returns CurrentRuns.Skipped, given the latest scheduled execution or nil.
func (h jobHistory) lastSkipped(last *storagev1.Execution, nowMS int64) (v *storagev1.RangeVerdict) {
	// Excluded times are recorded only when the job next fires.
	for _, passed := range slices.Backward(h.lister.j.Horizon.GetSkipped()) {
		if passed.FromMs <= nowMS && passed.ToMs > h.lister.j.WatermarkMs {
			return passed
		}
	}
	fromMS := last.GetNominalMs()
	if last.GetLate() { // the times before it may have been missed too
		fromMS = 0
	}
	key, value := h.newest(keys.CharRange, fromMS)
	if key == nil {
		return nil
	}
	v = &storagev1.RangeVerdict{}
	rows.MustDecode(key, value, v.UnmarshalVT)
	if v.FromMs < last.GetNominalMs() && v.RecordedMs < last.NominalMs {
		return nil
	}
	return v
}
