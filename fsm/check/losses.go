package check

import (
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// lossKey identifies the losses that one remedy resolves together.
type lossKey struct {
	job    keys.JobRef
	remedy storagev1.Remedy
	// row is empty for remedies that concern the whole job.
	row string
}

// lose lists a loss, unless one with the same remedy is listed.
func (d *diagnosis) lose(loss *storagev1.Loss) {
	key := lossKey{job: keys.JobRef{Tenant: loss.Tenant, JobID: loss.JobId}, remedy: loss.Remedy}
	switch loss.Remedy {
	case storagev1.Remedy_REMEDY_DELETE_JOB, storagev1.Remedy_REMEDY_CREATE_JOB, storagev1.Remedy_REMEDY_PAUSE_AND_RESUME_JOB:
	default:
		key.row = string(loss.Row.Key)
	}
	d.jobsLost = d.jobsLost || loss.Remedy != storagev1.Remedy_REMEDY_RESTORE_BACKUP
	switch {
	case d.listed[key]:
	case len(d.listed) == MaxLosses:
		d.result.MoreLosses = true
	default:
		d.listed[key] = true
		d.result.Losses = append(d.result.Losses, loss)
	}
}

// tracedLoss returns a loss if a derived row is what remains of a lost job or execution,
// and otherwise nil. Such a row looks like an orphan, but a gauge still counts what it
// refers to. It is kept until the job has been created again or deleted.
func (d *diagnosis) tracedLoss(v Violation, value []byte) *storagev1.Loss {
	if v.Rule == RuleRow || v.Rule == RuleCounter {
		return nil
	}
	traced := func(id *keys.Identity, remedy storagev1.Remedy, problem string) *storagev1.Loss {
		loss := newLoss(v, value, id)
		loss.Remedy, loss.Problem = remedy, problem
		return loss
	}
	exceeds := func(stored, counted uint64) bool { return int64(stored) > int64(counted) }
	id := ownerOfRow(v.Key, value)
	if id.JobID == "" || rows.ExecutionIn(v.Key, value) != nil {
		return nil
	}
	switch j, readable := d.job(id.Tenant, id.JobID); {
	case !readable:
		return d.lossOf(v)
	case v.Key[0] == keys.KindRetrying:
		if exceeds(d.meta.Retrying, d.retryTimers) && !d.isGone(&id) {
			return traced(&id, storagev1.Remedy_REMEDY_DELETE_JOB, "an execution that was waiting for a retry is lost")
		}
	case v.Key[0] == keys.KindExpiry:
		if exceeds(d.meta.Dead, d.counted.Dead) && !d.has(keys.ExpiryTarget(v.Key)) && !d.isGone(&id) {
			return traced(&id, storagev1.Remedy_REMEDY_DELETE_JOB, "a dead letter is lost")
		}
	case j == nil && exceeds(d.meta.Jobs, d.counted.Jobs) && isTraceOfJob(v.Key, value):
		return traced(&id, storagev1.Remedy_REMEDY_CREATE_JOB, "the job's row is lost")
	}
	return nil
}

// isTraceOfJob reports whether a derived row implies that its job was not deleted.
func isTraceOfJob(key, value []byte) bool {
	switch key[0] {
	case keys.KindTimer:
		kind := keys.TimerKindOf(key)
		return kind == keys.TimerRecurring || kind == keys.TimerExpand || kind == keys.TimerResume
	case keys.KindStop:
		s, _ := rows.DecodeStop(value)
		return s.Paused
	default:
		return key[0] == keys.KindParked || key[0] == keys.KindBlob
	}
}

// ownerOfRow returns the job that a row belongs to and, if there is one, the execution.
// The parts that are unknown are zero.
func ownerOfRow(key, value []byte) keys.Identity {
	if len(key) == 0 {
		return keys.Identity{}
	}
	if e := rows.ExecutionIn(key, value); e != nil {
		return keys.IdentityOf(e)
	}
	if id, ok := keys.IdentityIn(key); ok {
		return id
	}
	switch key[0] {
	case keys.KindJob, keys.KindStop, keys.KindParked, keys.KindBlob:
		k := keys.Read(key, key[0])
		if tenant, jobID := k.Name(), k.Name(); !k.Bad {
			return keys.Identity{Tenant: tenant, JobID: jobID}
		}
	case keys.KindSequence:
		ref, _ := keys.ParseSequence(key)
		return keys.Identity{Tenant: ref.Tenant, JobID: decodeMember(key, value).GetJobId()}
	case keys.KindRun:
		id, run := decodeRun(key, value)
		if run != nil {
			return rows.OwnerOf(run, id)
		}
		return keys.Identity{Tenant: id.Tenant, JobID: id.JobID}
	case keys.KindPhase, keys.KindExtended:
		if job, ok := keys.JobIn(key); ok {
			return keys.Identity{Tenant: job.Tenant, JobID: job.JobID}
		}
	case keys.KindTimer:
		t, _ := keys.ParseTimer(key)
		return keys.Identity{Tenant: t.ID.Tenant, JobID: t.ID.JobID}
	case keys.KindEnded:
		ref, _ := keys.ParseEnded(key)
		return keys.Identity{Tenant: ref.ID.Tenant, JobID: ref.ID.JobID}
	case keys.KindExpiry:
		if id, ok := keys.ParseExecution(keys.ExpiryTarget(key), keys.KindDead); ok {
			return id
		}
	}
	return keys.Identity{}
}

func newLoss(v Violation, value []byte, id *keys.Identity) *storagev1.Loss {
	// Damaged keys can hold any bytes, which a protobuf string cannot.
	valid := func(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
	loss := &storagev1.Loss{
		Tenant: valid(id.Tenant), JobId: valid(id.JobID), Problem: valid(v.Detail),
		Row: &storagev1.RepairRow{Key: v.Key, Rule: v.Rule, Action: storagev1.RowAction_ROW_ACTION_DISCARD, ValueHash: xxhash.Sum64(value)},
	}
	if id.Incarnation != 0 {
		loss.ExecutionId = valid(id.String())
	}
	return loss
}

// ScheduleLoss describes a violation of [RuleSchedule], which Diagnose cannot find.
func ScheduleLoss(v Violation) *storagev1.Loss {
	id := ownerOfRow(v.Key, nil)
	loss := newLoss(v, nil, &id)
	loss.Remedy = storagev1.Remedy_REMEDY_DELETE_JOB
	return loss
}

// lossOf describes a violation that no fix resolves.
func (d deriver) lossOf(v Violation) *storagev1.Loss {
	value, _ := d.r.Get(v.Key)
	id := ownerOfRow(v.Key, value)
	j, readable := d.job(id.Tenant, id.JobID)
	if !readable {
		// Every other remedy would read the job's row, which stops the replicas.
		v = Violation{Rule: RuleRow, Key: firstToDiscard(d.r, keys.Job(id.Tenant, id.JobID)), Detail: "the job's row cannot be decoded"}
		value, _ = d.r.Get(v.Key)
		id = keys.Identity{Tenant: id.Tenant, JobID: id.JobID}
	}
	loss := newLoss(v, value, &id)
	loss.Remedy = remedyFor(v, &id, j)
	return loss
}

// remedyFor chooses the least destructive action after which a repair can finish the
// rest. j is the job of id, or nil if it has no readable row.
func remedyFor(v Violation, id *keys.Identity, j *storagev1.Job) storagev1.Remedy {
	if !isDiscardable(v.Key) {
		return storagev1.Remedy_REMEDY_RESTORE_BACKUP
	}
	kind := v.Key[0]
	hasJob := j != nil && j.State != storagev1.JobState_JOB_STATE_DELETED && (id.Incarnation == 0 || id.Incarnation == j.Incarnation)
	isUnfinished := id.Incarnation != 0 && (kind == keys.KindTimer || kind == keys.KindReady || kind == keys.KindHeld || kind == keys.KindLeased)
	isDependency := v.Rule == RuleSequence || v.Rule == RuleWorkflow || v.Rule == RuleJournal
	switch {
	case v.Rule == RuleRow && !(kind == keys.KindJob && hasJob), kind == keys.KindSequence, kind == keys.KindRun, kind == keys.KindStep,
		keys.IsJournal(v.Key):
		return storagev1.Remedy_REMEDY_DISCARD_ROW
	case v.Rule == RuleMarker && hasJob:
		return storagev1.Remedy_REMEDY_PAUSE_AND_RESUME_JOB
	case (v.Rule == RulePayload || isDependency) && kind == keys.KindDead:
		return storagev1.Remedy_REMEDY_PURGE_DEAD_LETTER
	case kind == keys.KindTimer && keys.TimerKindOf(v.Key) == keys.TimerRetry && v.Rule == RuleTimer:
		return storagev1.Remedy_REMEDY_DISCARD_ROW // a copy that is not indexed cannot be cancelled
	case isUnfinished && (!hasJob || isDependency || v.Rule == RulePoisoned || v.Rule == RuleTimer && keys.TimerKindOf(v.Key) == keys.TimerOneShot):
		return storagev1.Remedy_REMEDY_CANCEL_EXECUTION
	case hasJob:
		return storagev1.Remedy_REMEDY_DELETE_JOB
	default:
		return storagev1.Remedy_REMEDY_DISCARD_ROW
	}
}
