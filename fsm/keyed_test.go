package fsm

import (
	"fmt"
	"testing"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/internal/jobs"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/result"
	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/fsm/search"
	"github.com/carillon-scheduler/carillon/fsm/spec"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
)

var testKeyPrefix = idhash.KeyPrefix("{k}", "q", "k", "")

func uniqueCreates(n int) *storagev1.Command {
	items := make([]*storagev1.CreateJob, n)
	for i := range items {
		items[i] = &storagev1.CreateJob{
			Tenant: "t", JobId: testKeyPrefix, Hash: []byte{1}, UniqueKey: "k", IdempotencyKey: fmt.Sprint(i),
			Schedule: &storagev1.Schedule{DelayMs: 1000}, Template: &storagev1.Template{Queue: "q"},
		}
	}
	return &storagev1.Command{CreateJobs: &storagev1.CreateJobs{Items: items}}
}

func createWithID(id string) *storagev1.Command {
	c := uniqueCreates(1)
	item := c.CreateJobs.Items[0]
	item.JobId, item.UniqueKey, item.IdempotencyKey = id, "", ""
	return c
}

// A released replica does not see the keys, and must end with the same rows.
func TestLevel1IgnoresUniqueKeys(t *testing.T) {
	s, released := newAuditShard(t, 1), newAuditShard(t, 1)
	s.do(uniqueCreates(1))
	released.do(createWithID(testKeyPrefix))
	if s.rows.hash() != released.rows.hash() {
		t.Error("the rows differ from those of a replica that does not know the fields")
	}
}

func TestKeyedCreatesPerCommandAreBounded(t *testing.T) {
	s := newAuditShard(t, bound.MaxLevel)
	if r := s.do(uniqueCreates(bound.MaxKeyedBatch + 1)); r.Refusal == nil {
		t.Error("a command above the limit was applied")
	}
	if r := s.do(uniqueCreates(bound.MaxKeyedBatch)); r.Refusal != nil || s.m.Meta().Jobs != 1 {
		t.Errorf("at the limit: refusal %v, %d jobs", r.Refusal, s.m.Meta().Jobs)
	}
}

func TestJobsWithSimilarIDsDoNotHoldAKey(t *testing.T) {
	s := newAuditShard(t, bound.MaxLevel)
	// These take the very ids that the key's next jobs would get.
	for i := range uint64(jobs.MaxKeyLookalikes) {
		s.do(createWithID(spec.KeyedJobID(testKeyPrefix, jobs.MaxKeyLookalikes+1+i)))
	}
	items := s.do(uniqueCreates(2)).Items
	if items[0].Create != storagev1.CreateOutcome_CREATE_OUTCOME_CREATED || s.m.Meta().Jobs != jobs.MaxKeyLookalikes+1 {
		t.Fatalf("the first create got %+v, and there are %d jobs", items[0], s.m.Meta().Jobs)
	}
	if items[1].Create != storagev1.CreateOutcome_CREATE_OUTCOME_EXISTS || items[1].JobID != items[0].JobID {
		t.Errorf("the second create got %+v", items[1])
	}
	for i := range jobs.MaxKeyLookalikes {
		s.do(createWithID(fmt.Sprint(testKeyPrefix, i)))
	}
	if item := s.do(uniqueCreates(3)).Items[2]; item.JobID != items[0].JobID {
		t.Errorf("with as many similar ids as allowed: %+v", item)
	}
	s.do(createWithID(testKeyPrefix + "a"))
	if r := s.do(uniqueCreates(4)).Items[3].Refusal; r == nil || r.Code != result.FailedPrecondition {
		t.Errorf("with too many similar ids the refusal is %v", r)
	}
}

func TestADebounceOutlivesATaskThatBeganBeforeIt(t *testing.T) {
	for _, kind := range []storagev1.TaskKind{storagev1.TaskKind_TASK_KIND_CANCEL_EXECUTIONS, storagev1.TaskKind_TASK_KIND_DELETE_JOBS} {
		s := newAuditShard(t, bound.MaxLevel)
		debounce := func(idempotencyKey string) result.Item {
			c := uniqueCreates(1)
			item := c.CreateJobs.Items[0]
			item.UniqueKey, item.DebounceKey, item.IdempotencyKey = "", "k", idempotencyKey
			return s.do(c).Items[0]
		}
		debounce("before")
		s.do(&storagev1.Command{StartTask: &storagev1.StartTask{Id: "task", Kind: kind, Filter: &storagev1.Filter{Tenant: "t", Queue: "q"}}})
		after := debounce("after")
		for !s.do(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "task", Limit: 100}}).Task.Finished {
		}
		if _, e := search.Waiting(s.rows, "t", after.JobID, rows.JobAt(s.rows, keys.Job("t", after.JobID))); e == nil || s.m.Meta().Waiting != 1 {
			t.Errorf("%s: the new job's execution is %v, and %d are waiting", kind, e, s.m.Meta().Waiting)
		}
	}
}

// Deleting a tenant leaves no stop markers, so nothing would report the end of such a lease to the new job.
func TestStrictOverlapIgnoresALeaseFromADeletedTenant(t *testing.T) {
	s := newAuditShard(t, bound.MaxLevel)
	create := createWithID("j")
	s.do(create)
	s.nowMS += 1000
	s.do(&storagev1.Command{Advance: &storagev1.Advance{Demand: []*storagev1.Demand{{ClaimId: "c", Worker: "w", Queues: []string{"q"}, Max: 1}}}})
	s.do(&storagev1.Command{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 1, Deleting: true}})
	s.do(&storagev1.Command{StartTask: &storagev1.StartTask{
		Id: "task", Kind: storagev1.TaskKind_TASK_KIND_DELETE_TENANT, Filter: &storagev1.Filter{Tenant: "t"},
	}})
	for !s.do(&storagev1.Command{StepTask: &storagev1.StepTask{Id: "task", Limit: 100}}).Task.Finished {
	}
	create = createWithID("j")
	create.CreateJobs.Items[0].Schedule = &storagev1.Schedule{Every: &storagev1.Every{IntervalMs: bound.HourMS}}
	results, _ := s.m.Apply(s.rows, s.index+1, &storagev1.Entry{Term: 1, StampMs: s.nowMS, Commands: []*storagev1.Command{
		{PutTenant: &storagev1.TenantSettings{Name: "t", Version: 2}}, create, {UpdateJob: &storagev1.UpdateJob{
			Tenant: "t", JobId: "j", Fields: []string{"overlap", "strict_overlap"}, Overlap: storagev1.Overlap_OVERLAP_SKIP, StrictOverlap: true,
		}},
	}})
	if res := results[2]; res.Refusal != nil || s.m.Meta().Leased != 1 || len(res.Job.LiveMs) > 0 {
		t.Errorf("refusal %v, %d leases, job %v", res.Refusal, s.m.Meta().Leased, res.Job)
	}
}
