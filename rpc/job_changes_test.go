package rpc

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/fsm"
	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/check"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
)

// jobScene is a scene about the job "j". It checks the state machine's invariants after every step.
type jobScene struct{ *scene }

func newJobScene(t *testing.T, level uint32) jobScene {
	b := newFakeBackend(1)
	sh := b.shard(1)
	sh.state = memoryState{}
	sh.machine = fsm.Open(sh.id, sh.state)
	sh.apply(b.now, &storagev1.Command{LeaderStart: &storagev1.LeaderStart{Term: 1, Store: "store"}})
	sh.apply(b.now, &storagev1.Command{RaiseLevel: &storagev1.RaiseLevel{Level: level}})
	s := jobScene{&scene{testServer: newTestServer(t, b), t: t, b: b}}
	t.Cleanup(s.verify)
	return s
}

func (s jobScene) verify() {
	s.t.Helper()
	check.Shard(s.b.shard(1).state, func(v check.Violation) { s.t.Error(v) })
}

func messageOf[M proto.Message](m M, text string) M {
	return must(m, protojson.Unmarshal([]byte(text), m))
}

// step makes a call that must succeed, and returns its warnings.
func (s jobScene) step(do func(context.Context) error) string {
	s.t.Helper()
	var err error
	warnings := s.warningsDuring(func(ctx context.Context) { err = do(ctx) })
	if err != nil {
		s.t.Fatal(err)
	}
	s.verify()
	return warnings
}

func (s jobScene) add(spec string) string {
	s.t.Helper()
	job := messageOf(&carillonv1.JobSpec{}, spec)
	job.Id = "j"
	return s.step(func(ctx context.Context) error {
		_, err := s.CreateJob(ctx, &carillonv1.CreateJobRequest{Job: job})
		return err
	})
}

func updateOfJ(patch string, mask ...string) *carillonv1.UpdateJobRequest {
	return &carillonv1.UpdateJobRequest{Id: "j", Job: messageOf(&carillonv1.JobPatch{}, patch), UpdateMask: &fieldmaskpb.FieldMask{Paths: mask}}
}

func (s jobScene) tryChange(patch string, mask ...string) error {
	_, err := s.UpdateJob(s.t.Context(), updateOfJ(patch, mask...))
	return err
}

func (s jobScene) change(patch string, mask ...string) string {
	s.t.Helper()
	return s.step(func(ctx context.Context) error {
		_, err := s.UpdateJob(ctx, updateOfJ(patch, mask...))
		return err
	})
}

func (s jobScene) define(spec string) (res *carillonv1.PutJobResponse, warnings string) {
	s.t.Helper()
	warnings = s.step(func(ctx context.Context) (err error) {
		res, err = s.PutJob(ctx, &carillonv1.PutJobRequest{Id: "j", Job: messageOf(&carillonv1.JobSpec{}, spec)})
		return err
	})
	return res, warnings
}

func (s jobScene) tryTrigger(ctx context.Context) error {
	_, err := s.TriggerJob(ctx, &carillonv1.TriggerJobRequest{Id: "j"})
	return err
}

func (s jobScene) remove() { must(s.DeleteJob(s.t.Context(), &carillonv1.DeleteJobRequest{Id: "j"})) }

// minutes lets n minutes pass, one at a time.
func (s jobScene) minutes(n int) {
	for range n {
		s.b.pass(60_000)
	}
}

// wantLeases claims from the default queue and expects n leases.
func (s jobScene) wantLeases(n int) []*carillonv1.Lease {
	s.t.Helper()
	leases := s.claimAll()
	if s.verify(); len(leases) != n {
		s.t.Fatalf("claimed %d executions, want %d", len(leases), n)
	}
	return leases
}

// wantWarning expects warnings that contain all the parts, or none if there are no parts.
func (s jobScene) wantWarning(got string, parts ...string) {
	s.t.Helper()
	if len(parts) == 0 && got != "" {
		s.t.Errorf("unexpected warning: %s", got)
	}
	for _, part := range parts {
		if !strings.Contains(got, part) {
			s.t.Errorf("%q is not in the warnings %q", part, got)
		}
	}
}

func TestADueOneShotCanBeChangedUntilItStarts(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(`{"queue": "typo", "startDeadline": "3600s"}`)
	s.minutes(1)
	payload := bytes.Repeat([]byte("x"), 3000)
	req := updateOfJ(`{"queue": "default", "priority": 9}`)
	req.Job.Payload = payload
	if job := must(s.UpdateJob(t.Context(), req)).Job; job.Queue != limits.DefaultName || job.State != carillonv1.JobState_JOB_STATE_EXHAUSTED {
		t.Errorf("got %v", job)
	}
	s.change(`{"contentType": "text/plain"}`)
	if job := s.job("j"); job.GetPriority() != 9 || !bytes.Equal(job.Payload, payload) {
		t.Errorf("got priority %d and a payload of %d bytes", job.GetPriority(), len(job.Payload))
	}
	wantCode(t, s.tryChange(`{"schedule": {"delay": "60s"}}`), connect.CodeFailedPrecondition)
	lease := s.wantLeases(1)[0]
	if !bytes.Equal(lease.Payload, payload) || lease.ContentType != "text/plain" {
		t.Errorf("the worker got %d bytes of %s", len(lease.Payload), lease.ContentType)
	}
	wantCode(t, s.tryChange(`{"priority": 1}`), connect.CodeFailedPrecondition)
	must(s.finish(lease, &carillonv1.Released{}))
	wantCode(t, s.tryChange(`{"priority": 1}`), connect.CodeFailedPrecondition)
}

func TestAChangedOneShotStaysHeldUntilItIsResumed(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(`{"startDeadline": "3600s"}`)
	s.minutes(1)
	s.change(`{"state": "JOB_STATE_PAUSED"}`)
	s.wantLeases(0)
	s.change(`{"priority": 8, "fairnessKey": "k"}`)
	s.wantLeases(0)
	s.change(`{"state": "JOB_STATE_ACTIVE", "payload": "bmV3"}`)
	if got := s.wantLeases(1)[0].Payload; string(got) != "new" {
		t.Errorf("the worker got %q", got)
	}
}

func TestPutChangesADueOneShotAndReportsAFinishedOne(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.define(`{"queue": "typo"}`)
	s.minutes(1)
	plan := must(s.PutJob(t.Context(), &carillonv1.PutJobRequest{Id: "j", Job: &carillonv1.JobSpec{}, ValidateOnly: true}))
	if res, _ := s.define(`{}`); res.Outcome != changed || plan.Outcome != changed {
		t.Errorf("the put is %v, planned %v", res.Outcome, plan.Outcome)
	}
	_, warnings := s.define(`{}`)
	s.wantWarning(warnings)
	must(s.finish(s.wantLeases(1)[0], &carillonv1.Succeeded{}))
	res, warnings := s.define(`{}`)
	if s.wantWarning(warnings, "job_finished"); res.Outcome != unchanged || res.Job.State != carillonv1.JobState_JOB_STATE_EXHAUSTED {
		t.Errorf("got %v", res)
	}
}

const nightlyInBerlin = `{
	"schedule": {"cron": {"lines": ["0 2 * * *"], "zone": "Europe/Berlin"}, "spread": "60s"},
	"retry": {"maxAttempts": 3, "firstDelay": "30s", "maxDelay": "600s"}, "labels": {"a": "1", "app.io/b": "2"}}`

func TestANestedMaskChangesOnlyWhatItNames(t *testing.T) {
	for _, level := range []uint32{bound.BaseLevel, bound.MaxLevel} {
		s := newJobScene(t, level)
		s.add(nightlyInBerlin)
		want := s.job("j")
		want.Retry.MaxAttempts, want.Schedule.GetCron().Lines, want.Labels = 10, []string{"0 3 * * *"}, map[string]string{"a": "1", "c": "3"}
		s.wantWarning(s.change(`{
			"retry": {"maxAttempts": 10, "firstDelay": "1s"}, "schedule": {"cron": {"lines": ["0 3 * * ? *"], "dialect": "CRON_DIALECT_EVENTBRIDGE"}},
			"labels": {"c": "3", "d": "not named"}}`, "retry.maxAttempts", "schedule.cron.lines", "labels.c", "labels.app.io/b"))
		got := s.job("j")
		if !proto.Equal(got.Retry, want.Retry) || !proto.Equal(got.Schedule, want.Schedule) || fmt.Sprint(got.Labels) != fmt.Sprint(want.Labels) {
			t.Errorf("at level %d, got %v, want %v", level, got, want)
		}
	}
}

func TestANestedMaskKeepsTheAnchorAndRaisesADefaultMaxDelay(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(`{"schedule": {"every": {"interval": "60s", "anchor": "2020-01-01T00:00:07Z", "start": "2021-01-01T00:00:00Z"}}}`)
	s.change(`{"schedule": {"every": {"interval": "120s"}}, "retry": {"firstDelay": "21600s"}}`, "schedule.every.interval", "retry.first_delay")
	job := s.job("j")
	if e := job.Schedule.GetEvery(); e.Interval.Seconds != 120 || e.Anchor.AsTime().Second() != 7 || job.Retry.MaxDelay.AsDuration() != 6*time.Hour {
		t.Errorf("got %v", job)
	}
}

func TestANestedUpdateKeepsAConcurrentChange(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(nightlyInBerlin)
	s.b.fail = func(_ uint32, cmd *storagev1.Command) error {
		s.b.fail = nil
		other := &storagev1.UpdateJob{Tenant: limits.DefaultName, JobId: "j", Fields: []string{"retry"}, Template: cmd.UpdateJob.Template.CloneVT()}
		other.Template.Retry.MaxAttempts, other.Template.Retry.MaxLost = 3, 7
		s.b.shard(1).apply(s.b.now, &storagev1.Command{UpdateJob: other})
		return nil
	}
	s.change(`{"retry": {"maxAttempts": 10}}`, "retry.max_attempts")
	if r := s.job("j").Retry; r.MaxAttempts != 10 || r.MaxLost != 7 {
		t.Errorf("got %v", r)
	}
	stale := updateOfJ(`{}`, "retry.max_lost")
	stale.ExpectedVersion = 1
	_, err := s.UpdateJob(t.Context(), stale)
	wantCode(t, err, connect.CodeAborted)
}

func TestARetryOfANestedUpdateGetsItsFirstResult(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(nightlyInBerlin)
	try := func(zone string) (*carillonv1.UpdateJobResponse, error) {
		req := updateOfJ(`{"schedule": {"cron": {"zone": "`+zone+`"}}}`, "schedule.cron.zone")
		req.IdempotencyKey = "k"
		return s.UpdateJob(t.Context(), req)
	}
	first := must(try("Asia/Tokyo"))
	_, err := try("Asia/Seoul")
	wantCode(t, err, connect.CodeAlreadyExists)
	for _, interfere := range []func(){func() { s.change(`{"schedule": {"every": {"interval": "60s"}}}`) }, s.remove} {
		interfere()
		if again := must(try("Asia/Tokyo")); !proto.Equal(first, again) {
			t.Errorf("got %v, then %v", first, again)
		}
	}
}

func TestMasksAcceptJSONNames(t *testing.T) {
	a := newAPI(t, newFakeBackend(1), Options{})
	a.json(a.do("POST", "/v1/jobs", `{"id": "j", "schedule": {"delay": "60s"}, "startDeadline": "60s"}`))
	a.json(a.do("POST", "/v1/queues", `{"name": "q", "deadRetention": "86400s"}`))
	a.json(a.do("POST", "/v1/tenants", `{"name": "t", "paused": true, "pauseReason": "why"}`))
	for path, field := range map[string]string{"jobs/j": "startDeadline", "queues/q": "deadRetention", "tenants/t": "pauseReason"} {
		a.want(a.do("GET", "/v1/"+path, ""), http.StatusOK, field)
		if ans := a.do("PATCH", "/v1/"+path+"?updateMask="+field, `{}`); ans.status != http.StatusOK || strings.Contains(ans.body, field) {
			t.Errorf("%s: got %d %s", path, ans.status, ans.body)
		}
	}
	a.want(a.do("PATCH", "/v1/queues/q?updateMask=retention.seconds", `{}`), http.StatusBadRequest, "as a whole")
}

func TestBadMasksAreExplained(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(nightlyInBerlin)
	for _, path := range []string{"retry.colour", "retry.", "labels.", "lease.seconds", "priority.x", "", "schedule.cron.dialect"} {
		wantViolation(t, s.tryChange(`{}`, path), "update_mask")
	}
	wantViolation(t, s.tryChange(`{}`, "schedule.cron.lines"), "job.schedule.cron.lines")
	var paths []string
	for i := range limits.MaxMaskPaths + 1 {
		paths = append(paths, fmt.Sprint("labels.", i))
	}
	s.change(`{}`, paths[:limits.MaxMaskPaths]...)
	wantViolation(t, s.tryChange(`{}`, paths...), "update_mask")
}

// minutely returns a job that fires every minute, with further fields.
func minutely(fields string) string {
	return `{"schedule": {"every": {"interval": "60s"}}, "lease": "86400s", ` + fields + `}`
}

func TestUnstartedExecutionsFollowACorrectedQueue(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(minutely(`"queue": "typo", "overlap": "OVERLAP_SKIP", "startDeadline": "86400s"`))
	s.minutes(3)
	s.wantWarning(s.change(`{"queue": "default"}`))
	must(s.finish(s.wantLeases(1)[0], &carillonv1.Succeeded{}))
	s.minutes(1)
	s.wantLeases(1)
}

func TestAnExecutionThatAnOldReleaseLeftInItsQueueIsSaidToBlockTheJob(t *testing.T) {
	s := newJobScene(t, 1)
	s.add(minutely(`"queue": "typo", "overlap": "OVERLAP_SKIP"`))
	s.minutes(3)
	s.wantWarning(s.change(`{"queue": "other"}`), "job_blocked", `queue "typo"`, s.job("j").LastRun.ExecutionId)
	_, warnings := s.define(minutely(`"overlap": "OVERLAP_SKIP"`))
	s.wantWarning(warnings, "job_blocked")
}

func TestAtLevel3ExecutionsBeyondTheLimitStayBehindWithAWarning(t *testing.T) {
	for extra, warning := range [][]string{nil, {"executions_not_moved", `queue "typo"`}} {
		s := newJobScene(t, 3)
		s.add(minutely(`"queue": "typo"`))
		for s.job("j").Runs < uint64(bound.MaxMovedExecutions+extra) {
			s.minutes(1)
		}
		s.wantWarning(s.change(`{"queue": "default"}`), warning...)
		s.wantLeases(bound.MaxMovedExecutions)
	}
}

func TestTriggeringAPausedJobWarns(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(nightlyInBerlin)
	s.wantWarning(s.step(s.tryTrigger))
	s.change(`{"state": "JOB_STATE_PAUSED"}`)
	s.wantWarning(s.step(s.tryTrigger), "job_paused", "resumed")
	s.change(`{"state": "JOB_STATE_ACTIVE"}`)
	for name, cmd := range map[string]*storagev1.Command{
		"queue:default":  {PutQueue: &storagev1.QueueSettings{Name: limits.DefaultName, Version: 1, Paused: true}},
		"tenant:default": {PutTenant: &storagev1.TenantSettings{Name: limits.DefaultName, Version: 1, Paused: true}},
		"rule:all":       {PutPauseRule: &storagev1.PauseRule{Id: "all", Version: 1}},
	} {
		s.b.shard(1).apply(s.b.now, cmd)
		s.wantWarning(s.step(s.tryTrigger), "job_paused", name)
	}
}

func TestAOneShotJobCannotBeTriggeredBeforeItHasRun(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(`{"schedule": {"delay": "3600s"}}`)
	for _, state := range []string{"JOB_STATE_PAUSED", "JOB_STATE_ACTIVE"} {
		s.change(`{"state": "` + state + `"}`)
		err := s.tryTrigger(t.Context())
		if wantCode(t, err, connect.CodeFailedPrecondition); !strings.Contains(err.Error(), "--in 0s") {
			t.Errorf("the error does not say how to run the job early: %v", err)
		}
	}
	s.change(`{"schedule": {"delay": "0s"}}`)
	s.minutes(1)
	must(s.finish(s.wantLeases(1)[0], &carillonv1.Succeeded{}))
	s.wantWarning(s.step(s.tryTrigger))
}

func TestATriggerOfAWaitingJobThatAnEarlierReleaseAcceptedGetsItsResult(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(`{"schedule": {"delay": "3600s"}}`)
	earlier := &storagev1.TriggerJob{Tenant: limits.DefaultName, JobId: "j", Discriminator: "k"}
	earlier.Hash = propose.HashOf("trigger", earlier)
	s.b.shard(1).apply(s.b.now, &storagev1.Command{TriggerJob: earlier})
	must(s.TriggerJob(t.Context(), &carillonv1.TriggerJobRequest{Id: "j", IdempotencyKey: "k"}))
	s.wantLeases(1)
}

func TestTheOverlapPolicyCoversTriggersInBothDirections(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(minutely(`"overlap": "OVERLAP_SKIP", "pauseAfterFailures": 1, "retry": {"maxAttempts": 1}`))
	s.minutes(1)
	scheduled := s.wantLeases(1)[0]
	wantCode(t, s.tryTrigger(t.Context()), connect.CodeFailedPrecondition)
	must(s.finish(scheduled, &carillonv1.Succeeded{}))
	s.wantWarning(s.step(s.tryTrigger))
	manual := s.wantLeases(1)[0]
	wantCode(t, s.tryTrigger(t.Context()), connect.CodeFailedPrecondition)
	s.minutes(2)
	s.wantLeases(0)
	must(s.finish(manual, &carillonv1.Failed{Error: "a trigger's failure does not pause the job"}))
	s.minutes(1)
	s.wantLeases(1)
}

func TestTheOverlapPolicyWaitsForTheRunOfADeletedJob(t *testing.T) {
	const strict = `"overlap": "OVERLAP_QUEUE_ONE"`
	for name, recreate := range map[string]func(jobScene){
		"create":       func(s jobScene) { s.add(minutely(strict)) },
		"create twice": func(s jobScene) { s.add(minutely(strict)); s.remove(); s.add(minutely(strict)) },
		"update": func(s jobScene) {
			s.add(minutely(`"overlap": "OVERLAP_ALLOW"`))
			s.change(`{` + strict + `}`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newJobScene(t, bound.MaxLevel)
			s.add(minutely(`"priority": 1`))
			s.minutes(1)
			old := s.claimAll()
			s.remove()
			recreate(s)
			s.minutes(2)
			s.wantLeases(0)
			for _, lease := range old {
				must(s.finish(lease, &carillonv1.Released{}))
			}
			s.wantLeases(1)
		})
	}
}

func TestANewOverlapPolicyAdoptsTriggersThatShareATime(t *testing.T) {
	s := newJobScene(t, bound.MaxLevel)
	s.add(`{"schedule": {"every": {"interval": "60s"}}}`)
	s.step(s.tryTrigger)
	s.step(s.tryTrigger)
	s.change(`{"overlap": "OVERLAP_SKIP"}`)
	for _, lease := range s.wantLeases(2) {
		wantCode(t, s.tryTrigger(t.Context()), connect.CodeFailedPrecondition)
		must(s.finish(lease, &carillonv1.Succeeded{}))
		s.verify()
	}
	s.step(s.tryTrigger)
}
