package rpc

import (
	"context"
	"errors"
	"fmt"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/fsm/rows"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/rpc/internal/guard"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
	"github.com/carillon-scheduler/carillon/rpc/internal/service/jobs"
	"github.com/carillon-scheduler/carillon/shard"
)

// warningsDuring runs a handler within a call, and returns the call's warnings as "code: message" lines.
func (s *scene) warningsDuring(handle func(ctx context.Context)) string {
	c := &call.Call{}
	ctx, caller := s.guard.Begin(httptest.NewRequestWithContext(s.t.Context(), "POST", "/", nil), c)
	if err := s.guard.Authenticate(caller); err != nil {
		s.t.Fatal(err)
	}
	handle(ctx)
	var text strings.Builder
	for _, w := range c.Warnings {
		fmt.Fprintf(&text, "%s: %s\n", w.Code, w.Message)
	}
	return text.String()
}

func (s *scene) warningsOfCreate(job *carillonv1.JobSpec, idempotencyKey string) string {
	return s.warningsDuring(func(ctx context.Context) {
		must(s.CreateJob(ctx, &carillonv1.CreateJobRequest{Job: job, IdempotencyKey: idempotencyKey}))
	})
}

// viewCounter counts the reads of shards.
type viewCounter struct {
	shard.Viewer
	mu sync.Mutex // shards are read concurrently
	n  int
}

func (v *viewCounter) View(ctx context.Context, shard uint32, stale bool, fn func(rows.Reader) error) error {
	v.mu.Lock()
	v.n++
	v.mu.Unlock()
	return v.Viewer.View(ctx, shard, stale, fn)
}

func (s *scene) countJobViews() *viewCounter {
	v := &viewCounter{Viewer: s.b}
	s.jobHandlers.Shards.Viewer = v
	return v
}

func TestAJobWithoutAScheduleIsDueAtOnce(t *testing.T) {
	s := newKeyScene(t, 2)
	first := s.create(&carillonv1.JobSpec{Id: "created"})
	must(s.PutJob(t.Context(), &carillonv1.PutJobRequest{Id: "put", Job: &carillonv1.JobSpec{}}))
	must(s.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{{Job: &carillonv1.JobSpec{}}}}))
	s.b.pass(1) // the shortest delay
	if leases := s.claimAll(); len(leases) != 3 || first.NextTime.AsTime().UnixMilli() != s.b.now {
		t.Errorf("claimed %d of 3 executions; the receipt is %v", len(leases), first)
	}
	if again := s.create(&carillonv1.JobSpec{Id: "created", Schedule: in(0)}); !proto.Equal(first, again) {
		t.Errorf("a delay of 0 is another request: %v", again)
	}
	s.refusedAt("job.schedule", &carillonv1.JobSpec{Schedule: &carillonv1.Schedule{}})
}

func TestOnARealClockOnlyAZeroDelayIsDueInItsOwnEntry(t *testing.T) {
	s := newKeyScene(t, 1)
	first := s.create(&carillonv1.JobSpec{Id: "rounded"})
	s.testServer = withHandlers(must(assembleOn(s.b, Options{Logger: testLogger(t), KeepsZeroDelay: true})))
	if again := s.create(&carillonv1.JobSpec{Id: "rounded"}); !proto.Equal(first, again) {
		t.Errorf("the retry of a create whose delay was rounded up got %v, want %v", again, first)
	}
	s.create(&carillonv1.JobSpec{Schedule: in(1)})
	s.create(&carillonv1.JobSpec{Schedule: in(0)})
	s.create(&carillonv1.JobSpec{})
	must(s.PutJob(t.Context(), &carillonv1.PutJobRequest{Id: "put", Job: &carillonv1.JobSpec{}}))
	s.b.pass(0)
	if leases := s.claimAll(); len(leases) != 3 {
		t.Errorf("claimed %d executions, want the 3 without a delay", len(leases))
	}
}

func TestCreatingAFinishedJobAgainWarns(t *testing.T) {
	s := newKeyScene(t, 2)
	views := s.countJobViews()
	job := &carillonv1.JobSpec{Id: "a"}
	if got := s.warningsOfCreate(job, "k"); got != "" || views.n != 0 {
		t.Errorf("a new job caused %d reads and the warnings %q", views.n, got)
	}
	lease := s.startDueKeyed()
	if got := s.warningsOfCreate(job, ""); got != "" {
		t.Errorf("while the job runs: %s", got)
	}
	must(s.finish(lease, &carillonv1.Succeeded{}))
	got := s.warningsOfCreate(job, "")
	for _, want := range []string{
		`job_finished: job "a" already exists and has finished (succeeded at 2026-01-01T00:01:00Z), so it will not run again`,
		"new id", "unique_key", "trigger", "delete",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("the warning %q lacks %q", got, want)
		}
	}
	s.b.failView = errors.New("cannot read")
	if got := s.warningsOfCreate(job, ""); got != "" {
		t.Errorf("after a failed read: %s", got)
	}
	s.b.failView = nil
	must(s.DeleteJob(t.Context(), &carillonv1.DeleteJobRequest{Id: "a"}))
	if got := s.warningsOfCreate(job, "k"); !strings.Contains(got, "no longer exists") {
		t.Errorf("a repeated create of a deleted job: %q", got)
	}

	recurring := &carillonv1.JobSpec{Id: "b", Schedule: every(&carillonv1.Every{Interval: convert.Duration(60_000), MaxRuns: 1})}
	s.create(recurring)
	s.b.pass(60_000)
	if got := s.warningsOfCreate(recurring, ""); !strings.Contains(got, "has finished") || strings.Contains(got, "unique_key") {
		t.Errorf("an exhausted recurring job: %q", got)
	}
}

func TestTheWarningOfAFinishedJobRespectsGrants(t *testing.T) {
	s := newKeyScene(t, 1)
	job := &carillonv1.JobSpec{Id: "a", Queue: "mail", Schedule: in(time.Minute)}
	s.create(job)
	must(s.UpdateJob(t.Context(), &carillonv1.UpdateJobRequest{Id: "a", Job: &carillonv1.JobPatch{Queue: new(limits.DefaultName)}}))
	must(s.finish(s.startDueKeyed(), &carillonv1.Succeeded{}))
	for queue, isVisible := range map[string]bool{"mail": false, "*": true} {
		got := s.warningsDuring(func(ctx context.Context) {
			guard.CallerOf(ctx).Effective = &access.Principal{Grants: []access.Grant{grant(access.Producer, "*", queue)}}
			must(s.CreateJob(ctx, &carillonv1.CreateJobRequest{Job: job}))
		})
		if (got != "") != isVisible {
			t.Errorf("with a grant for queue %q the warnings are %q", queue, got)
		}
	}
}

func TestBatchDetailsSayWhichJobsExistedAndHaveFinished(t *testing.T) {
	s := newKeyScene(t, 2)
	req := &carillonv1.BatchCreateJobsRequest{RequestId: "r", WithDetails: true}
	for _, job := range []*carillonv1.JobSpec{
		{Id: "finished"}, {Id: "pending", Schedule: in(time.Hour)}, {Id: "."}, {UniqueKey: "u", Queue: "q"}, {UniqueKey: "u", Queue: "q"},
	} {
		req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: job})
	}
	must(s.finish(s.claimOne(&carillonv1.JobSpec{Id: "finished"}), &carillonv1.Succeeded{}))
	s.create(req.Items[1].Job)
	var got []string
	headers := s.warningsDuring(func(ctx context.Context) {
		for _, r := range must(s.BatchCreateJobs(ctx, req)).Results {
			text := fmt.Sprint(r.Existed)
			for _, w := range r.Warnings {
				text += " " + w.Code
			}
			got = append(got, text)
		}
	})
	if want := []string{"true job_finished", "true", "false dot_id", "false", "true"}; !slices.Equal(got, want) || headers != "" {
		t.Errorf("the details are %q, want %q; the call's own warnings are %q", got, want, headers)
	}
	req.WithDetails = false
	headers = s.warningsDuring(func(ctx context.Context) {
		for _, r := range must(s.BatchCreateJobs(ctx, req)).Results {
			if r.Existed || len(r.Warnings) > 0 {
				t.Errorf("without with_details a result is %v", r)
			}
		}
	})
	if !strings.Contains(headers, "job_finished") || !strings.Contains(headers, "dot_id") {
		t.Errorf("without with_details the call's warnings are %q", headers)
	}
}

func TestABatchOfDuplicatesReadsEachShardOnce(t *testing.T) {
	s := newKeyScene(t, 2)
	req := &carillonv1.BatchCreateJobsRequest{RequestId: "r", WithDetails: true}
	for range jobs.MaxFinishedChecks + 1 {
		req.Items = append(req.Items, &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{}})
	}
	must(s.BatchCreateJobs(t.Context(), req))
	s.b.pass(1)
	for _, lease := range s.claimAll() {
		must(s.finish(lease, &carillonv1.Succeeded{}))
	}
	views, existed, warned := s.countJobViews(), 0, 0
	for _, r := range must(s.BatchCreateJobs(t.Context(), req)).Results {
		if warned += len(r.Warnings); r.Existed {
			existed++
		}
	}
	if views.n != 2 || existed != len(req.Items) || warned != jobs.MaxFinishedChecks {
		t.Errorf("%d reads; %d items existed and %d have a warning", views.n, existed, warned)
	}
}

func TestAnUntaggedJobUnderAPerKeyLimitWarns(t *testing.T) {
	s := newKeyScene(t, 4)
	limit := func(queue string, limits *storagev1.Limits) {
		must(s.b.PutQueue(t.Context(), &storagev1.QueueSettings{Name: queue, Limits: limits}, 0))
	}
	limit("one", &storagev1.Limits{Era: 1, KeyConcurrency: 1})
	limit("slow", &storagev1.Limits{Era: 1, KeyRate: &storagev1.Rate{Starts: 1, PerMs: 1000}})
	for _, c := range []struct {
		job  *carillonv1.JobSpec
		want string
	}{
		{&carillonv1.JobSpec{Queue: "one", FairnessKey: "c1"}, "tag_id (--tag-id)"},
		{&carillonv1.JobSpec{Queue: "one", FairnessKey: "c1", Id: "{}a"}, "untagged_job"},
		{&carillonv1.JobSpec{Queue: "slow", FairnessKey: "c1", Id: "a"}, "untagged_job"},
		{&carillonv1.JobSpec{Queue: "one", FairnessKey: "c1", UniqueKey: "k"}, "use the fairness key as"},
		{&carillonv1.JobSpec{Queue: "one", FairnessKey: "c1", UniqueKey: "c1"}, ""},
		{&carillonv1.JobSpec{Queue: "one", FairnessKey: "c1", Id: "a{c1}"}, ""},
		{&carillonv1.JobSpec{Queue: "one", FairnessKey: "c1", TagId: true}, ""},
		{&carillonv1.JobSpec{Queue: "unread"}, ""},
		{&carillonv1.JobSpec{Queue: "later", FairnessKey: "c1"}, ""},
	} {
		if got := s.warningsOfCreate(c.job, ""); !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%v: the warnings are %q, want %q", c.job, got, c.want)
		}
	}
}

func TestIDsThatAreDotSegmentsWarn(t *testing.T) {
	for id, warns := range map[string]bool{".": true, "..": true, "...": false, "a.b": false} {
		s := newKeyScene(t, 1)
		job := &carillonv1.JobSpec{Id: id, Schedule: in(time.Hour)}
		put := s.warningsDuring(func(ctx context.Context) { must(s.PutJob(ctx, &carillonv1.PutJobRequest{Id: id, Job: job})) })
		for _, got := range []string{put, s.warningsOfCreate(job, "")} {
			if strings.HasPrefix(got, "dot_id: ") != warns {
				t.Errorf("id %q: the warnings are %q", id, got)
			}
		}
	}
}
