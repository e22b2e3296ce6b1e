package partition

import (
	"cmp"

	"github.com/carillon-scheduler/carillon/fsm/filters"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// This file computes the rows of a split's two children from those of their parent. Package admin applies the commands of a split.
//
// The children are a pure function of the sealed parent's rows, so every replica gets the same ones, however and whenever it computes them.
// Except for the meta row, the function looks at one row at a time and keeps its key:
//
//   - A row of a job goes to the child that has the job's slot. That includes its timers, expiry
//     rows, idempotency records and backfills. Grants go by the slot of their limit.
//   - Both children get the settings, pause timers and per-key token buckets. They also share the
//     lease timers, each of which covers a range of fencing numbers and skips those that are absent.
//   - The heir alone gets events, figures and audit records.
//   - Both get bulk tasks, usage and permits, changed so that no sum over the cluster grows.
//
// [SplitViews] evaluates the function on demand, and a [SplitCopy] stores its result while the parent runs.

// side is a set of children.
type side uint8

const (
	heir side = 1 << iota
	other
	both = heir | other
)

// sideOf returns the children that get a row. Only that of a lease depends on its value.
//
// A malformed row goes to the heir, where verification reports it. Copying must not stop a parent
// that could otherwise keep running.
func sideOf(s *storagev1.Split, key, value []byte) side {
	if !keys.IsState(key) {
		return 0
	}
	switch key[0] {
	case keys.KindMeta:
		return 0
	case keys.KindEvent, keys.KindAudit:
		return heir
	case keys.KindSettings:
		return both
	case keys.KindTask:
		return sideOfTask(s, key[1:])
	case keys.KindPermit:
		if of, name, ok := keys.ParsePermits(key); ok && key[1] == keys.PermitGrants {
			return sideOfSlot(s, of.String(), name) // as nodes choose a limit's coordinator
		}
		return both
	case keys.KindLeased:
		if jobID, ok := rows.FieldBytes(value, rows.ExecutionJobID); ok {
			return sideOfSlot(s, string(rows.TenantOf(key, value)), string(jobID))
		}
	case keys.KindTimer:
		if kind := keys.TimerKindOf(key); kind == keys.TimerLeaseEnd || kind == keys.TimerPauseEnd {
			return both
		}
	case keys.KindExpiry:
		k := keys.Read(key, keys.KindExpiry)
		switch k.Time(); k.Byte() {
		case keys.ExpireAudit:
			return heir
		case keys.ExpireBucket:
			return both
		case keys.ExpireTask:
			return sideOfTask(s, keys.ExpiryTarget(key)[1:])
		}
	}
	if job, ok := keys.JobIn(key); ok {
		return sideOfSlot(s, job.Tenant, job.JobID)
	}
	return heir
}

func sideOfSlot(s *storagev1.Split, tenant, jobID string) side {
	if uint32(keys.Slot(tenant, jobID)) < s.Pivot {
		return heir
	}
	return other
}

// sideOfTask decides by the task's id, because that is all that its expiry row has.
func sideOfTask(s *storagev1.Split, id []byte) side {
	if job, ok := keys.JobOfTask(string(id)); ok {
		return sideOfSlot(s, job.Tenant, job.JobID)
	}
	return both
}

// valueIn returns one child's value of a row that goes to owners. It may be value itself.
func valueIn(child, owners side, key, value []byte) []byte {
	switch {
	case owners != both || len(key) < 2:
	case key[0] == keys.KindTask:
		if t := (&storagev1.Task{}); t.UnmarshalVT(value) == nil {
			divideTask(child, t)
			return rows.MustEncode(t.MarshalVT())
		}
	case key[0] == keys.KindPermit && key[1] == keys.PermitOwn:
		// The coordinator makes new grants. The bucket lets a rate limit remember its last start.
		if p := (&storagev1.Permits{}); p.UnmarshalVT(value) == nil {
			return rows.MustEncode((&storagev1.Permits{Era: p.Era, Bucket: p.Bucket}).MarshalVT())
		}
	case key[0] == keys.KindPermit && key[1] == keys.PermitUsage:
		// Each child's leader counts again. Until then the heir reports the usage of both.
		if u := (&storagev1.Usage{}); u.UnmarshalVT(value) == nil {
			if u.Counted = false; child == other {
				u = &storagev1.Usage{Era: u.Era}
			}
			return rows.MustEncode(u.MarshalVT())
		}
	}
	return value
}

// divideTask turns a bulk task into a child's part, which continues at the same cursor.
func divideTask(child side, t *storagev1.Task) {
	switch {
	case t.Kind == storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS && t.DryRun && !t.Finished && t.Filter != nil:
		// Its count falls when an execution behind the cursor ends, so each child must count its own.
		t.DoneCount, t.SeenCount, t.Cursor = 0, 0, filters.ScanPrefix(t, filters.ScanOrder(t)[0])
	case child == other:
		t.DeletedEarlier = filters.HasDeletedJobs(t)
		t.DoneCount, t.SeenCount, t.RefusedCount, t.Notes = 0, 0, 0, nil
	}
}

// divideMeta returns the children's meta rows. counted holds the gauges of the other child.
func divideMeta(parent, counted *storagev1.Meta) (heirRow, otherRow []byte) {
	h := parent.CloneVT()
	h.Birth, h.Split, h.Seal, h.CancelledHeir = parent.Split, nil, nil, 0
	h.EventLog = cmp.Or(parent.EventLog, parent.Split.Parent)
	// A sealed parent may still elect leaders, which must not change its children.
	h.LeaderTerm, h.LeaderSinceMs, h.LeaderStore = parent.Seal.GetTerm(), parent.Seal.GetAtMs(), ""

	o := &storagev1.Meta{
		Level: h.Level, LeaderTerm: h.LeaderTerm, LeaderSinceMs: h.LeaderSinceMs, DowntimeMs: h.DowntimeMs, Birth: h.Birth,
		Fencing: h.Fencing, Incarnation: h.Incarnation, History: h.History, Repairs: h.Repairs,
		ClockMs: h.ClockMs, LowWaterMs: h.LowWaterMs, Deferral: h.Deferral, PurgedToMs: h.PurgedToMs, ExpiredToMs: h.ExpiredToMs,
		ZoneVersion: h.ZoneVersion, ZoneTarget: h.ZoneTarget, RecurringIndexed: h.RecurringIndexed, RecurringIndexCursor: h.RecurringIndexCursor,
		SettingsFloor: h.SettingsFloor, SettingsForgottenMs: h.SettingsForgottenMs, ReadyReorderCursor: h.ReadyReorderCursor,
		EventLog: parent.Split.Other, EventForkOffset: h.EventOffset, ForkFencing: h.Fencing,
	}
	if q := h.Released; q != nil {
		o.Released = &storagev1.Quarantine{BackupMs: q.BackupMs, RestoredMs: q.RestoredMs, Mode: q.Mode, UntilMs: q.UntilMs}
	}
	heirGauges, otherGauges := rows.GaugesOf(h), rows.GaugesOf(o)
	for i, g := range rows.GaugesOf(counted) {
		*heirGauges[i].Value -= *g.Value
		*otherGauges[i].Value = *g.Value
	}
	return rows.MustEncode(h.MarshalVT()), rows.MustEncode(o.MarshalVT())
}
