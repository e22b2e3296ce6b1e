package fsm

import (
	"bytes"
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/quarantine"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

// history plays a shard's life up to MaxLevel: traffic at each level on the way and then, in random order and with traffic between
// them, a restore that is released in the given mode, the deletion of a tenant, and repairs. Each stretch of traffic has about n
// entries. It ends with durable steps.
func (r *recorder) history(t *testing.T, mode storagev1.ReleaseMode, n int) {
	for r.play(n); r.m.Meta().Level < bound.MaxLevel; r.play(n) {
		r.entry(raiseTo(r.m.Meta().Level + 1))
	}
	incidents := []func(){func() { r.restoreAndRelease(t, mode) }, r.deleteTenant, func() { r.damageAndRepair(t) }}
	for _, i := range r.rng.Perm(len(incidents)) {
		incidents[i]()
		r.play(n)
	}
	r.cancelNewBackfill()
	if r.hasWorkflows() {
		r.deferSequenceWake()
	}
	r.deleteAndUndelete(t, n/5)
	r.moveBacklog()
	r.hasJournals = true
	r.play(n / 3)
	r.forgetSettings()
	r.retryByFilter()
	r.requeueByFilter()
}

// retryByFilter starts tasks that retry executions, and runs their first step at once. A random step seldom finds one still retrying.
func (r *recorder) retryByFilter() {
	for range 4 {
		r.n++
		start := r.retryTask()
		r.entry(start)
		r.entry(&storagev1.Command{StepTask: &storagev1.StepTask{Id: start.StartTask.Id}})
		r.play(2)
	}
}

// requeueByFilter requeues the dead letters of a tenant that has some. A random task seldom finds one that it may requeue.
func (r *recorder) requeueByFilter() {
	if dead, _ := rows.Page(r.s, []byte{keys.KindDead}, []byte{keys.KindDead + 1}, 1); len(dead) > 0 {
		filter := &storagev1.Filter{Tenant: rows.ExecutionAt(r.s, dead[0].Key).Tenant}
		start := &storagev1.StartTask{Id: "requeue", Kind: storagev1.TaskKind_TASK_KIND_REQUEUE_DEAD, Filter: filter}
		r.entry(&storagev1.Command{StartTask: start})
		r.entry(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "requeue", Limit: 100}})
	}
}

// forgetSettings deletes a queue's settings, and removes all tombstones while other commands arrive.
func (r *recorder) forgetSettings() {
	r.n++
	r.entry(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: pick(r, "q0", "q1", "q2"), Version: uint64(r.n), Deleted: true}})
	r.entry(r.command(), forgetAll(r.s), r.command())
	r.play(10)
}

// cancelNewBackfill starts a backfill and cancels it. A random cancellation seldom names one that exists.
func (r *recorder) cancelNewBackfill() {
	if b := r.backfill().StartBackfill; b != nil {
		r.entry(&storagev1.Command{StartBackfill: b},
			&storagev1.Command{CancelBackfill: &storagev1.CancelBackfill{Tenant: b.Tenant, JobId: b.JobId, Id: b.Id}})
	}
}

// seal ends the shard's life with a split, after which a few more commands arrive.
func (r *recorder) seal() {
	r.entry(beginSplit(r.nextSplit())) // refused if one is running
	r.entry(sealSplit(r.m.Meta().Split))
	r.play(3)
}

// rowEdit is a change to a row that no log entry made.
type rowEdit struct {
	Key, Value []byte
	Deleted    bool
}

// replaceRows restarts the shard on other rows, and records the difference.
func (r *recorder) replaceRows(s *memState) {
	var edits []rowEdit
	for _, key := range r.s.keys {
		if _, ok := s.values[key]; !ok {
			edits = append(edits, rowEdit{Key: []byte(key), Deleted: true})
		}
	}
	for _, key := range s.keys {
		if old, ok := r.s.values[key]; !ok || !bytes.Equal(old, s.values[key]) {
			edits = append(edits, rowEdit{Key: []byte(key), Value: s.values[key]})
		}
	}
	if r.edits == nil {
		r.edits = map[int][]rowEdit{}
	}
	r.edits[len(r.log)] = append(r.edits[len(r.log)], edits...)
	r.s, r.m, r.usage = s, Open(1, s), nil
}

// restoredRows returns the rows that a restore at nowMS makes from a backup of s.
func restoredRows(t failer, s *memState, nowMS int64) *memState {
	rows, err := (&testCluster{slots: evenSlots(1), shards: []*recorder{{s: s}}}).partition(1, uint64(nowMS)*1000)
	if err != nil {
		t.Fatalf("restore: %v", err)
	}
	return rows[0]
}

// restoreAndRelease restores the shard from a backup of its rows, and releases it while other commands arrive.
func (r *recorder) restoreAndRelease(t *testing.T, mode storagev1.ReleaseMode) {
	r.entry(r.advance(), r.claim()) // so that the backup has leases
	r.now += pick[int64](r, 1000, 20_000, bound.HourMS)
	r.replaceRows(restoredRows(t, r.s, r.now))
	r.entry(r.leader())
	untilMS := r.now
	for r.play(10); quarantine.Active(r.s); {
		r.entry(r.releaseStep(mode, untilMS, r.rng.Uint32N(20)), r.command())
	}
}

// deleteTenant deletes a tenant while other commands arrive, and then creates it again.
func (r *recorder) deleteTenant() { r.deleteNamedTenant(r.tenant()) }

func (r *recorder) deleteNamedTenant(tenant string) {
	id := fmt.Sprint("delete-", r.n)
	put := func(deleting, deleted bool) {
		r.n++
		r.entry(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: tenant, Version: uint64(r.n), Deleting: deleting, Deleted: deleted}})
	}
	put(true, false)
	r.entry(&storagev1.Command{StartTask: &storagev1.StartTask{
		Id: id, Kind: storagev1.TaskKind_TASK_KIND_DELETE_TENANT, Filter: &storagev1.Filter{Tenant: tenant},
	}})
	for !rows.ReadTask(r.s, id).Finished {
		if cmd := r.command(); cmd.GetPutTenant().GetName() != tenant {
			r.now += r.rng.Int64N(5000)
			r.entry(cmd, &storagev1.Command{StepTask: &storagev1.StepTask{Id: id, Limit: 1 + r.rng.Uint32N(16)}})
		}
	}
	put(false, true)
	put(false, false)
}

// damageAndRepair damages derived rows in a few ways, and repairs them after each.
func (r *recorder) damageAndRepair(t *testing.T) {
	for range 6 {
		if r.damage(pick(r, derivedDamages...).plant) {
			repairShard{r}.repair(t)
		}
	}
}

// damage restarts the shard on damaged rows. It reports false, and changes nothing, if plant finds nothing to damage.
func (r *recorder) damage(plant func(*memState) bool) bool {
	s := r.s.clone()
	if !openable(plant)(s) || len(violationsOf(s)) == 0 {
		return false
	}
	r.replaceRows(s)
	return true
}
