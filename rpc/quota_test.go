package rpc

import (
	"strings"
	"testing"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/apierror"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
)

// Whatever makes new work of a tenant over its quota is refused, without the hint that would make clients try again. Retries of what was accepted get
// the first answer, and what is there may be changed.
func TestTenantOverItsQuota(t *testing.T) {
	s := newScene(t, 2)
	job := func(id string) *carillonv1.CreateJobRequest {
		return &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{Id: id, Tenant: "acme", Schedule: every(&carillonv1.Every{Interval: convert.Duration(3_600_000)})}}
	}
	put := func(id string, queue string) *carillonv1.PutJobRequest {
		return &carillonv1.PutJobRequest{Id: id, Tenant: "acme", Job: &carillonv1.JobSpec{Queue: queue, Schedule: every(&carillonv1.Every{Interval: convert.Duration(3_600_000)})}}
	}
	trigger := func(key string) *carillonv1.TriggerJobRequest {
		return &carillonv1.TriggerJobRequest{Id: "there", Tenant: "acme", IdempotencyKey: key}
	}
	must(s.CreateJob(t.Context(), job("there")))
	first := must(s.TriggerJob(t.Context(), trigger("k"))).ExecutionId
	s.b.full = map[string]string{"acme": "tenant acme is full"}

	now := convert.Time(s.b.NowMS())
	plan := put("new", "q")
	plan.ValidateOnly = true
	for what, err := range map[string]error{
		"create":   errorAlone(s.CreateJob(t.Context(), job("new"))),
		"put":      errorAlone(s.PutJob(t.Context(), put("new", "q"))),
		"plan":     errorAlone(s.PutJob(t.Context(), plan)),
		"trigger":  errorAlone(s.TriggerJob(t.Context(), trigger("other"))),
		"backfill": errorAlone(s.BackfillJob(t.Context(), &carillonv1.BackfillJobRequest{Id: "there", Tenant: "acme", From: now, To: now})),
	} {
		answer, _ := apierror.From(err)
		if answer.Code() != connect.CodeResourceExhausted || !strings.Contains(answer.Message(), "acme is full") || retryAfterOf(answer) != "" || apierror.Item(err).RetryAfter != nil {
			t.Errorf("%s: got %v", what, answer)
		}
	}
	must(s.CreateJob(t.Context(), job("there")))
	must(s.PutJob(t.Context(), put("there", "other")))
	if again := must(s.TriggerJob(t.Context(), trigger("k"))).ExecutionId; again != first {
		t.Errorf("a retried trigger answers %s, the first was %s", again, first)
	}
	other := job("new")
	other.Job.Tenant = "other"
	must(s.CreateJob(t.Context(), other))
}

func errorAlone[T any](_ T, err error) error { return err }

// An update changes the figures that it names; a tenant without a quota has no usage to show.
func TestQuotaSettings(t *testing.T) {
	s := newScene(t, 1)
	created := must(s.CreateTenant(t.Context(), withQuota(5, 0, 1<<30))).Tenant
	if created.MaxPendingJobs != 5 || created.MaxReadyExecutions != 0 || created.MaxStoredBytes != 1<<30 || created.Usage.GetPendingJobs() != 7 {
		t.Errorf("created %v", created)
	}
	must(s.CreateTenant(t.Context(), withQuota(5, 0, 1<<30)))
	_, err := s.CreateTenant(t.Context(), withQuota(6, 0, 1<<30))
	wantCode(t, err, connect.CodeAlreadyExists)
	update := func(patch *carillonv1.TenantPatch, fields ...string) *carillonv1.Tenant {
		return must(s.UpdateTenant(t.Context(), &carillonv1.UpdateTenantRequest{
			Name: "t", Tenant: patch, UpdateMask: &fieldmaskpb.FieldMask{Paths: fields},
		})).Tenant
	}
	if got := update(&carillonv1.TenantPatch{MaxReadyExecutions: new(uint64(9))}); got.MaxPendingJobs != 5 || got.MaxReadyExecutions != 9 {
		t.Errorf("updated to %v", got)
	}
	if got := update(&carillonv1.TenantPatch{}, "max_pending_jobs", "max_ready_executions", "max_stored_bytes"); got.Usage != nil || got.MaxStoredBytes != 0 {
		t.Errorf("without a quota it is %v", got)
	}
}
