package rpc

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/idhash"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/propose"
	"github.com/carillon-scheduler/carillon/shard"
)

// sequenceBatch has n jobs of the sequence "k", with mixed priorities and their indexes as ids.
func sequenceBatch(n, payloadBytes int) *carillonv1.BatchCreateJobsRequest {
	req := &carillonv1.BatchCreateJobsRequest{}
	for i := range n {
		req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{
			Id: fmt.Sprint(i), SequenceKey: "k", Priority: new(uint32(1 + i*4%9)), Payload: make([]byte, payloadBytes),
		}})
	}
	return req
}

// chunkings has the payload sizes that put a small batch into one command, and into one per item.
var chunkings = map[string]int{"one chunk": 0, "many chunks": propose.MaxChunkBytes}

// wantOutcomes sends a batch. An outcome is "ok", an error code, or "behind" for an item that follows a failed one.
func (s *scene) wantOutcomes(req *carillonv1.BatchCreateJobsRequest, want string) {
	s.t.Helper()
	var got []string
	for _, r := range must(s.BatchCreateJobs(s.t.Context(), req)).Results {
		outcome := cmp.Or(r.GetError().GetCode(), "ok")
		if outcome == "failed_precondition" && r.GetError().Field == "sequence_key" {
			outcome = "behind"
		}
		got = append(got, outcome)
	}
	if !slices.Equal(got, strings.Fields(want)) {
		s.t.Errorf("the outcomes are %s, want %s", got, want)
	}
}

// wantSequenceRun expects exactly the first n jobs of a sequenceBatch to run, one at a time and in order.
func (s *scene) wantSequenceRun(n int) {
	s.t.Helper()
	s.b.pass(1)
	for i := range n {
		leases := s.claimAll()
		if len(leases) != 1 || leases[0].JobId != fmt.Sprint("{k}", i) {
			s.t.Fatalf("at position %d, claimed %d: %.200s", i, len(leases), fmt.Sprint(leases))
		}
		must(s.finish(leases[0], &carillonv1.Succeeded{}))
	}
	if leases := s.claimAll(); len(leases) > 0 {
		s.t.Errorf("job %s runs too", leases[0].JobId)
	}
}

func TestASequenceKeepsTheOrderOfItsBatchWhenCommandsAreReordered(t *testing.T) {
	s := newScene(t, 4)
	s.jobHandlers.Shards.Proposer = reversingProposer{s.b}
	s.wantOutcomes(sequenceBatch(60, propose.MaxChunkBytes/4), strings.Repeat("ok ", 60))
	s.wantSequenceRun(60)
}

func TestASequenceCreatesNothingAfterAFailedItem(t *testing.T) {
	for code, spoil := range map[string]func(*carillonv1.JobSpec){
		"invalid_argument":   func(j *carillonv1.JobSpec) { j.ContentType, j.Tenant, j.Queue = "\n", "default", "default" },
		"resource_exhausted": func(j *carillonv1.JobSpec) { j.Priority = new(uint32(0)) },
		"already_exists":     func(j *carillonv1.JobSpec) { j.Id = "0" },
	} {
		for name, size := range chunkings {
			t.Run(code+" in "+name, func(t *testing.T) {
				s, req := newScene(t, 2), sequenceBatch(5, size)
				s.b.strained = map[string]uint32{"default": 1}
				spoil(req.Items[1].Job)
				req.Items[4].Job.Queue = "other" // which makes it another sequence
				s.wantOutcomes(req, "ok "+code+" behind behind ok")
				s.wantOutcomes(sequenceBatch(3, size), "ok ok ok")
				s.wantOutcomes(req, "ok "+code+" ok behind ok") // an earlier receipt is still returned
				s.wantSequenceRun(3)
			})
		}
	}
}

func TestASequenceCreatesNothingAfterAnUnknownOutcome(t *testing.T) {
	for _, applied := range []bool{false, true} {
		s, req := newScene(t, 1), sequenceBatch(4, propose.MaxChunkBytes)
		s.b.applied, s.b.fail = applied, func(uint32, *storagev1.Command) error {
			if s.b.commands == 2 {
				return &shard.Unavailable{Reason: "the leader changed", Ambiguous: true}
			}
			return nil
		}
		s.wantOutcomes(req, "ok unavailable behind behind")
		s.wantOutcomes(req, "ok ok ok ok")
		s.wantSequenceRun(4)
	}
}

// largeJobQuota refuses the first reservations that exceed a size.
type largeJobQuota struct {
	*fakeBackend
	maxBytes, refusals int
}

func (q *largeJobQuota) TakeQuota(_ context.Context, _ time.Duration, _ uint32, _ string, work rows.Usage) (full string, done func(bool)) {
	if work.StoredBytes > int64(q.maxBytes) && q.refusals > 0 {
		full, q.refusals = "too many bytes", q.refusals-1
	}
	return full, func(bool) {}
}

// Case S5.
func TestAnItemOverTheQuotaIsNotOvertakenInItsSequence(t *testing.T) {
	for refusals, want := range map[int]string{100: "ok resource_exhausted behind behind ok", 1: "ok ok ok ok ok"} {
		for name, size := range chunkings {
			t.Run(fmt.Sprint(refusals, " refusals in ", name), func(t *testing.T) {
				s, req := newScene(t, 2), sequenceBatch(5, size)
				s.jobHandlers.Admitter = &largeJobQuota{s.b, size + 1000, refusals}
				req.Items[1].Job.Payload, req.Items[4].Job.Queue = make([]byte, size+1000), "other"
				s.wantOutcomes(req, want)
				s.wantSequenceRun(strings.Count(want, "ok") - 1)
			})
		}
	}
}

func TestAJobInASequenceHasTheTagOfItsKey(t *testing.T) {
	s := newScene(t, 4)
	for _, key := range []string{"k", "not {a} name"} {
		for _, id := range []string{"", "a", "{other}a", idhash.TagOf(key) + "b"} {
			got := s.create(&carillonv1.JobSpec{Id: id, SequenceKey: key}).Id
			if tag := idhash.TagOf(key); !strings.HasPrefix(got, tag) || strings.Count(got, tag) != 1 || s.job(got).SequenceKey != key {
				t.Errorf("with the key %q, the id %q became %q", key, id, got)
			}
		}
	}
	if s.b.pass(1); len(s.claimAll()) != 2 {
		t.Error("want one lease for each key")
	}
}

func TestABlockedJobNamesTheHeadOfItsSequenceAndIsNotLate(t *testing.T) {
	s := newScene(t, 1)
	s.wantOutcomes(sequenceBatch(2, 0), "ok ok")
	s.b.pass(1)
	blocked := must(s.ListExecutions(t.Context(), &carillonv1.ListExecutionsRequest{State: carillonv1.ExecutionState_EXECUTION_STATE_BLOCKED})).Executions
	if len(blocked) != 1 || blocked[0].BlockedBy != "{k}0" || blocked[0].SequenceKey != "k" {
		t.Fatalf("blocked: %v", blocked)
	}
	if must(s.GetExecutionLogs(t.Context(), &carillonv1.GetExecutionLogsRequest{Id: blocked[0].Id})).Finished {
		t.Error("the logs of a blocked execution are finished")
	}
	s.wantSequenceRun(2)
	if e := s.execution(blocked[0].Id); e.Lateness != nil || e.Attempts[0].Lateness != nil || e.BlockedBy != "" {
		t.Errorf("after its run: %v", e)
	}
}

func TestWhatWouldBreakASequenceIsRefused(t *testing.T) {
	g := newGuardedScene(t)
	for _, with := range []string{
		`"schedule":{"every":"1h"}`, `"uniqueKey":"u"`, `"debounceKey":"d"`, `"tagId":true,"fairnessKey":"k"`, `"sequenceOnFailure":7`,
	} {
		shows(t, g.as("admin", "POST /v1/jobs", `{"sequenceKey":"k",`+with+`}`, 400), "job.sequence_")
	}
	shows(t, g.as("admin", "POST /v1/jobs", `{"sequenceOnFailure":"continue"}`, 400), "job.sequence_on_failure")
	shows(t, g.as("admin", "PUT /v1/jobs/a", `{"sequenceKey":"k"}`, 400), "job.sequence_key")

	const job = `{"id":"a","sequenceKey":"k","schedule":{"delay":"1s"}`
	g.as("admin", "POST /v1/jobs", job+`}`, 200)
	g.as("admin", "POST /v1/jobs", job+`,"sequenceOnFailure":"block"}`, 200)
	for call, body := range map[string]string{
		"PUT /v1/jobs/{k}a": `{"schedule":{"delay":"1s"}}`, "PUT /v1/jobs/{k}a?validateOnly=true": `{"schedule":{"delay":"1s"}}`,
		"PATCH /v1/jobs/{k}a": `{"queue":"other"}`, "POST /v1/jobs/{k}a/trigger": `{}`,
	} {
		shows(t, g.as("admin", call, body, 412), "in a sequence")
	}
	for range 2 { // before and after it fires
		shows(t, g.as("admin", "POST /v1/jobs", job+`,"sequenceOnFailure":"continue"}`, 409), "sequence_on_failure")
		shows(t, g.as("admin", "GET /v1/jobs", "", 200), `"sequenceKey":"k"`, "SEQUENCE_ON_FAILURE_BLOCK")
		g.b.pass(1000)
	}
	dead := g.runNext("default", failsPermanently)
	shows(t, g.as("admin", "POST /v1/dead-letters/requeue", `{"executionIds":["`+dead+`"],"toQueue":"other"}`, 412), "in a sequence")
}
