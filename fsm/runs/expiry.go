package runs

import (
	"bytes"
	"maps"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// ExpireAt stops the run e, which has ended or been purged, and schedules the removal of its rows.
func (t *Table) ExpireAt(e *storagev1.Execution, atMS int64) {
	if run := t.own(e); run != nil {
		t.Stop(e)
		t.expireAt(run, max(atMS, 1))
		t.scanForAbandoned(run)
	}
}

func (t *Table) expireAt(run *Run, atMS int64) {
	run.ExpiresMs = atMS
	t.MarkChanged(run)
	t.Expiry.Put(atMS, keys.ExpireRun, keys.Run(run.ID)[1:])
}

// Sweep removes a bounded number of step rows of the run at key, if that expires at atMS, and with the last of them the run's
// own. It calls onRemoved for each step.
func (t *Table) Sweep(atMS int64, key []byte, onRemoved func(*storagev1.Execution)) {
	id, ok := keys.ParseExecution(key, keys.KindRun)
	if !ok {
		panic(keys.Corrupt(key))
	}
	switch run := t.Get(id); {
	case run == nil || run.ExpiresMs != atMS:
	case rows.HasLiveItems(run.Run):
		t.expireAt(run, t.Tx.Stamp+bound.MinuteMS)
	case t.removeSteps(id, onRemoved):
		t.Tx.Delete(key)
		delete(t.loaded, id)
	default:
		t.expireAt(run, atMS)
	}
}

// removeSteps uses the entry's remaining budget to remove step rows, and reports whether none are left.
func (t *Table) removeSteps(id keys.Identity, onRemoved func(*storagev1.Execution)) bool {
	const rowWeight, bytesPerUnit = bound.MaxFindRows / bound.MaxBatch, 512 // at most 1,000 rows or 5 MB
	var page []rows.Row
	var next []byte
	rows.ScanPrefix(t.Tx, keys.StepsPrefix(id), func(key, value []byte) bool {
		if len(page) > 0 && t.Tx.Searched >= bound.MaxFindRows {
			next = bytes.Clone(key)
			return false
		}
		t.Tx.Searched += rowWeight + len(value)/bytesPerUnit
		page = append(page, rows.Row{Key: bytes.Clone(key), Value: bytes.Clone(value)})
		return true
	})
	// A range deletion saves the next sweep from reading past tombstones, but one for each small run would slow down all reads.
	if next != nil {
		t.Tx.DeleteRange(page[0].Key, next)
	}
	for _, row := range page {
		if next == nil {
			t.Tx.Delete(row.Key)
		}
		step := keys.MustIdentity(row.Key)
		onRemoved(rows.DecodeNamed(row.Key, row.Value, &step))
	}
	return next == nil
}

// RemoveTenant removes the rows of all runs of a deleted tenant from s.
func (t *Table) RemoveTenant(s rows.State, tenant string) {
	if t.Tx.Meta.Level < bound.WorkflowLevel {
		return
	}
	maps.DeleteFunc(t.loaded, func(id keys.Identity, _ *Run) bool { return id.Tenant == tenant })
	for _, kind := range [...]byte{keys.KindRun, keys.KindStep} {
		prefix := keys.TenantPrefix(kind, tenant)
		s.DeleteRange(prefix, keys.PrefixEnd(prefix))
	}
}
