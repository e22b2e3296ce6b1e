package undelete

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// Visitor receives one part of a job, and a description of each thing that had to be omitted from it. It returns whether it wants the
// job's next part.
type Visitor = func(part *storagev1.SavedJob, omitted []string) (wantsMore bool, err error)

// Save reads the jobs that match a filter from a backup's shard, as the items of UndeleteJobs and in the order in which to restore
// them. visit gets each part of a job, with descriptions of what had to be omitted, and returns whether it wants the job's next part.
// Its first error ends the call.
//
// Save passes the jobs that match a selection's tenant, queue, labels and id prefix to visit. Recurring jobs come first, because restoring
// one searches the ready executions. The jobs of a sequence come in its order.
func Save(r rows.Reader, f *storagev1.Selection, visit Visitor) error {
	sv := &saver{r: r, filter: f, visit: visit, finder: search.NewFinder(r, 0), clockMS: rows.ReadMeta(r).ClockMs, backfills: map[string][]string{}}
	sv.finder.IndexesLeases = true
	for _, kind := range [...]byte{keys.KindLeased, keys.KindReady} {
		sv.scanned = append(sv.scanned, scanUnindexed(r, kind, f.Tenant, math.MaxInt, func(e *storagev1.Execution) bool {
			return !e.OneShot && !rows.IsStep(e) && strings.HasPrefix(e.JobId, f.IdPrefix)
		}))
	}
	for _, t := range rows.Tasks(r) {
		if id := t.Filter.GetJobId(); t.Backfill != nil && !t.Finished && t.Filter.GetTenant() == f.Tenant {
			sv.backfills[id] = append(sv.backfills[id], fmt.Sprintf("the rest of backfill %q; start it again", t.Backfill.Id))
		}
	}
	for _, wantsOneShots := range [...]bool{false, true} {
		sv.eachRow(append(keys.TenantPrefix(keys.KindJob, f.Tenant), f.IdPrefix...), func(row rows.Row) bool {
			if name, j := rows.PeekJob(row.Key, row.Value); series.IsOneShot(j) == wantsOneShots && !sv.isInSequence(name, j) {
				sv.save(name.JobID)
			}
			return true
		})
	}
	sv.eachRow(keys.TenantPrefix(keys.KindSequence, f.Tenant), func(row rows.Row) bool {
		m := &storagev1.SequenceMember{}
		if rows.MustDecode(row.Key, row.Value, m.UnmarshalVT); rows.ReadJob(r, f.Tenant, m.JobId).GetIncarnation() == m.Incarnation {
			sv.save(m.JobId)
		}
		return true
	})
	return sv.err
}

// saver is one call of Save.
type saver struct {
	r         rows.Reader
	filter    *storagev1.Selection
	visit     Visitor
	finder    *search.Finder
	clockMS   int64
	scanned   []*unindexed
	backfills map[string][]string
	err       error

	// part is being filled. It is nil if the visitor wants no more of the job.
	part    *storagev1.SavedJob
	omitted []string
}

// eachRow calls fn, outside any scan, for the rows with a prefix until it returns false or the visitor fails.
func (sv *saver) eachRow(prefix []byte, fn func(rows.Row) bool) {
	const pageRows = 100
	for start := prefix; start != nil; {
		var page []rows.Row
		page, start = rows.Page(sv.r, start, keys.PrefixEnd(prefix), pageRows)
		for _, row := range page {
			if sv.err != nil || !fn(row) {
				return
			}
		}
	}
}

// isInSequence reports whether a job has a row in a sequence.
func (sv *saver) isInSequence(name keys.JobRef, j *storagev1.Job) bool {
	if j.Sequence == nil || j.State == deleted {
		return false
	}
	run := search.LocateOneShot(sv.r, name.Tenant, name.JobID, j)
	return !run.Finished || rows.HoldsPosition(run.Execution)
}

func (sv *saver) save(jobID string) {
	f, j := sv.filter, rows.ReadJob(sv.r, sv.filter.Tenant, jobID)
	if j == nil || j.State == deleted || !filters.SelectsJob(f, keys.JobRef{Tenant: f.Tenant, JobID: jobID}, rows.JobQueue(j), j.Labels) {
		return
	}
	s := &storagev1.SavedJob{Tenant: f.Tenant, JobId: jobID, Job: j, SavedMs: sv.clockMS}
	sv.part, sv.omitted = s, sv.backfills[jobID]
	sv.addPayload(s, j.Template)
	if series.IsOneShot(j) && j.Template == nil {
		if e, key := sv.finder.Find(new(keys.OneShotIdentity(f.Tenant, jobID, j))); e != nil {
			sv.addExecution(key, e)
		}
	}
	if e := search.PausedOneShot(keys.JobRef{Tenant: f.Tenant, JobID: jobID}, j); e.GetHasJournal() {
		e.State = waiting
		sv.addExecution(keys.Job(f.Tenant, jobID), e)
	}
	for _, u := range sv.scanned {
		for _, key := range u.keysByJob[jobID] {
			sv.addRow(rows.Row{Key: key})
		}
	}
	unfinished := [][]byte{incarnationPrefix([]byte{keys.KindHeld}, s), incarnationPrefix([]byte{keys.KindRetrying}, s)}
	for _, prefix := range append(unfinished, finishedPrefixes(sv.finder, s)...) {
		sv.eachRow(prefix, sv.addRow)
	}
	if sv.part != nil {
		_, sv.err = sv.visit(sv.part, sv.omitted)
	}
}

// addRow adds the execution or the history record in a row. It returns false if no more are wanted.
func (sv *saver) addRow(row rows.Row) bool {
	switch ref, isEnded := keys.ParseEnded(row.Key); {
	case sv.part == nil:
	case isEnded && ref.Char == keys.CharRange:
		v := &storagev1.SavedVerdict{Verdict: &storagev1.RangeVerdict{}, Bucket: ref.Bucket}
		rows.MustDecode(row.Key, row.Value, v.Verdict.UnmarshalVT)
		sv.add(func(s *storagev1.SavedJob) { s.Verdicts = append(s.Verdicts, v) })
	case isEnded && ref.Char == keys.CharLate:
		x := &storagev1.SavedExecution{Execution: rows.DecodeNamed(row.Key, row.Value, &ref.ID), Bucket: ref.Bucket, LateFencing: ref.Fencing}
		sv.add(func(s *storagev1.SavedJob) { s.Executions = append(s.Executions, x) })
	default:
		if e, key := search.ReadLive(sv.r, row.Key); e.GetIncarnation() == sv.part.Job.Incarnation && !e.OneShot && !rows.IsStep(e) {
			sv.addExecution(key, e)
		}
	}
	return sv.part != nil
}

// add applies a change to the current part or, if that is full, to the next. It returns false if the change fits in neither.
func (sv *saver) add(change func(*storagev1.SavedJob)) bool {
	s := sv.part
	list, verdicts, payloads := s.Executions, s.Verdicts, s.Payloads
	s.More = true // it counts towards the size
	change(s)
	fits := Fits(s)
	if s.More = false; fits {
		return true
	}
	s.Executions, s.Verdicts, s.Payloads = list, verdicts, payloads
	next := &storagev1.SavedJob{Tenant: s.Tenant, JobId: s.JobId, Job: s.Job, SavedMs: s.SavedMs, Part: s.Part + 1, More: true}
	if change(next); !Fits(next) {
		return false
	}
	s.More, next.More = true, false
	wantsMore, err := sv.visit(s, sv.omitted)
	if sv.part, sv.omitted, sv.err = next, nil, err; !wantsMore || err != nil {
		sv.part = nil
	}
	return true
}

func (sv *saver) addPayload(s *storagev1.SavedJob, t *storagev1.Template) {
	if version := t.GetBlobVersion(); version != 0 && payloadOf(s, version) == nil {
		if data, ok := rows.Payload(sv.r, s.Tenant, s.JobId, s.Job.Incarnation, t); ok {
			s.Payloads = append(s.Payloads, &storagev1.SavedPayload{Version: version, Data: data})
		}
	}
}

// addExecution adds an execution with as much of what belongs to it as fits in one part.
func (sv *saver) addExecution(key []byte, e *storagev1.Execution) {
	x := sv.withRecords(e)
	if key[0] == keys.KindEnded {
		x.Bucket = keys.MustEnded(key).Bucket
	}
	sv.readRun(x)
	all := func() []*storagev1.SavedExecution { return append([]*storagev1.SavedExecution{x}, x.Steps...) }
	change := func(s *storagev1.SavedJob) {
		s.Executions = append(s.Executions, x)
		sv.addPayload(s, e.UpdatedTemplate)
		for _, one := range all() {
			sv.addPayload(s, one.Execution.Template)
		}
	}
	for isLost := false; !isLost && sv.part != nil && !sv.add(change); {
		if sv.pageLargestJournal(all()) {
			continue
		}
		what := "all"
		switch {
		case slices.ContainsFunc(all(), func(one *storagev1.SavedExecution) bool { return one.LogIndex != nil }):
			for _, one := range all() {
				what, one.LogIndex, one.LogPages = "the logs", nil, nil
			}
		case omitJournals(x.Steps, func(step *storagev1.Execution) bool { return step.State == succeeded }):
			what = "the journals of the successful steps"
		case omitJournals(all(), (*storagev1.Execution).GetHasJournal):
			what = "the journal"
		case x.Run != nil:
			what, x.Run, x.Steps = "the steps", nil, nil
		case len(e.Result)+len(e.Progress) > 0:
			what, e.Result, e.Progress = "the result and the progress", nil, nil
		default:
			isLost = true
		}
		sv.omitted = append(sv.omitted, what+" of execution "+keys.ExecutionID(e)+", which is too large to copy, unless the cluster still has that")
	}
}

func (sv *saver) withRecords(e *storagev1.Execution) *storagev1.SavedExecution {
	e.ReadyKeyHasOffset = false // that depends on the level of the shard that restores it
	x := &storagev1.SavedExecution{Execution: e}
	sv.readJournal(x)
	if log := e.ShortLog; log != nil { // it is saved as a page, which a shard of any level can restore
		x.LogPages = []*storagev1.SavedLogPage{{Fencing: log.Fencing, Page: &storagev1.LogPage{Lines: log.Lines}}}
		e.ShortLog, log.Lines = nil, nil
		x.LogIndex = &storagev1.LogIndex{Attempts: []*storagev1.AttemptLog{log}}
		return x
	}
	if !e.HasLogs {
		return x
	}
	index := keys.LogIndex(new(keys.IdentityOf(e)))
	x.LogIndex = rows.Get[storagev1.LogIndex](sv.r, index)
	sv.r.Scan(keys.LogPage(index, 0, 0), keys.PrefixEnd(index), func(key, value []byte) bool {
		k := keys.ReadPart(key[len(index):])
		page := &storagev1.SavedLogPage{Fencing: k.U64(), Number: k.U64(), Page: &storagev1.LogPage{}}
		rows.MustDecode(key, value, page.Page.UnmarshalVT)
		x.LogPages = append(x.LogPages, page)
		return true
	})
	return x
}

// readRun adds the progress and the steps of a run, and stops once they cannot fit. Unfinished steps count as failed, so that a requeue
// of the run starts them again.
func (sv *saver) readRun(x *storagev1.SavedExecution) {
	if !rows.IsRun(x.Execution) {
		return
	}
	id := keys.RunIdentity(keys.IdentityOf(x.Execution))
	run := rows.ReadRun(sv.r, &id)
	if run == nil || run.ExpiresMs != 0 && run.ExpiresMs <= sv.clockMS { // its steps are being removed
		return
	}
	x.Run = run
	add := func(step *storagev1.Execution) bool {
		x.Steps = append(x.Steps, sv.withRecords(step))
		return len(x.Steps)*rowsPerExecution <= bound.MaxBatch
	}
	sv.eachRow(keys.StepsPrefix(id), func(row rows.Row) bool {
		return add(rows.DecodeNamed(row.Key, row.Value, new(keys.MustIdentity(row.Key))))
	})
	for _, p := range run.Steps {
		for _, item := range p.Live {
			step, _ := sv.finder.Find(new(keys.ItemIdentity(id, p, item)))
			if step == nil || !add(step) {
				return
			}
			step.State, step.FinishedMs, step.Restored, step.Error = dead, sv.clockMS, true, quarantine.ErrorRestored
			p.Failed++
		}
		p.Live = nil
	}
}
