package rpc

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	"github.com/carillon-scheduler/carillon/fsm/keys"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
)

const (
	outcomeCreated  = carillonv1.CreateOutcome_CREATE_OUTCOME_CREATED
	outcomeExists   = carillonv1.CreateOutcome_CREATE_OUTCOME_EXISTS
	outcomeReplaced = carillonv1.CreateOutcome_CREATE_OUTCOME_REPLACED
)

// newKeyScene returns a scene whose rows are checked when the test ends.
func newKeyScene(t *testing.T, shards int) *scene {
	s := newScene(t, shards)
	t.Cleanup(func() {
		for _, sh := range s.b.shards {
			check.Shard(sh.state, func(v check.Violation) { t.Errorf("shard %d: %v", sh.id, v) })
		}
	})
	return s
}

func (s *scene) storedJobs() (n uint64) {
	for _, sh := range s.b.shards {
		n += sh.machine.Meta().Jobs
	}
	return n
}

// keyStage is a state of a key's job, which is created to be due in a minute.
type keyStage struct {
	name             string
	reach            func(s *scene, ctx context.Context, id string)
	unique, debounce carillonv1.CreateOutcome
	debounceKeepsID  bool
}

var keyStages = []keyStage{
	{"waiting", func(*scene, context.Context, string) {}, outcomeExists, outcomeReplaced, true},
	{"paused", func(s *scene, ctx context.Context, id string) {
		must(s.PauseJob(ctx, &carillonv1.PauseJobRequest{Id: id}))
	}, outcomeExists, outcomeReplaced, true},
	{"ready", func(s *scene, _ context.Context, _ string) { s.b.pass(60_000) }, outcomeExists, outcomeReplaced, false},
	{"held", func(s *scene, ctx context.Context, id string) {
		s.b.pass(60_000)
		must(s.PauseJob(ctx, &carillonv1.PauseJobRequest{Id: id}))
		s.claimAll()
	}, outcomeExists, outcomeReplaced, false},
	{"running", func(s *scene, _ context.Context, _ string) { s.startDueKeyed() }, outcomeExists, outcomeCreated, false},
	{"retrying", func(s *scene, _ context.Context, _ string) {
		must(s.finish(s.startDueKeyed(), &carillonv1.Failed{}))
	}, outcomeExists, outcomeCreated, false},
	{"ready for a retry", func(s *scene, _ context.Context, _ string) {
		must(s.finish(s.startDueKeyed(), &carillonv1.Failed{}))
		s.b.pass(10_000)
	}, outcomeExists, outcomeCreated, false},
	{"succeeded", func(s *scene, _ context.Context, _ string) {
		must(s.finish(s.startDueKeyed(), &carillonv1.Succeeded{}))
	}, outcomeCreated, outcomeCreated, false},
	{"dead", func(s *scene, _ context.Context, _ string) {
		must(s.finish(s.startDueKeyed(), &carillonv1.Failed{NonRetryable: true}))
	}, outcomeCreated, outcomeCreated, false},
	{"deleted", func(s *scene, ctx context.Context, id string) {
		must(s.DeleteJob(ctx, &carillonv1.DeleteJobRequest{Id: id}))
	}, outcomeCreated, outcomeCreated, false},
}

// formerKeyStages can be reached only by a job without safe defaults.
var formerKeyStages = []keyStage{
	{"running after a trigger", func(s *scene, _ context.Context, id string) {
		// Only an earlier release accepts the trigger of a waiting job.
		trigger := &storagev1.TriggerJob{Tenant: "default", JobId: id, Discriminator: "early", Hash: []byte{1}}
		s.b.shard(s.b.ShardOf("default", id)).apply(s.b.now, &storagev1.Command{TriggerJob: trigger})
		must(s.finish(s.claimAll()[0], &carillonv1.Succeeded{}))
		s.startDueKeyed()
	}, outcomeExists, outcomeCreated, false},
	{"purged while a trigger is pending", func(s *scene, ctx context.Context, id string) {
		lease := s.startDueKeyed()
		must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
		must(s.TriggerJob(ctx, &carillonv1.TriggerJobRequest{Id: id}))
		must(s.PurgeDeadLetters(ctx, &carillonv1.PurgeDeadLettersRequest{ExecutionIds: []string{lease.ExecutionId}}))
	}, outcomeCreated, outcomeCreated, false},
	{"moved to another queue", func(s *scene, ctx context.Context, id string) {
		must(s.UpdateJob(ctx, &carillonv1.UpdateJobRequest{Id: id, Job: &carillonv1.JobPatch{Queue: new("other")}}))
	}, outcomeCreated, outcomeCreated, false},
}

// startDueKeyed lets a minute pass and claims the one execution that is then due.
func (s *scene) startDueKeyed() *carillonv1.Lease {
	s.t.Helper()
	s.b.pass(60_000)
	leases := s.claimAll()
	if len(leases) != 1 {
		s.t.Fatalf("claimed %d leases", len(leases))
	}
	return leases[0]
}

func TestAKeyedCreateDependsOnTheStateOfTheKeysJob(t *testing.T) {
	checkKeyStages(t, keyStages, func(t *testing.T) *scene { return newKeyScene(t, 4) })
	checkKeyStages(t, formerKeyStages, func(t *testing.T) *scene { return sceneBeforeUpgrade(t).scene })
}

func checkKeyStages(t *testing.T, stages []keyStage, open func(*testing.T) *scene) {
	large := bytes.Repeat([]byte("x"), 2<<10) // has a blob row
	for _, stage := range stages {
		t.Run("unique/"+stage.name, func(t *testing.T) {
			s := open(t)
			first := s.create(&carillonv1.JobSpec{UniqueKey: "k", Schedule: in(time.Minute), Payload: large})
			stage.reach(s, t.Context(), first.Id)
			second := s.create(&carillonv1.JobSpec{UniqueKey: "k", Schedule: in(time.Hour), Payload: []byte("second")})
			if first.Outcome != outcomeCreated || second.Outcome != stage.unique || (second.Id == first.Id) != (stage.unique == outcomeExists) {
				t.Fatalf("got %v and then %v", first, second)
			}
			if job := s.job(second.Id); job.UniqueKey != "k" || stage.unique == outcomeExists && !bytes.Equal(job.Payload, large) {
				t.Errorf("the job is %v", job)
			}
			if third := s.create(&carillonv1.JobSpec{UniqueKey: "k"}); third.Outcome != outcomeExists || third.Id != second.Id {
				t.Errorf("the third create got %v, after %v", third, second)
			}
		})
		t.Run("debounce/"+stage.name, func(t *testing.T) {
			s := open(t)
			first := s.create(&carillonv1.JobSpec{DebounceKey: "k", Schedule: in(time.Minute), Payload: large})
			stage.reach(s, t.Context(), first.Id)
			second := s.create(&carillonv1.JobSpec{DebounceKey: "k", Schedule: in(time.Hour), Payload: large[1:]})
			if second.Outcome != stage.debounce || (second.Id == first.Id) != stage.debounceKeepsID {
				t.Fatalf("got %v and then %v", first, second)
			}
			job := s.job(second.Id)
			if !bytes.Equal(job.Payload, large[1:]) || second.NextTime.AsTime().UnixMilli() != s.b.now+3_600_000 {
				t.Errorf("the receipt is %v, and the payload has %d bytes", second, len(job.Payload))
			}
			if isPaused := job.State == carillonv1.JobState_JOB_STATE_PAUSED; isPaused != (stage.name == "paused" || stage.name == "held") {
				t.Errorf("the job's state is %v", job.State)
			}
			if stage.debounce == outcomeReplaced && len(s.claimAll()) != 0 {
				t.Error("the replaced execution still ran")
			}
		})
	}
}

func TestADebounceReplacesTheWholeDefinitionAndRunsOnce(t *testing.T) {
	s := newKeyScene(t, 4)
	hour := durationpb.New(time.Hour)
	s.create(&carillonv1.JobSpec{
		DebounceKey: "k", Schedule: in(time.Minute), Labels: map[string]string{"a": "b"}, Headers: map[string]string{"a": "b"},
		Priority: new(uint32(9)), FairnessKey: "f", PayloadRef: "ref", ContentType: "a/b", Lease: hour, Retention: hour, StartDeadline: hour,
		AttemptTimeout: hour, CatchUp: carillonv1.CatchUp_CATCH_UP_LATEST, CatchUpWindow: hour, Retry: &carillonv1.RetryPolicy{MaxAttempts: 1},
	})
	s.b.pass(59_000)
	last := &carillonv1.JobSpec{DebounceKey: "k", Schedule: in(time.Minute), Payload: []byte("last")}
	got := s.job(s.create(last).Id)
	fresh := newScene(t, 1)
	fresh.b.pass(59_000)
	want := fresh.job(fresh.create(last).Id)
	want.Id, want.Incarnation, want.Version, want.CreateTime, want.UpdateTime = got.Id, got.Incarnation, 2, got.CreateTime, got.UpdateTime
	if !proto.Equal(got, want) {
		t.Errorf("the job is\n%v, want\n%v", got, want)
	}
	if s.b.pass(59_999); len(s.claimAll()) != 0 {
		t.Error("the job was not postponed")
	}
	if s.b.pass(1); len(s.claimAll()) != 1 {
		t.Error("the job did not run once")
	}
}

func TestARetriedKeyedCreateKeepsItsResult(t *testing.T) {
	s := newKeyScene(t, 4)
	var requests []*carillonv1.CreateJobRequest
	var results []*carillonv1.CreateJobResponse
	for i, job := range []*carillonv1.JobSpec{{UniqueKey: "u"}, {UniqueKey: "u"}, {DebounceKey: "d"}, {DebounceKey: "d"}} {
		req := &carillonv1.CreateJobRequest{Job: job, IdempotencyKey: fmt.Sprint(i)}
		s.b.fail, s.b.applied = func(uint32, *storagev1.Command) error { return &shard.Unavailable{Reason: "lost", Ambiguous: true} }, true
		_, err := s.CreateJob(t.Context(), req)
		wantCode(t, err, connect.CodeUnavailable)
		s.b.fail = nil
		requests, results = append(requests, req), append(results, must(s.CreateJob(t.Context(), req)))
		if want := []carillonv1.CreateOutcome{outcomeCreated, outcomeExists, outcomeCreated, outcomeReplaced}[i]; results[i].Outcome != want {
			t.Errorf("request %d got %v, want %v", i, results[i].Outcome, want)
		}
	}
	s.b.pass(1)
	for _, lease := range s.claimAll() {
		must(s.finish(lease, &carillonv1.Succeeded{}))
	}
	s.b.pass(3_600_000)
	other := newTestServer(t, s.b)
	for i, req := range requests {
		if again := must(other.CreateJob(t.Context(), req)); !proto.Equal(again, results[i]) {
			t.Errorf("the retry of request %d got %v, not %v", i, again, results[i])
		}
	}
	if n := s.storedJobs(); n != 2 {
		t.Errorf("there are %d jobs", n)
	}
	for field, job := range map[string]*carillonv1.JobSpec{
		"payload": {UniqueKey: "u", Payload: []byte("x")}, "queue": {UniqueKey: "u", Queue: "q"},
		"schedule": {UniqueKey: "u", Schedule: in(time.Hour)}, "unique_key,debounce_key": {DebounceKey: "u"},
	} {
		_, err := s.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: job, IdempotencyKey: "0"})
		if got := strings.Join(conflictFields(t, err), ","); got != field {
			t.Errorf("the conflict names %q, want %q", got, field)
		}
	}
}

func TestKeysAreScopedByTenantQueueAndKind(t *testing.T) {
	s := newKeyScene(t, 1)
	for _, job := range []*carillonv1.JobSpec{
		{UniqueKey: "k"}, {UniqueKey: "k", Tenant: "other"}, {UniqueKey: "k", Queue: "other"}, {UniqueKey: "k2"}, {UniqueKey: "{k} ü/~"},
		{DebounceKey: "k"}, {DebounceKey: "k", Tenant: "other"}, {DebounceKey: "k", Queue: "other"},
	} {
		if res := s.create(job); res.Outcome != outcomeCreated || !validate.IsName(res.Id) {
			t.Errorf("%v got %v", job, res)
		}
	}
}

func TestItemsOfABatchWithOneKeyAreAppliedInOrder(t *testing.T) {
	s := newKeyScene(t, 2)
	const n = 3*bound.MaxKeyedBatch + 1
	req := &carillonv1.BatchCreateJobsRequest{RequestId: "r"}
	for i := range n {
		req.Items = append(req.Items,
			&carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{DebounceKey: "d", Priority: new(uint32(i % 10)), Payload: fmt.Append(nil, i)}},
			&carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{UniqueKey: "u", Queue: "q"}},
			&carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{UniqueKey: fmt.Sprint(i), Queue: "q"}})
	}
	first := must(s.BatchCreateJobs(t.Context(), req))
	for i := range n {
		if r := first.Results[3*i].GetReceipt(); r.GetVersion() != uint64(i+1) {
			t.Fatalf("debounce %d got %v", i, first.Results[3*i])
		}
		if r := first.Results[3*i+1].GetReceipt(); (r.GetOutcome() == outcomeExists) != (i > 0) {
			t.Fatalf("unique create %d got %v", i, first.Results[3*i+1])
		}
	}
	if again := must(s.BatchCreateJobs(t.Context(), req)); !proto.Equal(first, again) {
		t.Error("the retry of the batch got another response")
	}
	s.b.pass(1)
	if leases := s.claimAll(); len(leases) != 1 || string(leases[0].Payload) != fmt.Sprint(n-1) || s.storedJobs() != n+2 {
		t.Errorf("claimed %v, of %d jobs", leases, s.storedJobs())
	}
}

// reversingProposer applies the commands of each DoAll last to first, as a backend may.
type reversingProposer struct{ shard.Proposer }

func (p reversingProposer) DoAll(ctx context.Context, cmds []shard.Command) []shard.Outcome {
	slices.Reverse(cmds)
	outcomes := p.Proposer.DoAll(ctx, cmds)
	slices.Reverse(outcomes)
	return outcomes
}

func TestTheLastDebounceOfABatchWinsWhenCommandsAreReordered(t *testing.T) {
	s := newKeyScene(t, 1)
	s.jobHandlers.Shards.Proposer = reversingProposer{s.b}
	req := &carillonv1.BatchCreateJobsRequest{}
	for i := range bound.MaxKeyedBatch + 1 {
		req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{DebounceKey: "d", Payload: fmt.Append(nil, i)}})
	}
	must(s.BatchCreateJobs(t.Context(), req))
	if got := s.startDueKeyed().Payload; string(got) != fmt.Sprint(bound.MaxKeyedBatch) {
		t.Errorf("item %s won", got)
	}
}

func TestKeysUnderAQuotaAndInADrainingQueue(t *testing.T) {
	s := newKeyScene(t, 2)
	try := func(job *carillonv1.JobSpec) error {
		_, err := s.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: job})
		return err
	}
	unique, waiting := &carillonv1.JobSpec{UniqueKey: "u", Schedule: in(time.Hour)}, &carillonv1.JobSpec{DebounceKey: "w", Schedule: in(time.Hour)}
	due := &carillonv1.JobSpec{DebounceKey: "d"}
	s.create(unique)
	s.create(waiting)
	s.create(due)
	s.b.pass(1)

	s.b.full = map[string]string{limits.DefaultName: "too many jobs"}
	s.create(unique)
	s.create(waiting)
	wantCode(t, try(due), connect.CodeResourceExhausted)
	wantCode(t, try(&carillonv1.JobSpec{UniqueKey: "new"}), connect.CodeResourceExhausted)

	s.b.full = nil
	must(s.b.PutQueue(t.Context(), &storagev1.QueueSettings{Name: limits.DefaultName, Draining: true}, 0))
	s.create(unique)
	for _, job := range []*carillonv1.JobSpec{waiting, due, {UniqueKey: "new"}} {
		wantCode(t, try(job), connect.CodeFailedPrecondition)
	}
	if len(s.claimAll()) != 1 {
		t.Error("a refused debounce cancelled the job that was due")
	}
}

func TestKeysAndTagIDAreRefusedWhereTheyCannotWork(t *testing.T) {
	s := newKeyScene(t, 1)
	s.create(&carillonv1.JobSpec{UniqueKey: chars(128)})
	s.create(&carillonv1.JobSpec{DebounceKey: chars(128)})
	s.create(&carillonv1.JobSpec{Id: chars(125), FairnessKey: "f", TagId: true})
	s.refusedAt("job.unique_key", &carillonv1.JobSpec{UniqueKey: chars(129)})
	s.refusedAt("job.debounce_key", &carillonv1.JobSpec{DebounceKey: chars(129)})
	s.refusedAt("job.id", &carillonv1.JobSpec{Id: chars(126), FairnessKey: "f", TagId: true})
	s.refusedAt("job.unique_key", &carillonv1.JobSpec{UniqueKey: "a\x00"})
	s.refusedAt("job.debounce_key", &carillonv1.JobSpec{UniqueKey: "k", DebounceKey: "k"})
	s.refusedAt("job.unique_key", &carillonv1.JobSpec{UniqueKey: "k", Id: "a"})
	s.refusedAt("job.unique_key", &carillonv1.JobSpec{UniqueKey: "k", FairnessKey: "f", TagId: true})
	s.refusedAt("job.debounce_key", &carillonv1.JobSpec{DebounceKey: "k", Schedule: every(&carillonv1.Every{Interval: convert.Duration(60_000)})})
	s.refusedAt("job.tag_id", &carillonv1.JobSpec{TagId: true})
	for field, job := range map[string]*carillonv1.JobSpec{
		"job.unique_key": {UniqueKey: "k"}, "job.debounce_key": {DebounceKey: "k"}, "job.tag_id": {FairnessKey: "f", TagId: true},
	} {
		_, err := s.PutJob(t.Context(), &carillonv1.PutJobRequest{Id: "a", Job: job})
		wantViolation(t, err, field)
	}
}

func TestTagIDPutsAFairnessKeysJobsInOneShard(t *testing.T) {
	s := newKeyScene(t, 8)
	for _, id := range []string{"step-1", "{c1}step-1"} {
		if got := s.create(&carillonv1.JobSpec{Id: id, FairnessKey: "c1", TagId: true}).Id; got != "{c1}step-1" {
			t.Errorf("id %q became %q", id, got)
		}
	}
	for _, key := range []string{"c1", "Müller & Söhne", "a}b", chars(128)} {
		slots := map[uint16]bool{keys.Slot(limits.DefaultName, s.create(&carillonv1.JobSpec{UniqueKey: key}).Id): true}
		for _, req := range []*carillonv1.CreateJobRequest{
			{Job: &carillonv1.JobSpec{}}, {Job: &carillonv1.JobSpec{}, IdempotencyKey: "k"}, {Job: &carillonv1.JobSpec{Id: "{other}a"}},
		} {
			req.Job.FairnessKey, req.Job.TagId = key, true
			slots[keys.Slot(limits.DefaultName, s.job(must(s.CreateJob(t.Context(), req)).Id).Id)] = true
		}
		if len(slots) != 1 {
			t.Errorf("the jobs of key %q are in %d slots", key, len(slots))
		}
	}
}
