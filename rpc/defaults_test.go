package rpc

import (
	"slices"
	"strconv"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func specOf(text string) *carillonv1.JobSpec { return messageOf(&carillonv1.JobSpec{}, text) }

// sceneBeforeUpgrade returns a scene at the level of version 0.5.0.
func sceneBeforeUpgrade(t *testing.T) jobScene { return newJobScene(t, bound.SafeDefaultsLevel-1) }

func (s jobScene) upgrade() {
	s.b.shard(1).apply(s.b.now, &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: bound.SafeDefaultsLevel}})
}

func (s jobScene) wantRetry(id string, attempts uint32, maxDelay time.Duration) {
	s.t.Helper()
	if got := s.job(id).Retry; got.MaxAttempts != attempts || got.MaxDelay.AsDuration() != maxDelay {
		s.t.Errorf("job %s has the retry policy {%v}, want %d attempts and delays of up to %v", id, got, attempts, maxDelay)
	}
}

func (s jobScene) wantState(lease *carillonv1.Lease, want carillonv1.ExecutionState) {
	s.t.Helper()
	if e := s.execution(lease.ExecutionId); e.State != want {
		s.t.Errorf("the execution is {%v}, want the state %v", e, want)
	}
}

const (
	stateIsDead  = carillonv1.ExecutionState_EXECUTION_STATE_DEAD
	stateIsReady = carillonv1.ExecutionState_EXECUTION_STATE_READY
)

func TestAJobIsRetriedForOverAnHourByDefault(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	lease, began := s.claimOne(&carillonv1.JobSpec{}), s.b.now
	for lease.Attempt < 20 {
		must(s.finish(lease, &carillonv1.Failed{}))
		for waited := 0; waited < 660 && s.execution(lease.ExecutionId).State != stateIsReady; waited += 10 {
			s.b.pass(10_000)
		}
		lease = s.wantLeases(1)[0]
	}
	must(s.finish(lease, &carillonv1.Failed{}))
	s.wantState(lease, stateIsDead)
	if took := time.Duration(s.b.now-began) * time.Millisecond; took < 90*time.Minute || took > 2*time.Hour {
		t.Errorf("the attempts took %v", took)
	}
}

func TestARequestThatIsRetriedAcrossTheUpgradeGetsItsResult(t *testing.T) {
	for _, settings := range []string{
		`"priority": 1`, `"retry": {"maxAttempts": 5}`, `"retry": {"maxAttempts": 20, "maxDelay": "600s"}`,
		`"retry": {"firstDelay": "1800s"}`, `"retry": {"maxElapsed": "60s"}`,
		`"retry": {"maxElapsed": "60s", "strictMaxElapsed": true}`,
		`"steps": [{"name": "a", "retry": {"firstDelay": "2s"}}]`,
	} {
		s := sceneBeforeUpgrade(t)
		with := func(more string) *carillonv1.JobSpec { return specOf("{" + settings + more + "}") }
		const hourly = `, "schedule": {"every": {"interval": "3600s"}}, "overlap": "OVERLAP_SKIP"`
		send := func() (responses []proto.Message) {
			var items []*carillonv1.CreateJobRequest
			for i, more := range []string{"", `, "uniqueKey": "u"`, `, "debounceKey": "d"`, hourly, hourly + `, "strictOverlap": true`} {
				items = append(items, &carillonv1.CreateJobRequest{Job: with(more)})
				create := &carillonv1.CreateJobRequest{Job: with(more), IdempotencyKey: strconv.Itoa(i)}
				responses = append(responses, must(s.CreateJob(t.Context(), create)))
			}
			return append(responses,
				must(s.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{RequestId: "batch", Items: items})),
				must(s.PutJob(t.Context(), &carillonv1.PutJobRequest{Id: "put", Job: with(hourly), IdempotencyKey: "k"})))
		}
		first := send()
		s.upgrade()
		for i, again := range send() {
			if !proto.Equal(again, first[i]) {
				t.Errorf("with %s, request %d got {%v}, and its retry {%v}", settings, i, first[i], again)
			}
		}
	}
}

func TestARetriedCreateMaySpellOutADefaultButNotChangeIt(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(minutely(`"priority": 1`))
	s.add(minutely(`"priority": 1, "retry": {"maxAttempts": 20, "maxDelay": "600s"}`))
	for _, retry := range []string{`{"maxAttempts": 5}`, `{"maxDelay": "3600s"}`, `{"maxAttempts": 5, "maxDelay": "3600s"}`} {
		job := specOf(minutely(`"id": "j", "priority": 1, "retry": ` + retry))
		_, err := s.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: job})
		if fields := conflictFields(t, err); !slices.Equal(fields, []string{"retry"}) {
			t.Errorf("with %s, the conflict names %v", retry, fields)
		}
	}
}

func TestAStoredJobKeepsItsDefaultsThroughPutsAndUpdates(t *testing.T) {
	s := sceneBeforeUpgrade(t)
	job := minutely(`"overlap": "OVERLAP_SKIP", "retry": {"maxElapsed": "60s"}`)
	s.put("j", specOf(job))
	s.upgrade()
	if got := s.put("j", specOf(job)).Outcome; got != carillonv1.PutOutcome_PUT_OUTCOME_UNCHANGED {
		t.Errorf("a put of the same definition had the outcome %v", got)
	}
	changed := specOf(job)
	changed.Payload = []byte("new")
	plan := must(s.PutJob(t.Context(), &carillonv1.PutJobRequest{Id: "j", Job: changed, ValidateOnly: true})).Job
	stored := s.put("j", changed).Job
	if !proto.Equal(plan.Retry, stored.Retry) || plan.StrictOverlap || stored.StrictOverlap || stored.Retry.GetStrictMaxElapsed() {
		t.Errorf("the plan is {%v}, and the job {%v}", plan, stored)
	}
	s.wantRetry("j", 5, time.Hour)
	s.step(s.tryTrigger)
	s.step(s.tryTrigger)

	// A policy or a limit that is set now has today's meaning.
	s.change(`{"overlap": "OVERLAP_SKIP", "retry": {"maxElapsed": "120s"}}`)
	wantCode(t, s.tryTrigger(t.Context()), connect.CodeFailedPrecondition)
	if !s.job("j").Retry.GetStrictMaxElapsed() {
		t.Error("a new time limit is not strict")
	}
	s.wantRetry("j", 5, time.Hour)
	changed.Retry.MaxAttempts = 20
	s.put("j", changed)
	s.wantRetry("j", 20, time.Hour)

	s.put("new", specOf(job))
	s.wantRetry("new", 20, 10*time.Minute)
}

func TestAPutWithoutTheFormerOptionsLeavesAStoredJobStrict(t *testing.T) {
	s := sceneBeforeUpgrade(t)
	s.put("j", specOf(minutely(`"overlap": "OVERLAP_SKIP", "strictOverlap": true,
		"retry": {"maxElapsed": "60s", "strictMaxElapsed": true}`)))
	s.upgrade()
	got := s.put("j", specOf(minutely(`"overlap": "OVERLAP_SKIP", "retry": {"maxElapsed": "60s"}`)))
	if got.Outcome != carillonv1.PutOutcome_PUT_OUTCOME_UNCHANGED || !got.Job.StrictOverlap || !got.Job.Retry.GetStrictMaxElapsed() {
		t.Errorf("got {%v}", got)
	}
}

func TestAQueuesRetryPolicyGetsTheDefaultsOfItsTime(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	policy := &carillonv1.RetryPolicy{FirstDelay: durationpb.New(2 * time.Second)}
	s.setQueueRetry(policy)
	s.add(minutely(`"priority": 1`))
	s.wantRetry("j", 20, 10*time.Minute)

	must(s.b.PutQueue(t.Context(), &storagev1.QueueSettings{Name: "old", Retry: &storagev1.RetryPolicy{
		MaxAttempts: 5, FirstDelayMs: 2000, FactorThousandths: 2000, MaxDelayMs: 3_600_000, JitterThousandths: 100, MaxLost: 3,
	}}, 0))
	again := must(s.CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: &carillonv1.Queue{Name: "old", Retry: policy}}))
	if got := again.Queue.Retry.MaxAttempts; got != 5 {
		t.Errorf("a create that was retried across the upgrade returned %d attempts", got)
	}
}

func TestNoRetryStartsAfterTheTimeLimit(t *testing.T) {
	limit := &carillonv1.RetryPolicy{MaxElapsed: durationpb.New(time.Minute)}
	lenient := &carillonv1.RetryPolicy{MaxElapsed: limit.MaxElapsed, StrictMaxElapsed: new(false)}
	for name, c := range map[string]struct {
		job, queue *carillonv1.RetryPolicy
		starts     int
	}{
		"of the job":                        {limit, nil, 0},
		"of the queue":                      {nil, limit, 0},
		"of a job whose queue has a policy": {limit, &carillonv1.RetryPolicy{MaxLost: 2}, 0},
		"unless the job allows it":          {lenient, limit, 1},
		"unless the queue allows it":        {nil, lenient, 1},
	} {
		t.Run(name, func(t *testing.T) {
			s := newJobScene(t, bound.MaxLevel)
			s.setQueueRetry(c.queue)
			must(s.finish(s.claimOne(&carillonv1.JobSpec{Retry: c.job}), &carillonv1.Failed{}))
			s.b.pass(2000)
			s.minutes(60)
			s.wantLeases(c.starts)
		})
	}
}

func TestAnInterruptedOnlyAttemptIsADeadLetter(t *testing.T) {
	once := &carillonv1.RetryPolicy{MaxAttempts: 1}
	for name, c := range map[string]struct {
		job   *carillonv1.JobSpec
		queue *carillonv1.RetryPolicy
	}{
		"of a job":   {&carillonv1.JobSpec{Retry: once}, nil},
		"of a queue": {&carillonv1.JobSpec{}, once},
		"of a step":  {specOf(`{"retry": {"maxAttempts": 1}, "steps": [{"name": "a", "retry": {"firstDelay": "2s"}}]}`), nil},
	} {
		t.Run(name, func(t *testing.T) {
			s := newJobScene(t, bound.MaxLevel)
			s.setQueueRetry(c.queue)
			lease := s.claimOne(c.job)
			if !lease.AtMostOnce {
				t.Error("the lease does not ask its worker to report that it is unstarted")
			}
			must(s.finish(lease, &carillonv1.Released{Unstarted: true}))
			must(s.finish(s.wantLeases(1)[0], &carillonv1.Snoozed{Delay: durationpb.New(time.Second)}))
			s.minutes(1)
			lease = s.wantLeases(1)[0]
			must(s.finish(lease, &carillonv1.Released{}))
			s.wantState(lease, stateIsDead)
			shows(t, s.execution(lease.ExecutionId).Error, "only one attempt")
		})
	}
}

func TestAnInterruptedAttemptIsRepeatedIfTheJobHasMoreOrIsOlder(t *testing.T) {
	s := sceneBeforeUpgrade(t)
	older := s.claimOne(specOf(`{"retry": {"maxAttempts": 1}}`))
	s.upgrade()
	for _, lease := range []*carillonv1.Lease{older, s.claimOne(specOf(`{"retry": {"maxAttempts": 2}}`))} {
		must(s.finish(lease, &carillonv1.Released{}))
		s.wantState(lease, stateIsReady)
	}
}

func TestAStepKeepsTheRetrySettingsThatItDoesNotName(t *testing.T) {
	for _, c := range []struct {
		job, step       string
		attempts, delay uint32
	}{
		{`{"maxAttempts": 2}`, `{"firstDelay": "30s"}`, 2, 30},
		{`{"maxAttempts": 5}`, `{"firstDelay": "30s"}`, 5, 30},
		{`{"maxAttempts": 2, "firstDelay": "30s"}`, `{"maxAttempts": 5}`, 5, 30},
		{`{"firstDelay": "30s"}`, `{"firstDelay": "1s"}`, 20, 1},
		{`{"firstDelay": "7200s"}`, `{"maxLost": 1}`, 20, 7200},
	} {
		s := newJobScene(t, bound.MaxLevel)
		lease := s.claimOne(specOf(`{"retry": ` + c.job + `, "steps": [{"name": "a", "retry": ` + c.step + `}]}`))
		must(s.finish(lease, &carillonv1.Failed{}))
		s.b.pass(int64(c.delay) * 890)
		s.wantLeases(0)
		s.b.pass(int64(c.delay) * 220)
		if got := s.wantLeases(1)[0].MaxAttempts; got != c.attempts {
			t.Errorf("with %s in the job and %s in the step, it has %d attempts, want %d", c.job, c.step, got, c.attempts)
		}
	}
}

func TestADeadLetterStaysUntilItIsPurgedUnlessItsQueueHasARetention(t *testing.T) {
	s := sceneBeforeUpgrade(t)
	const day = 24 * time.Hour
	die := func() *carillonv1.Lease {
		lease := s.claimOne(&carillonv1.JobSpec{Payload: make([]byte, 5000)})
		must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
		return lease
	}
	older := die()
	s.upgrade()
	kept := []*carillonv1.Lease{older, die()}
	s.passAndSweep(31 * day)
	queue := &carillonv1.Queue{Name: "default", DeadRetention: durationpb.New(30 * day)}
	must(s.CreateQueue(t.Context(), &carillonv1.CreateQueueRequest{Queue: queue}))
	expired := die()
	s.passAndSweep(1000 * day)
	_, err := s.GetExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: expired.ExecutionId})
	wantCode(t, err, connect.CodeNotFound)
	for _, lease := range kept {
		if got := s.requeueAndClaim(lease); len(got.Payload) != 5000 {
			t.Errorf("the requeued dead letter has a payload of %d bytes", len(got.Payload))
		}
	}
}
