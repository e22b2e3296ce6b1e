package rpc

import (
	"strings"
	"testing"
	"time"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/fsm/bound"
	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// expectUpgradeAdvice expects the API's own refusal. That of the state machine would come too late for a replica of the last release.
func expectUpgradeAdvice(t *testing.T, call, option string, err error) {
	t.Helper()
	if connect.CodeOf(err) != connect.CodeFailedPrecondition || !strings.Contains(err.Error(), option+" needs") ||
		!strings.Contains(err.Error(), "once every node is upgraded") {
		t.Errorf("%s with %s returned %v", call, option, err)
	}
}

// This test changes a declaration, so it must not be parallel.
func TestTheAPIRefusesAnOptionBelowItsDeclaredLevel(t *testing.T) {
	o := joboption.CleanupTimeout
	defer func(level uint32) { o.Level = level }(o.Level)
	o.Level = bound.BaseLevel + 1
	s, job := newJobScene(t, bound.BaseLevel), &v1.JobSpec{CleanupTimeout: durationpb.New(time.Minute)}
	s.create(&v1.JobSpec{Id: "plain", Schedule: in(time.Hour)})

	_, err := s.CreateJob(t.Context(), &v1.CreateJobRequest{Job: job})
	expectUpgradeAdvice(t, "a create", o.Name, err)
	_, err = s.PutJob(t.Context(), &v1.PutJobRequest{Id: "plain", Job: job})
	expectUpgradeAdvice(t, "a put", o.Name, err)
	mask := &fieldmaskpb.FieldMask{Paths: []string{o.Name}}
	_, err = s.UpdateJob(t.Context(), &v1.UpdateJobRequest{Id: "plain", Job: &v1.JobPatch{}, UpdateMask: mask})
	expectUpgradeAdvice(t, "a reset", o.Name, err)

	newJobScene(t, o.Level).create(job)
}

func TestAnUndeleteRefusesAJobWithAnOptionOfAHigherLevel(t *testing.T) {
	s, template := newJobScene(t, joboption.SafeDefaults.Level-1), &storagev1.Template{Queue: "q", SafeDefaults: true}
	for _, saved := range []*storagev1.SavedJob{
		{Job: &storagev1.Job{Template: template}},
		{Job: &storagev1.Job{Queue: "q"}, Executions: []*storagev1.SavedExecution{{Execution: &storagev1.Execution{Template: template}}}},
	} {
		saved.Tenant, saved.JobId = limits.DefaultName, "j"
		req := &v1.UndeleteJobsRequest{Tenant: saved.Tenant, Jobs: [][]byte{must(saved.MarshalVT())}}
		_, err := s.services.undeletes.UndeleteJobs(t.Context(), req)
		expectUpgradeAdvice(t, "an undelete", joboption.SafeDefaults.Name, err)
	}
}
