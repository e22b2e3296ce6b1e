package rpc

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/access"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// failIn fails one job of a task. It is retried after an hour unless it is final.
func (s *scene) failIn(task, message, errorType, location string, isFinal bool) string {
	lease := s.claimOne(&v1.JobSpec{Headers: map[string]string{"handler": task}})
	must(s.finish(lease, &v1.Failed{
		Error: message, ErrorType: errorType, ErrorLocation: location, NonRetryable: isFinal, RetryAfter: durationpb.New(time.Hour),
	}))
	return lease.ExecutionId
}

func (s *scene) expectGroups(where *v1.ExecutionFilter, want ...string) []*v1.DeadLetterGroup {
	s.t.Helper()
	res := must(s.services.backlog.GroupDeadLetters(s.t.Context(), &v1.GroupDeadLettersRequest{Where: where}))
	var got []string
	for _, g := range res.Groups {
		got = append(got, fmt.Sprintf("%d/%d %v %s %s %s", g.RetryingCount, g.Count, g.Tasks, g.ErrorType, g.ErrorLocation, g.Pattern))
	}
	if !slices.Equal(got, want) {
		s.t.Fatalf("the groups of {%v} are\n%q, want\n%q", where, got, want)
	}
	return res.Groups
}

func TestFailuresAreGroupedByTaskTypeAndLocationWhileTheyAreRetried(t *testing.T) {
	s := newScene(t, 3)
	first := s.execution(s.failIn("mail", "no user ann", "KeyError", "mail.py:7", true))
	s.failIn("mail", "no user bob", "KeyError", "mail.py:7", false)
	last := s.execution(s.failIn("mail", "no user eve", "KeyError", "mail.py:7", false))
	s.failIn("mail", "order 1 is gone", "", "", true)
	s.failIn("bill", "order 2 is gone", "", "", false)
	s.failIn("bill", "no user ann", "KeyError", "mail.py:7", false)
	s.failIn("bill", "declined", "*errors.errorString", "", false)
	s.failIn("bill", "expired", "*errors.errorString", "", false)
	must(s.finish(s.claimOne(&v1.JobSpec{}), &v1.Snoozed{Delay: durationpb.New(2 * time.Hour)}))
	want := []string{
		"2/3 [mail] KeyError mail.py:7 no user eve", "1/2 [bill mail]   order * is gone", "1/1 [bill] *errors.errorString  expired",
		"1/1 [bill] *errors.errorString  declined", "1/1 [bill] KeyError mail.py:7 no user ann",
	}
	g := s.expectGroups(&v1.ExecutionFilter{}, want...)[0]
	if !g.FirstTime.AsTime().Equal(first.FinishTime.AsTime()) || !g.LastTime.AsTime().Equal(last.Attempts[0].EndTime.AsTime()) ||
		g.LastExecutionId != last.Id || last.ErrorLocation != "mail.py:7" {
		t.Errorf("the group is %v, and its last execution %v", g, last)
	}
	s.b.pass(time.Hour.Milliseconds())
	s.expectGroups(&v1.ExecutionFilter{}, want...) // ready
	leases := s.claimAll()
	s.expectGroups(&v1.ExecutionFilter{}, want...) // running again
	s.finishAll(leases, &v1.Succeeded{})
	s.expectGroups(&v1.ExecutionFilter{Task: "mail"}, "0/1 [mail]   order * is gone", "0/1 [mail] KeyError mail.py:7 no user ann")
	must(s.RequeueDeadLetters(t.Context(), &v1.RequeueDeadLettersRequest{Where: &v1.ExecutionFilter{Group: g.Id}}))
	s.expectGroups(&v1.ExecutionFilter{}, "0/1 [mail]   order * is gone")
}

func TestAGroupIdOfVersion040StillSelectsItsDeadLetters(t *testing.T) {
	s := newScene(t, 1)
	s.failIn("a", "order 1 not found", "KeyError", "a.py:1", true)
	s.failIn("b", "order 2 not found", "KeyError", "b.py:1", true)
	res, groups := s.deadGroups(&v1.GroupDeadLettersRequest{})
	if !slices.Equal(groups, []string{"2 order * not found"}) || res.Groups[0].Id != "6a38060690b5112f" {
		t.Fatalf("the groups are %v", res)
	}
	byLocation, _ := s.deadGroups(&v1.GroupDeadLettersRequest{ByLocation: true, Group: "6a38060690b5112f"})
	for _, id := range []string{byLocation.Groups[1].Id, "6a38060690b5112f"} {
		purge := &v1.PurgeDeadLettersRequest{Group: &v1.DeadLetterGroupFilter{Id: id}}
		if task := must(s.PurgeDeadLetters(t.Context(), purge)).Task; task.DoneCount != 1 {
			t.Errorf("the purge of %s: %v", id, task)
		}
	}
}

func TestAGroupWithoutALocationSelectsOnlyWhatItCounts(t *testing.T) {
	s := newScene(t, 1)
	s.failIn("mail", "order 1 not found", "", "", true)
	s.failIn("bill", "order 2 not found", "KeyError", "bill.py:1", true)
	s.failIn("bill", "order 3 not found", "KeyError", "bill.py:1", true)
	located := "0/2 [bill] KeyError bill.py:1 order * not found"
	g := s.expectGroups(&v1.ExecutionFilter{}, located, "0/1 [mail]   order * not found")[1]
	purge := &v1.PurgeDeadLettersRequest{Group: &v1.DeadLetterGroupFilter{Id: g.Id}}
	if task := must(s.PurgeDeadLetters(t.Context(), purge)).Task; task.DoneCount != g.Count {
		t.Errorf("the group has %d dead letters, but its purge deleted %d", g.Count, task.DoneCount)
	}
	s.expectGroups(&v1.ExecutionFilter{}, located)
}

func TestAFailedRunStaysInTheGroupOfItsStep(t *testing.T) {
	s := newScene(t, 1)
	s.startFanOut(3)
	items := s.claimAll()
	failure := &v1.Failed{Error: "declined", ErrorType: "CardError", ErrorLocation: "pay.py:3", RetryAfter: durationpb.New(time.Second)}
	must(s.finish(items[2], failure))
	s.finishAll(items[:2], &v1.Succeeded{})
	id := s.expectGroups(&v1.ExecutionFilter{Task: "charge"}, "1/1 [charge] CardError pay.py:3 declined")[0].Id
	s.b.pass(1000)
	failure.NonRetryable = true
	s.finishReady(failure)
	dead, _ := s.deadGroups(&v1.GroupDeadLettersRequest{Where: &v1.ExecutionFilter{Task: "charge"}})
	if len(dead.Groups) != 1 || dead.Groups[0].Id != id || dead.Groups[0].RetryingCount != 0 {
		t.Fatalf("the groups are %v, want %s", dead, id)
	}
	requeue := &v1.RequeueDeadLettersRequest{Where: &v1.ExecutionFilter{Task: "charge", Group: id}}
	if task := must(s.RequeueDeadLetters(t.Context(), requeue)).Task; task.DoneCount != 1 {
		t.Errorf("the requeue: %v", task)
	}
}

func TestAnErrorsTypeAndLocationAreTruncated(t *testing.T) {
	s := newScene(t, 1)
	errorType, location := strings.Repeat("t", limits.MaxErrorTypeBytes), strings.Repeat("l", limits.MaxErrorLocationBytes-3)+":12"
	for _, excess := range []string{"", "x"} {
		at := s.execution(s.failIn("a", "", errorType+excess, excess+location, true)).Attempts[0]
		if at.ErrorType != errorType || at.ErrorLocation != location {
			t.Errorf("with the excess %q: %v", excess, at)
		}
	}
}

// A server of version 0.4.0 ignores where and all. What is left of a valid request must not be valid.
func TestATaskWithWhereHasNoOtherSelection(t *testing.T) {
	s := newScene(t, 1)
	where := &v1.ExecutionFilter{Task: "a"}
	for _, req := range []*v1.CancelExecutionsRequest{
		{Where: where, Filter: &v1.JobFilter{All: true}}, {All: true}, {Where: &v1.ExecutionFilter{Tenant: "default"}},
	} {
		_, err := s.services.backlog.CancelExecutions(t.Context(), req)
		wantCode(t, err, connect.CodeInvalidArgument)
	}
	for _, req := range []*v1.PurgeDeadLettersRequest{
		{Where: where, Filter: &v1.DeadLetterFilter{}}, {Where: where, Group: &v1.DeadLetterGroupFilter{Id: "6a38060690b5112f"}},
		{Where: where, Sequence: &v1.DeadLetterSequenceFilter{Key: "k"}}, {Where: where, ExecutionIds: []string{"default~a~1~s~1"}}, {},
	} {
		_, err := s.PurgeDeadLetters(t.Context(), req)
		wantCode(t, err, connect.CodeInvalidArgument)
	}
}

func TestAnInvalidWhereNamesItsField(t *testing.T) {
	g := newGuardedScene(t)
	states := func(n int) string { return strings.Repeat("&where.state=EXECUTION_STATE_DEAD", n) }
	g.as("admin", "GET /v1/executions?where.queue=q"+states(limits.MaxStateFilters), "", 200)
	shows(t, g.as("admin", "GET /v1/executions?where.queue=q"+states(limits.MaxStateFilters+1), "", 400), "where.state")
	shows(t, g.as("admin", "GET /v1/executions?where.task=a&queue=q", "", 400), "cannot be combined with where")
	shows(t, g.as("admin", "GET /v1/failures?where.group=1", "", 400), "where.group")
	shows(t, g.as("admin", "POST /v1/executions:cancel", `{"where":{"since":"2026-01-01T00:00:00Z"}}`, 400), "where.state", "by time")
	shows(t, g.as("admin", "POST /v1/executions:retry", `{"where":{"suspended":true}}`, 400), "wait for a retry")
}

func TestWhereAndErrorSourcesStayWithinTheGrants(t *testing.T) {
	g := newGuardedScene(t)
	g.callers["mail-reader"] = []access.Grant{withPayloads(grant(access.Operator, "acme", "mail"))}
	id := g.claimOne(&v1.JobSpec{Tenant: "acme", Id: "a", Headers: map[string]string{"handler": marker}})
	must(g.finish(id, &v1.Failed{ErrorType: marker, ErrorLocation: marker, NonRetryable: true}))
	for _, path := range []string{
		"/v1/executions/" + id.ExecutionId + "?withSummary=true", "/v1/executions?where.tenant=acme&withSummary=true",
		"/v1/failures?where.tenant=acme&withSummary=true", "/v1/dead-letters/groups?where.tenant=acme",
		"/v1/jobs/a/history?tenant=acme&newestFirst=true", "/v1/jobs/a/explain?tenant=acme",
	} {
		shows(t, g.as("reader", "GET "+path, "", 200), marker)
		if body := g.as("viewer", "GET "+path, "", 200); strings.Contains(body, marker) {
			t.Errorf("%s without payloads: %s", path, body)
		}
	}
	for _, list := range []string{"executions?", "failures?", "dead-letters/groups?", "jobs/a/history?tenant=acme&"} {
		path := "GET /v1/" + list + "where.tenant=acme&where."
		shows(t, g.as("reader", path+"task="+marker, "", 200), id.ExecutionId)
		if body := g.as("viewer", path+"task="+marker, "", 200); strings.Contains(body, id.ExecutionId) {
			t.Errorf("%s confirms a guess of the handler: %s", list, body)
		}
		for _, filter := range []string{"handler=x", "errorContains=x", "group=6a38060690b5112f"} {
			g.as("viewer", path+filter, "", 403)
		}
	}
	g.as("reader", "GET /v1/executions?tenant=acme&where.tenant=other", "", 403)
	g.as("reader", "GET /v1/executions?tenant=acme&where.failing=true", "", 403)
	for _, call := range []string{"executions:cancel", "executions:retry", "dead-letters/requeue", "dead-letters/purge"} {
		g.as("mail-reader", "POST /v1/"+call, `{"where":{"tenant":"acme","queue":"mail","task":"a"}}`, 200)
		g.as("mail-reader", "POST /v1/"+call, `{"where":{"tenant":"acme","task":"a"}}`, 403)
		g.as("mail-reader", "POST /v1/"+call, `{"where":{"queue":"mail"}}`, 403)
		g.as("operator", "POST /v1/"+call, `{"where":{"tenant":"acme","queue":"mail","task":"a"}}`, 403)
	}
}
