package undelete

import (
	"bytes"
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/internal/recurring"
	"github.com/carillon-scheduler/carillon/fsm/internal/tasks"
	"github.com/carillon-scheduler/carillon/fsm/internal/txn"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/series"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// maxLeftovers limits the payloads and the unfinished executions of a deleted job that one item deals with.
const maxLeftovers = 100

// Planner decides what happens to each saved job.
type Planner struct {
	Tx         *txn.Tx
	Settings   *settings.Cache
	Tasks      *tasks.Registry
	UniqueKeys *jobs.UniqueKeys

	isPreview bool
}

// batch is what the plans of one command share. Each is about another job, so none invalidates what the others have read.
type batch struct {
	*Planner
	finder  *search.Finder
	jobIDs  map[string]bool
	scanned map[byte]*unindexed
	// stalled has the outcome of each sequence's first job that is still missing, which the later ones must not overtake.
	stalled map[keys.SequenceRef]storagev1.UndeleteOutcome
}

// plan is the decision about one item.
type plan struct {
	*batch
	saved  *storagev1.SavedJob
	report *storagev1.UndeleteResult
	// job is the row to store. continues means that an earlier part has restored it.
	job       *storagev1.Job
	continues bool
	// decidedToMS is the time up to which the deleted job may have accepted occurrences.
	decidedToMS int64
	moves       []*move
	verdicts    []*storagev1.SavedVerdict
	// blobs are the versions of the job's payloads that the shard still has.
	blobs []uint64
	// leftovers are the keys of unfinished executions that the deletion has not ended.
	leftovers [][]byte
}

// each plans the items in order, and passes each plan to apply before it makes the next.
func (pl *Planner) each(c *storagev1.UndeleteJobs, apply func(*plan)) result.Result {
	items := c.Items
	if pl.Tx.Meta.Level < bound.JournalPagesLevel {
		items = withoutPages(items)
	}
	if !Fits(items...) || c.SizeVT() > maxBytes {
		return result.Result{Refusal: result.Invalid("jobs", "more than %d rows or %d bytes", bound.MaxBatch, maxBytes)}
	}
	b := &batch{pl, search.NewFinder(pl.Tx, 0), map[string]bool{}, map[byte]*unindexed{}, map[keys.SequenceRef]storagev1.UndeleteOutcome{}}
	for _, s := range c.Items {
		if s.GetJob() == nil || b.jobIDs[s.JobId] || s.Tenant != c.Items[0].Tenant {
			return result.Result{Refusal: result.Invalid("jobs", "must be different jobs of one tenant")}
		}
		b.jobIDs[s.JobId] = true
	}
	return result.EachItem(items, func(s *storagev1.SavedJob) result.Item {
		p := &plan{batch: b, saved: s.CloneVT(), report: &storagev1.UndeleteResult{Outcome: restored}}
		if other := p.decide(); other != nil {
			if p.report = other; other.Outcome >= busy && s.Job.Sequence != nil {
				b.stalled[p.sequence()] = other.Outcome
			}
		}
		apply(p)
		return result.Item{Undeleted: p.report, Duplicate: p.report.Outcome == present}
	})
}

func (p *plan) sequence() keys.SequenceRef {
	s := p.saved
	return keys.SequenceOf(s.Tenant, s.JobId, &storagev1.Template{Queue: s.Job.Queue, Sequence: s.Job.Sequence})
}

func outcome(o storagev1.UndeleteOutcome, reason string) *storagev1.UndeleteResult {
	return &storagev1.UndeleteResult{Outcome: o, Reason: reason}
}

// decide completes the plan. Like the methods that it calls, it returns a result only if the job is not to be restored.
func (p *plan) decide() *storagev1.UndeleteResult {
	if part := invalidPart(p.saved, p.Tx.Meta); part != "" {
		return outcome(refused, "the backup is inconsistent: "+part+" is not valid")
	}
	steps := []func() *storagev1.UndeleteResult{p.planJob, p.findLeftovers, p.planExecutions, p.findBlobs, p.admit}
	if p.saved.JournalPage != nil {
		steps = []func() *storagev1.UndeleteResult{p.planJob, p.findLeftovers, p.planPage}
	}
	for _, step := range steps {
		if other := step(); other != nil {
			return other
		}
	}
	for _, v := range p.saved.Verdicts {
		if p.isRetained(v.Bucket) && !has(p.Tx, p.verdictKey(v)) {
			p.verdicts = append(p.verdicts, v)
			p.report.Copied++
		}
	}
	return nil
}

func (p *plan) verdictKey(v *storagev1.SavedVerdict) []byte {
	return recurring.VerdictKey(v.Bucket, p.saved.Tenant, p.saved.JobId, p.job, v.Verdict)
}

func (p *plan) isRetained(bucket uint32) bool { return keys.BucketEnd(bucket) > p.Tx.Meta.ClockMs }

// The reasons that have several causes.
const (
	reasonTask      = "a bulk delete or cancellation that selects it is still running"
	reasonLaterJob  = "a later job with this id was deleted too; choose a recovery point at which that one existed"
	reasonPurged    = "its own execution was purged, so only triggered ones are left"
	reasonSkipped   = "occurrences that were queued or fired after the recovery point do not run again; see 'carillon jobs occurrences'"
	reasonDivergent = "the cluster's records of it contradict the backup"
)

// planJob compares the saved job with the row that has its id.
func (p *plan) planJob() *storagev1.UndeleteResult {
	s := p.saved
	live := rows.ReadJob(p.Tx, s.Tenant, s.JobId).CloneVT()
	exists := live != nil && live.State != deleted
	isSame := live.GetIncarnation() == s.Job.Incarnation && live.CreatedMs == s.Job.CreatedMs && series.IsOneShot(live) == series.IsOneShot(s.Job)
	switch {
	case p.Settings.TenantGone(s.Tenant) && (exists || !p.isPreview):
		return outcome(busy, "its tenant is being deleted, or has not been created again")
	case exists && !isSame:
		return outcome(recreated, "")
	case live != nil && p.isTargeted(live):
		return outcome(busy, reasonTask)
	case exists && live.Undeletion == nil:
		return outcome(present, "")
	case exists:
		p.job, p.continues = live, true
		live.Triggered = live.Triggered || s.Job.Triggered
		return nil
	case s.Job.Incarnation > p.Tx.Meta.Incarnation:
		return outcome(refused, "this cluster never had the job")
	case live != nil && !isSame:
		return outcome(refused, reasonLaterJob)
	case live.GetExpired():
		return outcome(expired, "")
	case series.IsOneShot(s.Job) && live.GetPurgedToMs() != 0:
		return outcome(refused, reasonPurged)
	case s.Part > 0 && !p.isPreview:
		return outcome(refused, "it was deleted again while it was being restored")
	}
	p.deriveJob(live)
	return nil
}

func (p *plan) isTargeted(j *storagev1.Job) bool {
	return p.Tasks.IsTargeted(p.saved.Tenant, p.saved.JobId, &storagev1.Job{Incarnation: j.Incarnation, Labels: j.Labels, Queue: rows.JobQueue(j)})
}

// deriveJob combines the saved job with what its tombstone, which may be nil, shows to have happened later.
func (p *plan) deriveJob(tombstone *storagev1.Job) {
	s, j := p.saved, p.saved.Job.CloneVT()
	j.NextMs, j.TimerMs, j.PhaseMs, j.WindowFromMs, j.DeletedMs, j.Parked, j.Expired = 0, 0, 0, 0, 0, false, false
	j.LiveMs, j.QueuedMs, j.QueuedLateMs, j.QueueRetry, j.HeldRule = nil, nil, nil, nil, storagev1.CatchUp_CATCH_UP_UNSPECIFIED
	j.ExtraRunIsLive = false
	j.Undeletion = &storagev1.Undeletion{RestoredMs: p.Tx.Meta.ClockMs}
	if tombstone.GetDeletedMs() >= s.SavedMs { // otherwise the backup is of a history that the cluster has lost
		j.Undeletion.DeletedMs = tombstone.GetDeletedMs()
	}
	p.job, p.decidedToMS = j, max(j.WatermarkMs, tombstone.GetWatermarkMs(), cmp.Or(j.Undeletion.DeletedMs, p.Tx.Meta.ClockMs))
	if tombstone.GetUndeletion() != nil { // an earlier deletion was undone only in part, so its cancellations are not final either
		j.Undeletion.DeletedMs = 0
	}
	j.Triggered = j.Triggered || tombstone.GetTriggered() || tombstone == nil && p.hasFinishedTrigger()
	isUnchanged := tombstone.GetVersion() == j.Version+1
	j.Undeletion.StayedPaused = isUnchanged && j.State == paused
	if !isUnchanged && !series.IsOneShot(j) {
		j.RedefinedMs = p.decidedToMS
	}
	if tombstone == nil {
		j.Runs += uint64(len(s.Job.QueuedMs))
		if !series.IsOneShot(j) {
			p.report.Reason = reasonSkipped
		}
		return
	}
	j.Runs, j.SupersededBy, j.Successor = max(j.Runs, tombstone.Runs), tombstone.SupersededBy, tombstone.Successor
	if series.IsOneShot(j) {
		p.reschedule(tombstone.Schedule.GetAtMs())
	}
	var reasons []string
	if !isUnchanged {
		reasons = append(reasons, "it was changed after the recovery point; check its definition and whether it should be paused")
	}
	if j.Runs > s.Job.Runs || len(s.Job.QueuedMs) > 0 {
		reasons = append(reasons, reasonSkipped)
	}
	p.report.Reason = strings.Join(reasons, "; ")
	// A version must not be used again if it names another definition, or a task that the deletion started.
	if !isUnchanged || has(p.Tx, keys.Task(jobs.ResumeTaskID(s.Tenant, s.JobId, tombstone))) {
		j.Version = max(j.Version, tombstone.Version+1)
	}
}

// hasFinishedTrigger reports whether the shard has a triggered execution of the job. History and dead letters outlast a tombstone.
func (p *plan) hasFinishedTrigger() bool {
	return slices.ContainsFunc(finishedPrefixes(p.finder, p.saved), func(prefix []byte) bool {
		prefix = append(prefix, keys.CharTrigger)
		key, _ := rows.First(p.Tx, prefix, keys.PrefixEnd(prefix))
		return key != nil
	})
}

// reschedule gives a one-shot job the time that it last had, which is part of its execution's id.
func (p *plan) reschedule(atMS int64) {
	if j := p.job; j.Schedule.AtMs != atMS {
		j.FirstMs, j.Schedule.AtMs = series.FirstNominal(j), atMS
	}
}

// findLeftovers makes sure that the deleted job has no unfinished execution, since only its stop marker would end that. For a later
// part, it prepares the search for the executions that are already back.
func (p *plan) findLeftovers() *storagev1.UndeleteResult {
	s, kinds := p.saved, []byte{keys.KindLeased}
	if p.continues || has(p.Tx, keys.Stop(s.Tenant, s.JobId)) {
		kinds = append(kinds, keys.KindReady)
	}
	var found [][]byte
	for _, kind := range kinds {
		if p.scanned[kind] == nil {
			p.scanned[kind] = scanUnindexed(p.Tx, kind, s.Tenant, bound.MaxHintRows, func(e *storagev1.Execution) bool { return p.jobIDs[e.JobId] })
		}
		if p.scanned[kind].isPartial {
			return outcome(refused, fmt.Sprintf("its shard has more than %d ready or running executions to search; try again later", bound.MaxHintRows))
		}
		found = append(found, p.scanned[kind].keysByJob[s.JobId]...)
	}
	if p.continues {
		return nil
	}
	for _, kind := range [...]byte{keys.KindHeld, keys.KindRetrying} {
		rows.ScanPrefix(p.Tx, keys.OfJob(kind, s.Tenant, s.JobId), func(key, _ []byte) bool {
			found = append(found, bytes.Clone(key))
			return len(found) < maxLeftovers
		})
	}
	if p.leftovers = found[:min(len(found), maxLeftovers)]; len(found) > 0 {
		return outcome(busy, "one of its executions is still running or being cancelled")
	}
	return nil
}

// findBlobs lists the payloads that the deletion has kept for dead letters.
func (p *plan) findBlobs() (other *storagev1.UndeleteResult) {
	s := p.saved
	for _, payload := range s.Payloads {
		if stored, ok := p.Tx.Get(keys.Blob(s.Tenant, s.JobId, s.Job.Incarnation, payload.Version)); ok && !bytes.Equal(stored, payload.Data) {
			return outcome(refused, reasonDivergent)
		}
	}
	if p.continues {
		return nil
	}
	end := keys.PrefixEnd(keys.OfJob(keys.KindBlob, s.Tenant, s.JobId))
	p.Tx.Scan(keys.BlobPrefix(s.Tenant, s.JobId, s.Job.Incarnation), end, func(key, _ []byte) bool {
		_, _, incarnation, version, _ := keys.ParseBlob(key)
		switch p.blobs = append(p.blobs, version); {
		case incarnation != s.Job.Incarnation:
			other = outcome(refused, reasonLaterJob)
		case len(p.blobs) > maxLeftovers:
			other = outcome(refused, fmt.Sprintf("its dead letters keep more than %d large payloads; purge them and try again", maxLeftovers))
		case int64(version) > 0: // it is a version of the job, and not that of a requeue
			p.job.Version = max(p.job.Version, version)
		}
		return other == nil
	})
	return other
}

// admit applies the rules for new work, except for quotas.
func (p *plan) admit() *storagev1.UndeleteResult {
	templates := []*storagev1.Template{}
	if p.job.Template != nil && !p.continues {
		templates = append(templates, p.job.Template)
	}
	if len(p.moves) > 0 && p.moves[0].e.OneShot && p.moves[0].action >= hold {
		templates = append(templates, p.moves[0].e.Template)
	}
	for _, t := range templates {
		if r := cmp.Or(p.Settings.DrainRefusal(t.Queue), p.Settings.StepDrainRefusal(t)); r != nil {
			return outcome(refused, r.Message)
		}
		if p.Settings.ExactKeys(p.Tx.Meta.Level).ChangeRefusal(p.saved.JobId, nil, t) != nil {
			return outcome(refused, "its queue has exact_key_limits, and its id lacks the {tag} of its fairness key; turn that setting off and try again")
		}
	}
	switch earlier, isStalled := p.stalled[p.sequence()]; {
	case isStalled:
		return outcome(earlier, "an earlier job of its sequence is still missing")
	case p.isTargeted(p.job):
		return outcome(busy, reasonTask)
	case p.Tx.Work >= bound.MaxBatch/2:
		return outcome(busy, "the log entry is full")
	}
	return nil
}
