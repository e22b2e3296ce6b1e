package bulk

import (
	"bytes"

	"github.com/carillon-scheduler/carillon/fsm/internal/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/keys"
	"github.com/carillon-scheduler/carillon/fsm/internal/rows"
	"github.com/carillon-scheduler/carillon/fsm/internal/search"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// tenantKinds is the order in which a tenant's rows are removed. No new work appears
// meanwhile: creates are refused, and live executions are cancelled when they are
// touched.
var tenantKinds = [...]byte{keys.KindJob, keys.KindHeld, keys.KindRetrying, keys.KindReady, keys.KindLeased, keys.KindDead, keys.KindEnded}

// stepDeleteTenant removes a tenant's jobs and executions, one kind of row at a time.
// The cursor is the next row's key, or just the next kind.
func (rn *Runner) stepDeleteTenant(t *storagev1.Task, limit int) {
	if len(t.Cursor) == 0 {
		t.Cursor = tenantKinds[:1]
	}
	tenant := t.Filter.GetTenant()
	if !rn.settings.TenantGone(tenant) {
		// The tenant was recreated, so the remaining rows belong to the new one.
		t.Finished = true
		return
	}
	kind := t.Cursor[0]
	if kind == keys.KindEnded {
		s := rn.meter.Unmetered() // a deleted tenant is not metered, so its history need not be read
		for _, bucket := range search.NewFinder(rn.tx, 0).LiveBuckets() {
			prefix := keys.AppendName(keys.EndedBucket(bucket), tenant)
			s.DeleteRange(prefix, keys.PrefixEnd(prefix))
		}
		// Remove blob rows now rather than with their jobs' tombstones.
		blobs := keys.TenantPrefix(keys.KindBlob, tenant)
		s.DeleteRange(blobs, keys.PrefixEnd(blobs))
		t.Cursor, t.Finished = nil, true
		return
	}
	prefix := keys.TenantPrefix(kind, tenant)
	if kind == keys.KindReady || kind == keys.KindLeased {
		// These rows are not ordered by tenant, so all of them must be scanned.
		prefix = []byte{kind}
	}
	start := prefix
	if len(t.Cursor) > 1 {
		start = t.Cursor
	}
	rows, next := rows.Page(rn.tx, start, keys.PrefixEnd(prefix), limit)
	for _, row := range rows {
		if rn.tx.Work >= bound.MaxBatch { // Deleting the jobs wrote many verdicts.
			next = row.Key
			break
		}
		t.SeenCount++
		if rn.removeOfTenant(tenant, row) {
			t.DoneCount++
		}
	}
	t.Cursor = next
	if next == nil {
		at := bytes.IndexByte(tenantKinds[:], kind)
		t.Cursor = tenantKinds[at+1 : at+2]
	}
}

// removeOfTenant removes or cancels the row's job or execution if it belongs to the
// tenant.
func (rn *Runner) removeOfTenant(tenant string, row rows.Row) bool {
	switch row.Key[0] {
	case keys.KindJob:
		_, jobID, _ := keys.ParseJob(row.Key, keys.KindJob)
		j := &storagev1.Job{}
		rows.MustDecode(row.Key, row.Value, j.UnmarshalVT)
		if j.State == storagev1.JobState_JOB_STATE_DELETED {
			return false
		}
		rn.remover.Remove(tenant, jobID, j, false)
		return true
	case keys.KindRetrying:
		id := keys.MustIdentity(row.Key)
		row.Key = keys.ExecutionTimer(rows.RetryTime(row.Key, row.Value), keys.TimerRetry, &id)
	}
	e := rows.ExecutionAt(rn.tx, row.Key)
	if e == nil {
		panic(keys.Corrupt(row.Key))
	}
	if e.Tenant != tenant {
		return false
	}
	if row.Key[0] == keys.KindDead {
		rn.deadLetters.Remove(row.Key, e, nil)
		return true
	}
	rn.executions.Cancel(row.Key, e, "")
	return true
}
