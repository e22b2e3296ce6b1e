package fsm

import (
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

func forgetAll(r rows.Reader) *storagev1.Command {
	c := &storagev1.ForgetSettings{}
	settings.ScanQueues(r, func(q *storagev1.QueueSettings) { c.Queues = append(c.Queues, q) })
	settings.ScanTenants(r, func(t *storagev1.TenantSettings) { c.Tenants = append(c.Tenants, t) })
	settings.ScanPauseRules(r, func(rule *storagev1.PauseRule) { c.Rules = append(c.Rules, rule) })
	return &storagev1.Command{ForgetSettings: c}
}

func putEachKind(version uint64, isDeleted bool) []*storagev1.Command {
	return []*storagev1.Command{
		{PutQueue: &storagev1.QueueSettings{Name: "q", Version: version, Deleted: isDeleted}},
		{PutTenant: &storagev1.TenantSettings{Name: "t", Version: version, Deleted: isDeleted}},
		{PutPauseRule: &storagev1.PauseRule{Id: "r", Version: version, Deleted: isDeleted}},
	}
}

func expectEachKindAt(t *testing.T, s *memState, want uint64) {
	t.Helper()
	checkInvariants(t, s)
	got := [...]uint64{settings.ReadQueue(s, "q").GetVersion(), settings.ReadTenant(s, "t").GetVersion(),
		settings.ReadPauseRule(s, "r").GetVersion()}
	if got != [...]uint64{want, want, want} {
		t.Fatalf("the versions are %v, want %d", got, want)
	}
}

func TestDelayedCommandsDoNotAffectForgottenSettings(t *testing.T) {
	r := newRecorder(1, bound.MaxLevel)
	r.entry(putEachKind(2, true)...)
	forget := forgetAll(r.s)
	r.entry(forget)
	r.entry(putEachKind(1, false)...)
	r.entry(putEachKind(2, true)...)
	expectEachKindAt(t, r.s, 0)

	r.entry(putEachKind(3, false)...)
	r.entry(forget, forgetAll(r.s))
	expectEachKindAt(t, r.s, 3)
	r.entry(putEachKind(4, true)...)
	r.entry(forget)
	expectEachKindAt(t, r.s, 4)
}

func TestSettingsAreNotForgottenAtAReleasedLevel(t *testing.T) {
	r := newRecorder(1, 3)
	r.entry(putEachKind(2, true)...)
	r.entry(forgetAll(r.s))
	expectEachKindAt(t, r.s, 2)
}

func TestAQueueThatHadExactKeyLimitsIsNotForgotten(t *testing.T) {
	r := newRecorder(1, bound.MaxLevel)
	r.entry(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "q", Version: 2, Deleted: true, ExactKeyChanges: 2}})
	if r.entry(forgetAll(r.s)); settings.ReadQueue(r.s, "q") == nil {
		t.Error("the count of changes is lost")
	}
}

func TestPartitionKeepsTheNewJobsOfATenantThatOneShardHasForgotten(t *testing.T) {
	c := newTestCluster(1, 2)
	for _, r := range c.shards {
		r.entry(putEachKind(2, true)...)
	}
	c.shards[0].entry(forgetAll(c.shards[0].s))
	id := c.jobIn(0, "a")
	c.create(id, false)
	c = c.restore(t, 3, settings.ReadTenant(c.shards[1].s, "t"))
	if c.finishTasks(t); c.job(id).State != storagev1.JobState_JOB_STATE_ACTIVE {
		t.Errorf("the job is %v", c.job(id))
	}
	for _, r := range c.shards {
		r.entry(putEachKind(1, false)...)
		expectEachKindAt(t, r.s, 0)
	}
}

func TestPartitionKeepsARecentTombstoneBelowTheFloor(t *testing.T) {
	c := newTestCluster(1, 2)
	id, readLast := c.jobIn(0, "a"), c.shards[1]
	c.create(id, false)
	readLast.entry(&storagev1.Command{PutQueue: &storagev1.QueueSettings{Name: "old", Version: 5, Deleted: true}})
	forgetQueue := forgetAll(readLast.s)
	readLast.now++
	readLast.entry(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 2, Deleted: true}}, forgetQueue)
	c = c.restore(t, 3)
	if c.finishTasks(t); c.job(id).State != storagev1.JobState_JOB_STATE_DELETED {
		t.Errorf("the job is %v", c.job(id))
	}
}
