package rpc

import (
	"context"
	"slices"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// setQueueRetry changes the retry policy of the default queue.
func (s *scene) setQueueRetry(policy *carillonv1.RetryPolicy) {
	s.t.Helper()
	_, _ = s.CreateQueue(s.t.Context(), &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: limits.DefaultName}}) // it may exist
	must(s.UpdateQueue(s.t.Context(), &carillonv1.UpdateQueueRequest{
		Name: limits.DefaultName, Queue: &carillonv1.QueuePatch{Retry: policy}, UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"retry"}},
	}))
}

// failAndRetry fails an attempt, and returns the next one, or nil if there is none.
func (s *scene) failAndRetry(lease *carillonv1.Lease) *carillonv1.Lease {
	s.t.Helper()
	must(s.finish(lease, &carillonv1.Failed{}))
	s.b.pass(2 * time.Hour.Milliseconds())
	if leases := s.claimAll(); len(leases) > 0 {
		return leases[0]
	}
	return nil
}

func TestAJobFollowsItsQueueInTheRetryFieldsThatItDoesNotSet(t *testing.T) {
	type policy = carillonv1.RetryPolicy
	queue := &policy{
		MaxAttempts: 20, FirstDelay: durationpb.New(10 * time.Second), FactorThousandths: 3000, MaxDelay: durationpb.New(5 * time.Minute),
		JitterThousandths: new(uint32(500)), MaxLost: 7, MaxElapsed: durationpb.New(48 * time.Hour), StrictMaxElapsed: new(true),
	}
	for name, c := range map[string]struct {
		own  *policy
		want func(*policy)
	}{
		"nothing":         {nil, func(*policy) {}},
		"an empty policy": {&policy{}, func(*policy) {}},
		"other values": {&policy{MaxAttempts: 2, JitterThousandths: new(uint32(0))}, func(p *policy) {
			p.MaxAttempts, p.JitterThousandths = 2, new(uint32(0))
		}},
		"the built-in defaults": {
			&policy{
				MaxAttempts: 5, FirstDelay: durationpb.New(time.Second), FactorThousandths: 2000, MaxDelay: durationpb.New(time.Hour),
				JitterThousandths: new(uint32(100)), MaxLost: 3, StrictMaxElapsed: new(false),
			},
			func(p *policy) {
				p.MaxAttempts, p.FirstDelay, p.FactorThousandths, p.MaxDelay = 5, durationpb.New(time.Second), 2000, durationpb.New(time.Hour)
				p.JitterThousandths, p.MaxLost, p.StrictMaxElapsed = new(uint32(100)), 3, new(false)
			},
		},
		"a delay above the queue's maximum": {&policy{FirstDelay: durationpb.New(2 * time.Hour)}, func(p *policy) {
			p.FirstDelay, p.MaxDelay = durationpb.New(2*time.Hour), durationpb.New(2*time.Hour)
		}},
	} {
		t.Run(name, func(t *testing.T) {
			s := newKeyScene(t, 1)
			s.create(&carillonv1.JobSpec{Id: "a", Schedule: in(time.Minute), Retry: c.own})
			s.setQueueRetry(queue)
			want, wantOwn := proto.CloneOf(queue), &policy{}
			c.want(want)
			if c.own != nil {
				wantOwn = c.own
			}
			if job := s.job("a"); !proto.Equal(job.Retry, want) || !proto.Equal(job.OwnRetry, wantOwn) {
				t.Errorf("the job has the policy %v and sets %v; want %v and %v", job.Retry, job.OwnRetry, want, wantOwn)
			}
			lease := s.startDueKeyed()
			must(s.finish(lease, &carillonv1.Failed{}))
			delay := s.execution(lease.ExecutionId).NextTime.AsTime().Sub(time.UnixMilli(s.b.now))
			if first := want.FirstDelay.AsDuration(); lease.MaxAttempts != want.MaxAttempts || delay < first/2 || delay > first*3/2 {
				t.Errorf("the worker saw %d attempts, and the retry is due in %v", lease.MaxAttempts, delay)
			}
		})
	}
}

func TestAQueuesRetryPolicyAppliesFromTheNextAttempt(t *testing.T) {
	s := newKeyScene(t, 1)
	lease := s.claimOne(&carillonv1.JobSpec{})
	id := lease.ExecutionId
	s.setQueueRetry(&carillonv1.RetryPolicy{MaxAttempts: 1})
	if got := s.execution(id).MaxAttempts; got != 20 {
		t.Errorf("the running attempt has a limit of %d", got)
	}
	must(s.finish(lease, &carillonv1.Failed{}))
	s.setQueueRetry(&carillonv1.RetryPolicy{MaxAttempts: 30})
	if e := s.execution(id); e.State != carillonv1.ExecutionState_EXECUTION_STATE_RETRYING || e.MaxAttempts != 30 {
		t.Fatalf("the waiting execution is %v", e)
	}
	var limitsSeen []uint32
	for lease = s.startDueKeyed(); lease != nil; lease = s.failAndRetry(lease) {
		if limitsSeen = append(limitsSeen, lease.MaxAttempts); lease.Attempt == 21 {
			s.setQueueRetry(nil) // attempt 22 is beyond the built-in limit, but attempt 21 has promised it
		}
	}
	if want := append(slices.Repeat([]uint32{30}, 20), 22); !slices.Equal(limitsSeen, want) {
		t.Errorf("the workers saw the limits %v, want %v", limitsSeen, want)
	}
	if e := s.execution(id); e.State != carillonv1.ExecutionState_EXECUTION_STATE_DEAD || e.Attempt != 22 || e.MaxAttempts != 22 {
		t.Errorf("the execution ended as %v", e)
	}
}

func TestADeadLetterKeepsTheReasonThatItsQueuesPolicyGaveIt(t *testing.T) {
	s := newKeyScene(t, 1)
	s.setQueueRetry(&carillonv1.RetryPolicy{MaxLost: 1})
	lease := s.claimOne(&carillonv1.JobSpec{})
	s.b.pass(60_000)
	s.setQueueRetry(nil)
	if e := s.execution(lease.ExecutionId); e.DeadReason != carillonv1.DeadReason_DEAD_REASON_POISONED {
		t.Errorf("the execution is %v", e)
	}
}

func TestAQueuesRetryPolicyDoesNotChangeReceipts(t *testing.T) {
	s := newKeyScene(t, 1)
	first := s.create(&carillonv1.JobSpec{Id: "a"})
	s.setQueueRetry(&carillonv1.RetryPolicy{MaxAttempts: 30})
	for _, retry := range []*carillonv1.RetryPolicy{nil, {MaxAttempts: 20}} {
		if again := s.create(&carillonv1.JobSpec{Id: "a", Retry: retry}); !proto.Equal(again, first) {
			t.Errorf("with %v, the retry got %v, want %v", retry, again, first)
		}
	}
}

func TestChangingAJobKeepsItOnItsQueuesRetryPolicy(t *testing.T) {
	s := newKeyScene(t, 1)
	s.setQueueRetry(&carillonv1.RetryPolicy{MaxAttempts: 20})
	for _, step := range []struct {
		own     *carillonv1.RetryPolicy
		outcome carillonv1.PutOutcome
		want    uint32
	}{
		{nil, carillonv1.PutOutcome_PUT_OUTCOME_CREATED, 20},
		{&carillonv1.RetryPolicy{MaxAttempts: 5}, carillonv1.PutOutcome_PUT_OUTCOME_CHANGED, 5},
		{&carillonv1.RetryPolicy{MaxAttempts: 5}, carillonv1.PutOutcome_PUT_OUTCOME_UNCHANGED, 5},
		{nil, carillonv1.PutOutcome_PUT_OUTCOME_CHANGED, 20},
	} {
		for _, isDryRun := range []bool{true, false} {
			res := must(s.PutJob(t.Context(), &carillonv1.PutJobRequest{
				Id: "a", Job: &carillonv1.JobSpec{Schedule: in(time.Hour), Retry: step.own}, ValidateOnly: isDryRun,
			}))
			if res.Outcome != step.outcome || res.Job.Retry.MaxAttempts != step.want {
				t.Errorf("a put of %v (dry run: %t) was %v with %v", step.own, isDryRun, res.Outcome, res.Job.Retry)
			}
		}
	}
	update := &carillonv1.UpdateJobRequest{
		Id: "a", IdempotencyKey: "k", Job: &carillonv1.JobPatch{Retry: &carillonv1.RetryPolicy{MaxLost: 9}},
		UpdateMask: &fieldmaskpb.FieldMask{Paths: []string{"retry.max_lost"}},
	}
	first := must(s.UpdateJob(t.Context(), update)).Job
	s.setQueueRetry(&carillonv1.RetryPolicy{MaxAttempts: 30})
	if again := must(s.UpdateJob(t.Context(), update)).Job; first.Retry.MaxAttempts != 20 || !proto.Equal(again, first) {
		t.Errorf("the update returned %v, and its retry %v", first.Retry, again.Retry)
	}
	if got := s.job("a").Retry; got.MaxAttempts != 30 || got.MaxLost != 9 {
		t.Errorf("after the update, the policy is %v", got)
	}
}

func TestAQueuesRetryPolicyHasTheLimitsOfAJobs(t *testing.T) {
	s := newScene(t, 1)
	create := func(retry *carillonv1.RetryPolicy) (*carillonv1.CreateQueueResponse, error) {
		return s.CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "q", Retry: retry}})
	}
	if _, err := create(&carillonv1.RetryPolicy{MaxAttempts: limits.MaxAttempts + 1}); err == nil || apierror.Item(err).Field != "queue.retry.max_attempts" {
		t.Errorf("too many attempts: %v", err)
	}
	for range 2 { // the second is a retry
		got := must(create(&carillonv1.RetryPolicy{MaxAttempts: limits.MaxAttempts, FirstDelay: durationpb.New(2 * time.Hour)})).Queue.Retry
		if got.MaxAttempts != limits.MaxAttempts || got.MaxDelay.AsDuration() != 2*time.Hour {
			t.Errorf("the policy is %v", got)
		}
	}
	if _, err := create(&carillonv1.RetryPolicy{MaxAttempts: 2}); err == nil {
		t.Error("a create with another policy was taken for a retry")
	}
}

func TestWithoutAQueuesPolicyAnOmittedRetryFieldEqualsItsDefault(t *testing.T) {
	s := newKeyScene(t, 1)
	put := func(id string, retry *carillonv1.RetryPolicy, isDryRun bool) *carillonv1.PutJobResponse {
		job := &carillonv1.JobSpec{Schedule: in(time.Hour), Retry: retry}
		return must(s.PutJob(t.Context(), &carillonv1.PutJobRequest{Id: id, Job: job, ValidateOnly: isDryRun}))
	}
	defaults := put("omitted", nil, false).Job.Retry
	put("given", defaults, false)
	for id, retry := range map[string]*carillonv1.RetryPolicy{"omitted": defaults, "given": nil} {
		for _, isDryRun := range []bool{true, false} {
			if res := put(id, retry, isDryRun); res.Outcome != carillonv1.PutOutcome_PUT_OUTCOME_UNCHANGED || res.Job.Version != 1 {
				t.Errorf("a put over %q (dry run: %t) was %v, at version %d", id, isDryRun, res.Outcome, res.Job.Version)
			}
		}
	}
	_, err := s.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: "given", Schedule: in(time.Hour), Payload: []byte("x")}})
	if fields := conflictFields(t, err); !slices.Equal(fields, []string{"payload"}) {
		t.Errorf("a create that differs only in its payload conflicts in %q", fields)
	}
	if warnings := s.warningsDuring(func(ctx context.Context) {
		must(s.UpdateJob(ctx, &carillonv1.UpdateJobRequest{Id: "given", Job: &carillonv1.JobPatch{Retry: &carillonv1.RetryPolicy{MaxLost: 9}}}))
	}); warnings != "" {
		t.Errorf("an update that reset no value warned: %s", warnings)
	}
}
