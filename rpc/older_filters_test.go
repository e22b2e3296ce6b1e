package rpc

import (
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// newMixedScene has two dead letters, an execution that succeeded, one that is suspended, and one that is being retried.
func newMixedScene(t *testing.T) *scene {
	s := newScene(t, 1)
	for _, id := range []string{"dead-1", "dead-2"} {
		s.deadLetter(&v1.JobSpec{
			Id: id, Labels: map[string]string{"team": "a", "env": "prod"}, Headers: map[string]string{"handler": "send"},
			SequenceKey: "k", SequenceOnFailure: v1.SequenceOnFailure_SEQUENCE_ON_FAILURE_CONTINUE,
		})
	}
	must(s.finish(s.claimOne(&v1.JobSpec{Id: "succeeded"}), &v1.Succeeded{}))
	s.suspendAt("suspended", `"wait":{"signals":["approved"]}`)
	must(s.finish(s.claimOne(&v1.JobSpec{Id: "retrying"}), &v1.Failed{Error: "closed", RetryAfter: durationpb.New(time.Hour)}))
	return s
}

// The fields of ExecutionFilter with the same names also match unfinished executions.
func TestTheOlderFiltersOfAListSelectOnlyDeadOrFinishedExecutions(t *testing.T) {
	s := newMixedScene(t)
	_, group := s.deadGroupID()
	start, later := timestamppb.New(time.UnixMilli(startMS)), timestamppb.New(time.UnixMilli(startMS).Add(time.Hour))
	for _, c := range []struct {
		req  *v1.ListExecutionsRequest
		want string
	}{
		{&v1.ListExecutionsRequest{ErrorContains: "closed"}, "dead-1 dead-2"},
		{&v1.ListExecutionsRequest{ErrorContains: "closed", State: v1.ExecutionState_EXECUTION_STATE_RETRYING}, ""},
		{&v1.ListExecutionsRequest{DeadGroup: group}, "dead-1 dead-2"},
		{&v1.ListExecutionsRequest{DeadBefore: later}, "dead-1 dead-2"},
		{&v1.ListExecutionsRequest{DeadBefore: later, NewestFirst: true}, "dead-1 dead-2"},
		{&v1.ListExecutionsRequest{DeadBefore: later, State: v1.ExecutionState_EXECUTION_STATE_SUCCEEDED}, ""},
		{&v1.ListExecutionsRequest{DeadBefore: later, State: v1.ExecutionState_EXECUTION_STATE_SUCCEEDED, NewestFirst: true}, ""},
		{&v1.ListExecutionsRequest{DeadBefore: later, FinishedBefore: start}, ""},
		{&v1.ListExecutionsRequest{DeadBefore: start, FinishedBefore: later}, ""},
		{&v1.ListExecutionsRequest{DeadBefore: start, FinishedSince: later, NewestFirst: true}, ""},
		{&v1.ListExecutionsRequest{FinishedSince: start}, "dead-1 dead-2 succeeded"},
		{&v1.ListExecutionsRequest{FinishedSince: start, Suspended: new(true)}, ""},
		{&v1.ListExecutionsRequest{Suspended: new(true)}, "suspended"},
		{&v1.ListExecutionsRequest{Suspended: new(true), NewestFirst: true}, ""},
	} {
		var got []string
		for _, id := range s.jobsOfExecutions(c.req) {
			got = append(got, id[strings.IndexByte(id, '}')+1:])
		}
		slices.Sort(got)
		if strings.Join(got, " ") != c.want {
			t.Errorf("{%v} lists %q, want %q", c.req, got, c.want)
		}
	}
	if count, _ := s.deadGroupID(); count != 2 {
		t.Errorf("the groups have %d executions, want only the 2 dead letters", count)
	}
}

// deadGroupID returns the number of dead letters, and the id of their only group.
func (s *scene) deadGroupID() (uint64, string) {
	res := must(s.services.backlog.GroupDeadLetters(s.t.Context(), &v1.GroupDeadLettersRequest{}))
	return res.Count, res.Groups[0].Id
}

// A token begins with a hash of the list's filters. These are the beginnings that version 0.5.0 issues and accepts.
func TestEveryFilterKeepsItsPageTokens(t *testing.T) {
	s := newMixedScene(t)
	_, group := s.deadGroupID()
	h := must(handlerOn(s.b, Options{Logger: testLogger(t)}))
	const since, before = "2026-01-01T00:00:00Z", "2026-01-02T00:00:00.0005Z"
	for _, c := range [][2]string{
		{"jobs?label=team=a&label=env&label=env&id_prefix=%7B", "Ac0JIXtlFAkB"},
		{"jobs?queue=default&search=dead&newest_first=true", "AThvcB6wbfUD"},
		{"executions?label=team=a&label=env&label=env&queue=default&kind=EXECUTION_KIND_SCHEDULE", "AQRn_Y3CLQZQ"},
		{"executions?dead_reason=DEAD_REASON_FAILED&dead_before=" + before + "&dead_group=" + group, "AajbJfqu2Y-5"},
		{"executions?finished_since=" + since + "&finished_before=" + before + "&handler=send&sequence_key=k&suspended=false", "ATIfrRW1-MPL"},
		{"executions?newest_first=true&state=EXECUTION_STATE_DEAD&error_contains=closed", "ASDxndmQACxs"},
		{
			"executions?where.label=team&where.label=env&where.queue=default&where.kind=EXECUTION_KIND_SCHEDULE&where.sequence_key=k",
			"AfOCuUdG5rcp",
		},
		{"executions?where.state=EXECUTION_STATE_DEAD&where.handler=send&where.suspended=false&where.before=" + before, "AT-OUZ8Wc_ho"},
		{"failures?queue=default&since=" + since + "&before=" + before, "AVrqst852sSg"},
	} {
		if got := nextToken(t, h, c[0]+"&"); !strings.HasPrefix(got, c[1]) {
			t.Errorf("%s issues %q, want %q at its start", c[0], got, c[1])
		}
	}
}

// A leader of version 0.5.0 keeps a shard below the base level until its own upgrade is complete.
func TestATaskIsRefusedWhileAShardWouldIgnorePartOfItsFilter(t *testing.T) {
	s := newJobScene(t, bound.BaseLevel-1)
	s.deadLetter(&v1.JobSpec{Id: "dead"})
	s.create(&v1.JobSpec{Id: "waiting", Schedule: in(time.Hour)})
	where := &v1.ExecutionFilter{Handler: "none"}

	purged, err := s.PurgeDeadLetters(t.Context(), &v1.PurgeDeadLettersRequest{Where: where})
	expectUpgradeAdvice(t, "a purge", "where", err)
	_, err = s.PurgeDeadLetters(t.Context(), &v1.PurgeDeadLettersRequest{Sequence: &v1.DeadLetterSequenceFilter{Key: "none"}})
	expectUpgradeAdvice(t, "a purge of a sequence", "where", err)
	_, err = s.RequeueDeadLetters(t.Context(), &v1.RequeueDeadLettersRequest{Group: &v1.DeadLetterGroupFilter{Id: "0123456789abcdef"}})
	expectUpgradeAdvice(t, "a requeue of a group", "where", err)
	cancelled, err := s.services.backlog.CancelExecutions(t.Context(), &v1.CancelExecutionsRequest{Where: where})
	expectUpgradeAdvice(t, "a cancellation", "where", err)
	if n := purged.GetTask().GetDoneCount() + cancelled.GetTask().GetDoneCount(); n > 0 {
		t.Errorf("%d executions that do not match were purged or cancelled", n)
	}
}
