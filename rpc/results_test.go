package rpc

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/proto/carillon/v1/carillonv1connect"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
	"github.com/carillon-scheduler/carillon/shard"
	"github.com/carillon-scheduler/carillon/shard/eventlog"
)

// These times are those of package eventlog.
const (
	watchInterval       = 50 * time.Millisecond
	quorumCheckInterval = 200 * time.Millisecond
	rereadDelay         = 250 * time.Millisecond
	maxWatchOutage      = 5 * time.Second
)

// watchedBackend counts the reads of a fakeBackend, and can lose its quorum.
type watchedBackend struct {
	*fakeBackend
	views    atomic.Int64
	noQuorum atomic.Bool
}

func (b *watchedBackend) View(ctx context.Context, shardID uint32, stale bool, fn func(rows.Reader) error) error {
	b.views.Add(1)
	if !stale && b.noQuorum.Load() {
		return &shard.Unavailable{Reason: "no leader"}
	}
	return b.fakeBackend.View(ctx, shardID, stale, fn)
}

// waitScene is a scene in which calls wait in the background. It must be used in a synctest bubble.
type waitScene struct {
	*scene
	watched  *watchedBackend
	stopping chan struct{}
	growth   eventlog.Growth
}

// inWaitScene runs test in a bubble.
func inWaitScene(t *testing.T, test func(*testing.T, *waitScene)) {
	synctest.Test(t, func(t *testing.T) {
		s := &waitScene{watched: &watchedBackend{fakeBackend: newFakeBackend(1)}, stopping: make(chan struct{})}
		h := must(assembleOn(s.watched, Options{Logger: testLogger(t), Stopping: s.stopping, Growth: &s.growth}))
		s.scene = &scene{testServer: withHandlers(h), t: t, b: s.watched.fakeBackend}
		test(t, s)
	})
}

// waited is the outcome of a wait.
type waited struct {
	execution *carillonv1.Execution
	finished  bool
	err       error
}

func (s *waitScene) startJobWait(ctx context.Context, id string) <-chan waited {
	done := make(chan waited, 1)
	go func() {
		res, err := s.services.activity.WaitJob(ctx, &carillonv1.WaitJobRequest{Id: id})
		done <- waited{res.GetExecution(), res.GetFinished(), err}
	}()
	return done
}

func (s *waitScene) waitForJob(id string) <-chan waited {
	defer synctest.Wait()
	return s.startJobWait(s.t.Context(), id)
}

func (s *waitScene) waitForExecution(id string) <-chan waited {
	defer synctest.Wait()
	done := make(chan waited, 1)
	go func() {
		res, err := s.GetExecution(s.t.Context(), &carillonv1.GetExecutionRequest{Id: id, Wait: durationpb.New(validate.DefaultResultWait)})
		done <- waited{res.GetExecution(), res.GetExecution().GetState() >= carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED, err}
	}()
	return done
}

// outcome returns the outcome of a wait that must end at the next read of the event log.
func (s *waitScene) outcome(done <-chan waited) waited {
	s.t.Helper()
	select {
	case w := <-done:
		return w
	case <-time.After(2 * watchInterval):
		s.t.Fatal("the wait has not ended")
		return waited{}
	}
}

func (s *waitScene) wantEnd(done <-chan waited, state carillonv1.ExecutionState) *carillonv1.Execution {
	s.t.Helper()
	w := s.outcome(done)
	if w.err != nil || !w.finished || w.execution.GetState() != state {
		s.t.Fatalf("the wait ended with %+v, want %v", w, state)
	}
	return w.execution
}

func (s *waitScene) wantWaiting(waits ...<-chan waited) {
	s.t.Helper()
	time.Sleep(time.Second)
	for _, done := range waits {
		if len(done) > 0 {
			s.t.Fatalf("the wait ended with %+v", <-done)
		}
	}
}

func (s *scene) onlyExecutionID(job string) string {
	return must(s.ListExecutions(s.t.Context(), &carillonv1.ListExecutionsRequest{JobId: job})).Executions[0].Id
}

func TestAWaitEndsWithTheResultAfterRetries(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		lease := s.claimOne(&carillonv1.JobSpec{Id: "a"})
		job, execution := s.waitForJob("a"), s.waitForExecution(lease.ExecutionId)
		must(s.finish(lease, &carillonv1.Failed{Error: "first"}))
		s.wantWaiting(job, execution)
		s.b.pass(5000)
		must(s.finish(s.claimAll()[0], &carillonv1.Succeeded{Result: []byte("done")}))
		for _, done := range []<-chan waited{job, execution, s.waitForJob("a")} {
			if e := s.wantEnd(done, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED); string(e.Result) != "done" {
				t.Errorf("the result is %q", e.Result)
			}
		}
	})
}

func TestAWaitEndsInEveryFinalState(t *testing.T) {
	for state, test := range map[carillonv1.ExecutionState]struct {
		spec *carillonv1.JobSpec
		end  func(*waitScene)
	}{
		carillonv1.ExecutionState_EXECUTION_STATE_DEAD: {&carillonv1.JobSpec{}, func(s *waitScene) {
			s.b.pass(1000)
			must(s.finish(s.claimAll()[0], &carillonv1.Failed{NonRetryable: true}))
		}},
		carillonv1.ExecutionState_EXECUTION_STATE_CANCELLED: {&carillonv1.JobSpec{}, func(s *waitScene) {
			must(s.DeleteJob(s.t.Context(), &carillonv1.DeleteJobRequest{Id: "a"}))
		}},
		carillonv1.ExecutionState_EXECUTION_STATE_EXPIRED: {
			&carillonv1.JobSpec{StartDeadline: durationpb.New(time.Second)}, func(s *waitScene) { s.b.pass(5000) },
		},
		carillonv1.ExecutionState_EXECUTION_STATE_SKIPPED: {
			&carillonv1.JobSpec{CatchUp: carillonv1.CatchUp_CATCH_UP_NONE}, func(s *waitScene) { s.b.pass(3_600_000) },
		},
	} {
		inWaitScene(t, func(_ *testing.T, s *waitScene) {
			test.spec.Id, test.spec.Schedule = "a", in(time.Second)
			s.create(test.spec)
			job, execution := s.waitForJob("a"), s.waitForExecution(s.onlyExecutionID("a"))
			test.end(s)
			s.wantEnd(job, state)
			s.wantEnd(execution, state)
			s.wantEnd(s.waitForJob("a"), state)
		})
	}
}

func TestAWaitEndsWhenADeleteLeavesTheExecutionInItsQueue(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.create(&carillonv1.JobSpec{Id: "a", Schedule: in(time.Second)})
		s.b.pass(1000)
		job, execution := s.waitForJob("a"), s.waitForExecution(s.onlyExecutionID("a"))
		// A delete has no hint for an execution that became ready after the search, or that is deep in a backlog.
		must(s.b.Do(t.Context(), 1, &storagev1.Command{DeleteJob: &storagev1.DeleteJob{Tenant: limits.DefaultName, JobId: "a"}}))
		for _, done := range []<-chan waited{job, execution, s.waitForJob("a")} {
			s.wantEnd(done, carillonv1.ExecutionState_EXECUTION_STATE_CANCELLED)
		}
	})
}

func TestAWaitThatRunsOutReturnsTheCurrentState(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.create(&carillonv1.JobSpec{Id: "a", Schedule: in(time.Second)})
		began, done := time.Now(), s.waitForJob("a")
		s.b.pass(1000)
		w := <-done
		if w.err != nil || w.finished || w.execution.State != carillonv1.ExecutionState_EXECUTION_STATE_READY || time.Since(began) != validate.DefaultResultWait {
			t.Errorf("after %s the wait ended with %+v", time.Since(began), w)
		}
	})
}

func TestAWaitContinuesWhileTheJobIsPausedOrRescheduled(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.create(&carillonv1.JobSpec{Id: "a", Schedule: in(time.Hour)})
		job, execution := s.waitForJob("a"), s.waitForExecution(s.onlyExecutionID("a"))
		must(s.PauseJob(t.Context(), &carillonv1.PauseJobRequest{Id: "a"}))
		s.wantWaiting(job, execution)
		if res := must(s.services.activity.WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: "a", Wait: durationpb.New(0)})); res.Execution != nil {
			t.Errorf("a paused job has %v", res)
		}
		must(s.ResumeJob(t.Context(), &carillonv1.ResumeJobRequest{Id: "a"}))
		s.wantWaiting(job, execution)
		must(s.UpdateJob(t.Context(), &carillonv1.UpdateJobRequest{Id: "a", Job: &carillonv1.JobPatch{Schedule: in(time.Second)}}))
		err := s.outcome(execution).err
		wantCode(t, err, connect.CodeNotFound)
		shows(t, err.Error(), s.onlyExecutionID("a"))
		s.wantWaiting(job)
		s.b.pass(1000)
		must(s.finish(s.claimAll()[0], &carillonv1.Succeeded{}))
		s.wantEnd(job, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
	})
}

func TestAWaitDoesNotFollowANewJobWithTheSameID(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.create(&carillonv1.JobSpec{Id: "a", Schedule: in(time.Hour)})
		done := s.waitForJob("a")
		must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "a"}))
		must(s.finish(s.claimOne(&carillonv1.JobSpec{Id: "a"}), &carillonv1.Succeeded{}))
		s.wantEnd(done, carillonv1.ExecutionState_EXECUTION_STATE_CANCELLED)
	})
}

func TestCallsWithAnIncarnationDoNotReachALaterJobWithTheID(t *testing.T) {
	s := newKeyScene(t, 1)
	first := s.create(&carillonv1.JobSpec{Id: "a", Schedule: in(time.Hour)}).Incarnation
	must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "a", Incarnation: first}))
	second := s.create(&carillonv1.JobSpec{Id: "a", Schedule: in(time.Hour)}).Incarnation
	for _, incarnation := range []uint64{first, second} {
		poll := &carillonv1.WaitJobRequest{Id: "a", Incarnation: incarnation, Wait: durationpb.New(0)}
		_, waitErr := s.services.activity.WaitJob(t.Context(), poll)
		_, signalErr := s.SignalJob(t.Context(), &carillonv1.SignalJobRequest{Id: "a", Incarnation: incarnation, Name: "go"})
		_, deleteErr := s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "a", Incarnation: incarnation})
		for name, err := range map[string]error{"wait": waitErr, "signal": signalErr, "delete": deleteErr} {
			isRefused := err != nil && strings.Contains(err.Error(), "another job now has its id")
			if isRefused != (incarnation == first) || !isRefused && err != nil {
				t.Errorf("the %s with incarnation %d of %d: %v", name, incarnation, second, err)
			}
		}
	}
}

func TestWaitJobRefusesMissingAndRecurringJobs(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.create(&carillonv1.JobSpec{Id: "hourly", Schedule: every(&carillonv1.Every{Interval: durationpb.New(time.Hour)})})
		wantCode(t, s.outcome(s.waitForJob("hourly")).err, connect.CodeFailedPrecondition)
		wantCode(t, s.outcome(s.waitForJob("missing")).err, connect.CodeNotFound)
		wantCode(t, s.outcome(s.waitForJob("")).err, connect.CodeInvalidArgument)
	})
}

func TestResultWaitIsAtMostAMinute(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		id := s.claimOne(&carillonv1.JobSpec{Id: "a"}).ExecutionId
		for wait, isValid := range map[time.Duration]bool{-time.Millisecond: false, 0: true, limits.MaxWait: true, limits.MaxWait + time.Millisecond: false} {
			_, jobErr := s.services.activity.WaitJob(t.Context(), &carillonv1.WaitJobRequest{Id: "a", Wait: durationpb.New(wait)})
			_, executionErr := s.GetExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: id, Wait: durationpb.New(wait)})
			if (jobErr == nil) != isValid || (executionErr == nil) != isValid {
				t.Errorf("a wait of %s: %v, %v", wait, jobErr, executionErr)
			}
		}
	})
}

func TestAWaitNoticesAResultWhoseEventWasTrimmed(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		lease := s.claimOne(&carillonv1.JobSpec{Id: "a"})
		done := s.waitForJob("a")
		must(s.finish(lease, &carillonv1.Succeeded{}))
		must(s.b.Do(t.Context(), 1, &storagev1.Command{Housekeep: &storagev1.Housekeep{TrimEventsBelow: 1000}}))
		s.wantEnd(done, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
	})
}

func TestWaitersShareOneReaderThatStopsWithThem(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		ctx, cancel := context.WithCancel(t.Context())
		var others []<-chan waited
		for i := range 50 {
			s.create(&carillonv1.JobSpec{Id: fmt.Sprint("other", i), Schedule: in(time.Hour)})
			others = append(others, s.startJobWait(ctx, fmt.Sprint("other", i)))
		}
		lease := s.claimOne(&carillonv1.JobSpec{Id: "a"})
		last := s.waitForJob("a")
		s.wantWaiting(others...) // by now each has read its state, and perhaps been woken by the creation of its own job
		s.watched.views.Store(0)
		must(s.finish(s.claimOne(&carillonv1.JobSpec{Id: "unrelated"}), &carillonv1.Succeeded{}))
		s.wantWaiting(others...)
		if got, most := s.watched.views.Load(), int64(time.Second/watchInterval)+5; got > most {
			t.Errorf("51 waiters read the shard %d times in a second, want at most %d", got, most)
		}
		cancel()
		for _, done := range others {
			wantCode(t, s.outcome(done).err, connect.CodeCanceled)
		}
		must(s.finish(lease, &carillonv1.Succeeded{}))
		s.wantEnd(last, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
		s.watched.views.Store(0)
		if time.Sleep(time.Minute); s.watched.views.Load() != 0 {
			t.Error("the shard is read without waiters")
		}
	})
}

func TestAQuickResultIsSeenEarlyAndWithoutASecondQuorumRead(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.create(&carillonv1.JobSpec{Id: "slow", Schedule: in(time.Hour)})
		s.wantWaiting(s.waitForJob("slow"))
		lease := s.claimOne(&carillonv1.JobSpec{Id: "a"})
		early, began := s.waitForJob("a"), time.Now()
		must(s.finish(lease, &carillonv1.Succeeded{}))
		s.watched.noQuorum.Store(true)
		s.growth.Report(s.b.Shards()[0])
		s.wantEnd(early, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
		if took := time.Since(began); took > watchInterval/10 {
			t.Errorf("the result was seen after %v", took)
		}
		s.wantWaiting(s.waitForJob("a")) // a call's first read needs a quorum
	})
}

func TestARunningExecutionIsFoundHoweverManyStartedAfterIt(t *testing.T) {
	s := newScene(t, 1)
	for _, lease := range s.startInQueue("q", "a", 140) {
		if e := s.execution(lease.ExecutionId); e.JobId != lease.JobId {
			t.Errorf("found %s instead of %s", e.JobId, lease.JobId)
		}
	}
}

func TestAWaitSurvivesAnElection(t *testing.T) {
	inWaitScene(t, func(_ *testing.T, s *waitScene) {
		lease := s.claimOne(&carillonv1.JobSpec{Id: "a"})
		early := s.waitForJob("a")
		s.watched.noQuorum.Store(true)
		late := s.waitForJob("a")
		time.Sleep(2 * time.Second)
		s.wantWaiting(early, late)
		s.watched.noQuorum.Store(false)
		must(s.finish(lease, &carillonv1.Succeeded{}))
		time.Sleep(rereadDelay)
		s.wantEnd(early, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
		s.wantEnd(late, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
	})
}

func TestAWaitFailsOnANodeThatIsCutOff(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.claimOne(&carillonv1.JobSpec{Id: "a"})
		done := s.waitForJob("a")
		s.watched.noQuorum.Store(true)
		time.Sleep(quorumCheckInterval + maxWatchOutage)
		wantCode(t, s.outcome(done).err, connect.CodeUnavailable)
	})
}

func TestAWaitEndsWhenTheNodeStops(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		s.claimOne(&carillonv1.JobSpec{Id: "a"})
		done := s.waitForJob("a")
		close(s.stopping)
		wantCode(t, s.outcome(done).err, connect.CodeUnavailable)
	})
}

func TestWaitersAreBounded(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		lease := s.claimOne(&carillonv1.JobSpec{Id: "a"})
		s.create(&carillonv1.JobSpec{Id: "later", Schedule: in(time.Hour)})
		for range eventlog.MaxAwaiters - 1 {
			s.startJobWait(t.Context(), "later")
		}
		last := s.waitForJob("a")
		var overloaded *shard.Overloaded
		if err := s.outcome(s.waitForJob("a")).err; !errors.As(err, &overloaded) || overloaded.RetryAfter == 0 {
			t.Errorf("one waiter too many got %v", err)
		}
		must(s.finish(lease, &carillonv1.Succeeded{}))
		s.wantEnd(last, carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
		s.wantEnd(s.waitForJob("a"), carillonv1.ExecutionState_EXECUTION_STATE_SUCCEEDED)
	})
}

func TestAWaitOverHTTPHoldsNoRequestMemory(t *testing.T) {
	inWaitScene(t, func(t *testing.T, s *waitScene) {
		lease := s.claimOne(&carillonv1.JobSpec{Id: "a"})
		responses := make(chan *httptest.ResponseRecorder)
		requests := []*http.Request{
			httptest.NewRequest(http.MethodGet, "/v1/jobs/a/wait?wait=60s", nil),
			httptest.NewRequest(http.MethodGet, "/v1/executions/"+lease.ExecutionId+"?wait=60s", nil),
			httptest.NewRequest(http.MethodPost, carillonv1connect.ActivityServiceWaitJobProcedure, strings.NewReader(`{"id": "a", "wait": "60s"}`)),
			httptest.NewRequest(http.MethodPost, carillonv1connect.ExecutionServiceGetExecutionProcedure,
				strings.NewReader(`{"id": "`+lease.ExecutionId+`", "wait": "60s"}`)),
		}
		for _, r := range requests {
			r.Header.Set("Content-Type", "application/json")
			go func() {
				w := httptest.NewRecorder()
				s.ServeHTTP(w, r)
				responses <- w
			}()
		}
		time.Sleep(59 * time.Second)
		synctest.Wait()
		if s.memoryInUse() != 0 {
			t.Errorf("the waiting calls hold %d bytes", s.memoryInUse())
		}
		must(s.finish(lease, &carillonv1.Succeeded{}))
		for range requests {
			if w := <-responses; w.Code != http.StatusOK || !strings.Contains(w.Body.String(), `"EXECUTION_STATE_SUCCEEDED"`) {
				t.Errorf("%d %s", w.Code, w.Body)
			}
		}
	})
}
