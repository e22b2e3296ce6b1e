package rpc

import (
	"bytes"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/fsm/result"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/shard"
)

// W4: cancelling is terminal; a holder is told by its next heartbeat.
func TestW4Cancel(t *testing.T) {
	s := newScene(t, 2)
	s.create(&carillonv1.JobSpec{Id: "later", Schedule: in(time.Hour)})
	waiting := must(s.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{JobId: "later"})).Executions[0]
	for range 2 {
		res, err := s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: waiting.Id, Reason: "not needed"})
		if err != nil || res.Execution.State != carillonv1.ExecutionState_EXECUTION_STATE_CANCELLED {
			t.Errorf("cancelled: %v, %v", res, err)
		}
	}
	lease := s.claimOne(&carillonv1.JobSpec{Id: "now"})
	res := must(s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: lease.ExecutionId}))
	if !res.Execution.CancelRequested || res.Execution.State != carillonv1.ExecutionState_EXECUTION_STATE_LEASED {
		t.Errorf("asked to stop: %v", res.Execution)
	}
	beat := must(s.HeartbeatExecution(t.Context(), &carillonv1.HeartbeatExecutionRequest{Id: lease.ExecutionId, LeaseToken: lease.LeaseToken}))
	if beat.Status != carillonv1.HeartbeatStatus_HEARTBEAT_STATUS_CANCEL_REQUESTED {
		t.Errorf("told %v", beat.Status)
	}
	_, err := s.finish(lease, &carillonv1.Succeeded{})
	wantCode(t, err, connect.CodeFailedPrecondition)
	if e := s.execution(lease.ExecutionId); e.State != carillonv1.ExecutionState_EXECUTION_STATE_CANCELLED {
		t.Errorf("ended as %v", e.State)
	}
	_, err = s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: someExecution})
	wantCode(t, err, connect.CodeNotFound)
	done := s.claimOne(&carillonv1.JobSpec{Id: "done"})
	must(s.finish(done, &carillonv1.Succeeded{}))
	_, err = s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: done.ExecutionId})
	wantCode(t, err, connect.CodeFailedPrecondition)
}

// What the leader found may move before the command is applied: the call looks again, a few times.
func TestMovedIsTriedAgain(t *testing.T) {
	s := newScene(t, 1)
	s.create(&carillonv1.JobSpec{Id: "j", Schedule: in(time.Hour)})
	id := must(s.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{JobId: "j"})).Executions[0].Id
	tries := 0
	s.b.fail = func(_ uint32, cmd *storagev1.Command) error {
		if tries++; tries < propose.MaxTries {
			cmd.CancelExecution.Hint = nil
		}
		return nil
	}
	if _, err := s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: id}); err != nil || tries != propose.MaxTries {
		t.Errorf("after %d tries: %v", tries, err)
	}
	s.b.fail = func(uint32, *storagev1.Command) error {
		return &shard.Refused{Refusal: &result.Refusal{Code: result.Moved, Message: "moved"}}
	}
	_, err := s.CancelExecution(t.Context(), &carillonv1.CancelExecutionRequest{Id: id})
	wantCode(t, err, connect.CodeUnavailable)
}

// Dead letters are requeued and purged by id at once, by filter as a task that can be asked for again.
func TestDeadLetters(t *testing.T) {
	s := newScene(t, 4)
	kill := func(id, text string) string {
		lease := s.claimOne(&carillonv1.JobSpec{Id: id})
		must(s.finish(lease, &carillonv1.Failed{Error: text, NonRetryable: true}))
		return lease.ExecutionId
	}
	a, b, c := kill("a", "disk full"), kill("b", "disk full"), kill("c", "other")
	byID := must(s.RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{a, someExecution}}))
	if byID.Task.DoneCount != 1 || byID.Task.SeenCount != 2 || !byID.Task.Finished {
		t.Errorf("by id: %v", byID)
	}
	if e := s.execution(a); e.State != carillonv1.ExecutionState_EXECUTION_STATE_READY {
		t.Errorf("requeued into %v", e.State)
	}
	req := &carillonv1.PurgeDeadLettersRequest{RequestId: "p", Filter: &carillonv1.DeadLetterFilter{ErrorContains: "full"}}
	first := must(s.PurgeDeadLetters(t.Context(), req))
	s.b.pass(1000)
	if again := must(s.PurgeDeadLetters(t.Context(), req)); !proto.Equal(first, again) || first.Task.DoneCount != 1 || first.Task.Id != "p" {
		t.Errorf("first %v, then %v", first, again)
	}
	_, err := s.GetExecution(t.Context(), &carillonv1.GetExecutionRequest{Id: b})
	wantCode(t, err, connect.CodeNotFound)
	if e := s.execution(c); e.State != carillonv1.ExecutionState_EXECUTION_STATE_DEAD {
		t.Errorf("another dead letter is %v", e.State)
	}
	// The same request id for another operation is another task.
	if res := must(s.RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{RequestId: "p", Filter: &carillonv1.DeadLetterFilter{}})); res.Task.DoneCount != 1 {
		t.Errorf("requeued by filter: %v", res)
	}
}

// A list shows what a purge with the same filter takes, and nothing that is alive.
func TestListShowsWhatAPurgeTakes(t *testing.T) {
	for _, test := range []struct {
		text   string
		before bool
		want   []string
	}{
		{"full", false, []string{"new-full", "old-full"}},
		{"", true, []string{"old-full", "old-other"}},
		{"full", true, []string{"old-full"}},
		{"Full", false, nil},
	} {
		s := newScene(t, 4)
		fail := func(id, text string, forGood bool) string {
			lease := s.claimOne(&carillonv1.JobSpec{Id: id})
			must(s.finish(lease, &carillonv1.Failed{Error: text, NonRetryable: forGood}))
			return lease.ExecutionId
		}
		list := func(req *carillonv1.ListExecutionsRequest) (ids []string) {
			for _, e := range must(s.ListExecutions(t.Context(), req)).Executions {
				ids = append(ids, e.JobId)
			}
			slices.Sort(ids)
			return ids
		}
		fail("old-full", "disk full", true)
		fail("old-other", "other", true)
		s.b.pass(1000)
		newest := s.execution(fail("new-full", "disk full", true))
		fail("retrying", "disk full", false)
		filter := &carillonv1.DeadLetterFilter{ErrorContains: test.text}
		if test.before {
			filter.DeadBefore = newest.FinishTime
		}
		req := &carillonv1.ListExecutionsRequest{ErrorContains: filter.ErrorContains, DeadBefore: filter.DeadBefore}
		if got := list(req); !slices.Equal(got, test.want) {
			t.Errorf("%v lists %v; want %v", filter, got, test.want)
		}
		purged := must(s.PurgeDeadLetters(t.Context(), &carillonv1.PurgeDeadLettersRequest{Filter: filter})).Task.DoneCount
		if left := list(req); int(purged) != len(test.want) || left != nil {
			t.Errorf("%v purges %d and leaves %v; want %v purged", filter, purged, left, test.want)
		}
		req.State = carillonv1.ExecutionState_EXECUTION_STATE_RETRYING
		if got := list(req); got != nil {
			t.Errorf("%v lists %v, which are alive", filter, got)
		}
	}
}

// A requeue by ids that is repeated gets its first answer, and what has died again since stays dead; another request requeues it.
func TestRequeueByIDIsRepeated(t *testing.T) {
	s := newScene(t, 1)
	lease := s.claimOne(&carillonv1.JobSpec{Id: "a"})
	must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
	req := &carillonv1.RequeueDeadLettersRequest{RequestId: "r", ExecutionIds: []string{lease.ExecutionId}}
	first := must(s.RequeueDeadLetters(t.Context(), req))
	must(s.finish(s.claimAll()[0], &carillonv1.Failed{NonRetryable: true}))
	if second := must(s.RequeueDeadLetters(t.Context(), req)); !proto.Equal(first, second) || first.Task.DoneCount != 1 {
		t.Errorf("first %v, then %v", first, second)
	}
	if e := s.execution(lease.ExecutionId); e.State != carillonv1.ExecutionState_EXECUTION_STATE_DEAD || e.Attempt != 2 {
		t.Errorf("repeated, it is %v, attempt %d", e.State, e.Attempt)
	}
	req.RequestId = "another"
	must(s.RequeueDeadLetters(t.Context(), req))
	if e := s.execution(lease.ExecutionId); e.State != carillonv1.ExecutionState_EXECUTION_STATE_READY {
		t.Errorf("by another request it is %v", e.State)
	}
}

// A purge by ids that is repeated gets its first answer, and leaves what has died since. An id that is named twice counts once.
func TestPurgeByIDIsRepeated(t *testing.T) {
	s := newScene(t, 4)
	dead := s.claimOne(&carillonv1.JobSpec{Id: "dead"})
	must(s.finish(dead, &carillonv1.Failed{NonRetryable: true}))
	running := s.claimOne(&carillonv1.JobSpec{Id: "running"})
	req := &carillonv1.PurgeDeadLettersRequest{RequestId: "r", ExecutionIds: []string{dead.ExecutionId, running.ExecutionId, dead.ExecutionId}}
	first := must(s.PurgeDeadLetters(t.Context(), req))
	must(s.finish(running, &carillonv1.Failed{NonRetryable: true}))
	if second := must(s.PurgeDeadLetters(t.Context(), req)); !proto.Equal(first, second) || first.Task.DoneCount != 1 || first.Task.SeenCount != 2 {
		t.Errorf("first %v, then %v", first, second)
	}
	if e := s.execution(running.ExecutionId); e.State != carillonv1.ExecutionState_EXECUTION_STATE_DEAD {
		t.Errorf("what has died since is %v", e.State)
	}
	req.RequestId = "another"
	if res := must(s.PurgeDeadLetters(t.Context(), req)); res.Task.DoneCount != 1 {
		t.Errorf("by another request: %v", res)
	}
}

// Requeued with changes, by ids or by a filter, a dead letter runs with them, and tells who asked for it. The same request with
// other changes is a conflict that names them.
func TestRequeueWithChanges(t *testing.T) {
	s := newScene(t, 2)
	for _, byFilter := range []bool{false, true} {
		job := fmt.Sprint("filter-", byFilter)
		lease := s.claimOne(&carillonv1.JobSpec{Id: job, Payload: []byte("old"), ContentType: "text/plain"})
		must(s.finish(lease, &carillonv1.Failed{Error: "malformed", NonRetryable: true}))
		payload := []byte(strings.Repeat("new", 1000))
		req := &carillonv1.RequeueDeadLettersRequest{
			RequestId: job, RequestedBy: "ops@host", ToQueue: "retry", Payload: payload, ContentType: proto.String("text/html"),
		}
		if byFilter {
			req.Filter = &carillonv1.DeadLetterFilter{Queue: limits.DefaultName}
		} else {
			req.ExecutionIds = []string{lease.ExecutionId}
		}
		first := must(s.RequeueDeadLetters(t.Context(), req))
		if first.Task.DoneCount != 1 {
			t.Fatalf("requeued: %v", first)
		}
		req.RequestedBy = "colleague"
		if again := must(s.RequeueDeadLetters(t.Context(), req)); !proto.Equal(first, again) {
			t.Errorf("first %v, then %v", first, again)
		}
		req.Payload, req.ContentType = []byte("another"), nil
		_, err := s.RequeueDeadLetters(t.Context(), req)
		if got := conflictFields(t, err); !slices.Equal(got, []string{"payload", "content_type"}) {
			t.Errorf("the conflict names %v", got)
		}
		e := s.execution(lease.ExecutionId)
		want := &carillonv1.Requeue{
			Time: e.Requeues[0].Time, AfterAttempt: 1, By: "ops@host", RequestId: job, FromQueue: limits.DefaultName, ToQueue: "retry",
			PayloadChanged: true, ContentTypeChanged: true,
		}
		if e.RequeuesTotal != 1 || !proto.Equal(e.Requeues[0], want) || e.Attempts[0].Error != "malformed" {
			t.Errorf("it tells %v", e)
		}
		leases := must(s.Claim(t.Context(), &carillonv1.ClaimRequest{Worker: "w", Queues: []string{"retry"}, MaxExecutions: 9})).Leases
		if len(leases) != 1 || !slices.Equal(leases[0].Payload, payload) || leases[0].ContentType != "text/html" {
			t.Errorf("it runs with %v", leases)
		}
	}
}

// A new payload goes through the log once for as many dead letters as one command may change, not once for each.
func TestRequeueByIDsWithALargePayload(t *testing.T) {
	s := newScene(t, 1)
	req := &carillonv1.RequeueDeadLettersRequest{Payload: make([]byte, limits.DefaultMaxPayloadBytes)}
	for i := range 40 {
		lease := s.claimOne(&carillonv1.JobSpec{Id: fmt.Sprint("job-", i)})
		must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
		req.ExecutionIds = append(req.ExecutionIds, lease.ExecutionId)
	}
	before := s.b.commands
	if res := must(s.RequeueDeadLetters(t.Context(), req)); res.Task.DoneCount != 40 {
		t.Errorf("requeued: %v", res)
	}
	most := 1 + len(req.ExecutionIds)*len(req.Payload)/(bound.MaxRequeuedBytes*9/10)
	if n := int(s.b.commands - before); n > most {
		t.Errorf("40 dead letters with a payload of %d bytes took %d commands; want at most %d", len(req.Payload), n, most)
	}
}

// Who has purged is told also if a part of the shards could not be reached.
func TestPurgeIsLoggedIfAPartFails(t *testing.T) {
	s := newScene(t, 2)
	var log bytes.Buffer
	s.executionHandlers.Log = slog.New(slog.NewTextHandler(&log, nil))
	req := &carillonv1.PurgeDeadLettersRequest{RequestedBy: "ann"}
	at := map[uint32]bool{}
	for i := 0; len(at) < 2; i++ {
		job := fmt.Sprint("job-", i)
		lease := s.claimOne(&carillonv1.JobSpec{Id: job})
		must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
		req.ExecutionIds = append(req.ExecutionIds, lease.ExecutionId)
		at[s.b.ShardOf(limits.DefaultName, job)] = true
	}
	down := map[uint32]bool{1: true, 2: true}
	s.b.fail = func(shardID uint32, _ *storagev1.Command) error {
		if down[shardID] {
			return &shard.Unavailable{Reason: "no leader"}
		}
		return nil
	}
	_, err := s.PurgeDeadLetters(t.Context(), req)
	if wantCode(t, err, connect.CodeUnavailable); log.Len() > 0 {
		t.Errorf("nothing was purged, and the log says %s", log.String())
	}
	down[1] = false
	_, err = s.PurgeDeadLetters(t.Context(), req)
	if wantCode(t, err, connect.CodeUnavailable); !strings.Contains(log.String(), `msg="dead letters purged" by=ann`) {
		t.Errorf("a part was purged, and the log says %q", log.String())
	}
	clear(down)
	must(s.PurgeDeadLetters(t.Context(), &carillonv1.PurgeDeadLettersRequest{Filter: &carillonv1.DeadLetterFilter{Queue: "mail"}}))
	if !strings.Contains(log.String(), "filter.tenant=default filter.queue=mail") {
		t.Errorf("a filter was purged, and the log says %q", log.String())
	}
}

// What cannot be requeued at all says why; beside others that can it is passed over.
func TestRequeueRefused(t *testing.T) {
	s := newScene(t, 1)
	lease := s.claimOne(&carillonv1.JobSpec{Id: "a"})
	must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
	must(s.UpdateQueue(t.Context(), &carillonv1.UpdateQueueRequest{Name: limits.DefaultName, Queue: &carillonv1.QueuePatch{Draining: new(true)}}))
	req := &carillonv1.RequeueDeadLettersRequest{ExecutionIds: []string{lease.ExecutionId}}
	for field, to := range map[string]string{"queue": "", "to_queue": limits.DefaultName} {
		req.ToQueue = to
		_, err := s.RequeueDeadLetters(t.Context(), req)
		wantCode(t, err, connect.CodeFailedPrecondition)
		if v := violationsOf(t, answered(err)); len(v) != 1 || v[0].Field != field {
			t.Errorf("to %q: it names %v; want %s", to, v, field)
		}
	}
	for field, req := range map[string]*carillonv1.RequeueDeadLettersRequest{
		"to_queue":     {ToQueue: "a b"},
		"payload":      {Payload: make([]byte, limits.DefaultMaxPayloadBytes+1)},
		"content_type": {ContentType: proto.String(strings.Repeat("x", limits.MaxContentTypeBytes+1))},
		"requested_by": {RequestedBy: strings.Repeat("x", limits.MaxByBytes+1)},
	} {
		req.Filter = &carillonv1.DeadLetterFilter{}
		_, err := s.RequeueDeadLetters(t.Context(), req)
		wantViolation(t, err, field)
	}
	req.ToQueue = "other"
	must(s.RequeueDeadLetters(t.Context(), req))
}

// Dead letters are listed with the payloads they ran with, small ones and those that stand in a row of their own, sixteen a page.
func TestDeadLettersWithPayloads(t *testing.T) {
	s := newScene(t, 1)
	want := map[string]string{}
	for i := range limits.MaxPayloadPage + 1 {
		id := fmt.Sprint("j", i)
		want[id] = strings.Repeat(id, 1+i%2*2000)
		lease := s.claimOne(&carillonv1.JobSpec{Id: id, Payload: []byte(want[id])})
		must(s.finish(lease, &carillonv1.Failed{NonRetryable: true}))
	}
	req := &carillonv1.ListExecutionsRequest{
		State: carillonv1.ExecutionState_EXECUTION_STATE_DEAD, Payloads: true, PageSize: limits.MaxPageSize,
	}
	for {
		page := must(s.ListExecutions(t.Context(), req))
		if len(page.Executions) > limits.MaxPayloadPage {
			t.Errorf("a page has %d", len(page.Executions))
		}
		for _, e := range page.Executions {
			if string(e.Payload) != want[e.JobId] {
				t.Errorf("%s has %d bytes of payload; want %d", e.JobId, len(e.Payload), len(want[e.JobId]))
			}
			delete(want, e.JobId)
		}
		if req.PageToken = page.NextPageToken; req.PageToken == "" {
			break
		}
	}
	if len(want) != 0 {
		t.Errorf("%d were not listed", len(want))
	}
	if e := must(s.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{})).Executions[0]; e.Payload != nil {
		t.Errorf("not asked for, its payload is %q", e.Payload)
	}
}

func TestGetExecutionReturnsThePayloadOnlyOnRequest(t *testing.T) {
	s := newScene(t, 2)
	for _, size := range []int{5, 100_000} { // a large payload is stored apart from its execution
		payload := bytes.Repeat([]byte("p"), size)
		lease := s.claimOne(&carillonv1.JobSpec{Id: fmt.Sprint("job-", size), Payload: payload})
		req := &carillonv1.GetExecutionRequest{Id: lease.ExecutionId}
		if got := must(s.GetExecution(t.Context(), req)).Execution.Payload; got != nil {
			t.Errorf("without with_payload, the payload has %d bytes", len(got))
		}
		req.WithPayload = true
		if got := must(s.GetExecution(t.Context(), req)).Execution.Payload; !bytes.Equal(got, payload) {
			t.Errorf("the payload has %d bytes; want %d", len(got), size)
		}
		req.Wait = durationpb.New(time.Second)
		_, err := s.GetExecution(t.Context(), req)
		wantCode(t, err, connect.CodeInvalidArgument)
	}
}

// What three workers in a row were lost with is set aside as poisoned, with attempts left, and is told from what failed.
func TestPoisoned(t *testing.T) {
	s := newScene(t, 2)
	failed := s.claimOne(&carillonv1.JobSpec{Id: "failed"})
	must(s.finish(failed, &carillonv1.Failed{Error: "broken", NonRetryable: true}))
	s.create(&carillonv1.JobSpec{Id: "killer", Schedule: in(0), Lease: durationpb.New(time.Second), Retry: &carillonv1.RetryPolicy{MaxAttempts: 9}})
	for range 3 {
		s.b.pass(2000)
		s.b.pass(1000) // before its last chance it waits, for a lease at most
		if leases := s.claimAll(); len(leases) != 1 {
			t.Fatalf("claimed %v", leases)
		}
	}
	s.b.pass(2000)
	list := func(reason carillonv1.DeadReason) (ids []string) {
		for _, e := range must(s.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{DeadReason: reason})).Executions {
			if e.DeadReason != reason {
				t.Errorf("%s is %v; asked for %v", e.JobId, e.DeadReason, reason)
			}
			ids = append(ids, e.JobId)
		}
		return ids
	}
	if got := list(carillonv1.DeadReason_DEAD_REASON_POISONED); !slices.Equal(got, []string{"killer"}) {
		t.Errorf("poisoned are %v", got)
	}
	if got := list(carillonv1.DeadReason_DEAD_REASON_FAILED); !slices.Equal(got, []string{"failed"}) {
		t.Errorf("failed are %v", got)
	}
	res := must(s.RequeueDeadLetters(t.Context(), &carillonv1.RequeueDeadLettersRequest{
		Filter: &carillonv1.DeadLetterFilter{Reason: carillonv1.DeadReason_DEAD_REASON_POISONED},
	}))
	if res.Task.DoneCount != 1 {
		t.Errorf("requeued: %v", res)
	}
}
