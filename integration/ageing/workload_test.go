//go:build soak

package ageing

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/durable"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// permanent names the tenant, the queue and the worker that last for the whole test.
const permanent = "permanent"

// adHocQueues is the number of queues a week that get no settings. It is enough to reach the limit of 500 queues with metric series
// of their own during the warm-up. Those series expire by the real clock.
const adHocQueues = 8

// workflow has a step that runs once for each item of the result of another.
var workflow = []client.Step{{Name: "list"}, {Name: "each", After: []string{"list"}, ForEach: "list"}, {Name: "last", After: []string{"each"}}}

// everyKind returns a job of each kind, with keys that are derived from name. The payload selects the behaviour of handle.
func everyKind(name string) []client.Job {
	retry := &client.RetryPolicy{MaxAttempts: 2, FirstDelay: durationpb.New(time.Minute), JitterThousandths: new(uint32)}
	return []client.Job{
		{ID: "one-shot", Schedule: client.After(time.Minute)},
		{ID: "large", Payload: make([]byte, 8<<10)},
		{ID: "cancelled", Schedule: client.After(10 * week)},
		{ID: "recurring-interval", Schedule: client.Every(2 * time.Minute)},
		{ID: "recurring-cron", Schedule: client.Cron("Europe/Berlin", "*/2 * * * *"), Overlap: v1.Overlap_OVERLAP_QUEUE_ONE},
		{ID: "retried", Payload: []byte("fail once"), Retry: retry},
		{ID: "dead", Payload: []byte("fail")},
		{ID: "requeued", Payload: []byte("fail")},
		{ID: "purged", Payload: []byte("fail")},
		{ID: "durable", Payload: []byte("durable")},
		{ID: "workflow", Steps: workflow},
		{ID: "dead-workflow", Steps: workflow, Payload: []byte("fail")},
		{UniqueKey: name},
		{DebounceKey: name, Schedule: client.After(time.Minute)},
		{DebounceKey: name, Schedule: client.After(time.Minute)},
		{SequenceKey: name},
		{SequenceKey: name, Payload: []byte("fail once"), Retry: retry},
	}
}

func handle(ctx context.Context, e *client.Execution) ([]byte, error) {
	client.Logger(ctx).Info("started")
	switch behaviour := string(e.Payload); {
	case behaviour == "fail":
		return nil, client.NonRetryable(errors.New("cannot run " + e.JobID))
	case behaviour == "fail once" && e.Attempt == 1:
		return nil, errors.New("try again")
	case behaviour == "durable":
		return nil, runDurableSteps(ctx, e.Queue)
	}
	return []byte("[1,2]"), nil
}

func runDurableSteps(ctx context.Context, queue string) error {
	if _, err := durable.Run(ctx, "run", func(context.Context) (int, error) { return 1, nil }); err != nil {
		return err
	}
	child, err := durable.StartJob[[]int](ctx, "child", client.Job{Queue: queue})
	if err != nil {
		return err
	}
	if _, err := child.Result(ctx); err != nil {
		return err
	}
	if _, _, err := durable.Wait[int](ctx, "approved", day); err != nil {
		return err
	}
	return durable.Sleep(ctx, "sleep", time.Minute)
}

func (s *server) startWorker(c *client.Client, name string, queues ...string) (stop func()) {
	config := client.WorkerConfig{Name: name, Queues: queues, Concurrency: 32, CaptureLogs: true, Logger: slog.New(slog.DiscardHandler)}
	return s.background(client.NewWorker(c, config, handle).Run)
}

// limitedQueue returns settings whose limits are tracked but too high to delay the workload.
func limitedQueue(name string) *v1.CreateQueueRequest {
	return &v1.CreateQueueRequest{Queue: &v1.Queue{Name: name, Concurrency: 100, KeyConcurrency: 50, KeyStartRate: highRate()}}
}

func highRate() *v1.Rate { return &v1.Rate{Starts: 100_000, Per: durationpb.New(time.Second)} }

// startPermanentJobs creates recurring jobs that are due at the end of each week, when the clock stops for their worker.
func (s *server) startPermanentJobs() {
	s.must(s.api.CreateQueue(s.t.Context(), limitedQueue(permanent)))
	weekly := client.Cron("UTC", "0 0 * * MON")
	for _, job := range []client.Job{
		{Schedule: client.Every(week)}, {Schedule: weekly}, {Schedule: weekly, Steps: workflow}, {Schedule: weekly, Payload: []byte("fail")},
	} {
		job.Tenant, job.Queue = permanent, permanent
		s.must(s.api.Create(s.t.Context(), job))
	}
	s.t.Cleanup(s.startWorker(s.api, permanent, permanent))
}

// runWeek runs the same workload as in every other week, under names that are never used again.
func (s *server) runWeek(n int) {
	ctx, name, end := s.t.Context(), fmt.Sprintf("week%03d", n), s.now.Add(week)
	s.must(s.api.CreateQueue(ctx, limitedQueue(name)))
	s.must(s.api.CreateTenant(ctx, &v1.CreateTenantRequest{Tenant: &v1.Tenant{Name: name, StartRate: highRate(), MaxPendingJobs: 10_000}}))
	token, err := s.api.CreateToken(ctx, &v1.CreateTokenRequest{Name: name, Grants: []*v1.Grant{{Role: v1.Role_ROLE_ADMIN}}})
	s.check(err)
	c := s.connect(client.WithToken(token.Secret))
	consumer, err := c.CreateEventConsumer(ctx, &v1.CreateEventConsumerRequest{Name: name})
	s.check(err)

	s.runJobs(c, name)

	events, err := c.ReadEvents(ctx, &v1.ReadEventsRequest{Cursor: consumer.Cursor})
	s.check(err)
	s.must(c.CommitEventConsumer(ctx, &v1.CommitEventConsumerRequest{Name: name, Cursor: events.Cursor, ExpectedVersion: consumer.Version}))
	s.check(c.DeleteEventConsumer(ctx, &v1.DeleteEventConsumerRequest{Name: name}))
	s.check(c.Close())
	s.check(s.api.RevokeToken(ctx, &v1.RevokeTokenRequest{Name: name}))
	s.must(s.api.DeleteTenant(ctx, &v1.DeleteTenantRequest{Name: name}))
	s.must(s.api.DeleteQueue(ctx, &v1.DeleteQueueRequest{Name: name}))
	s.advance(end.Sub(s.now))
}

// runJobs runs every kind of job in two tenants. The week's tenant will be deleted, but only retention cleans up the permanent one.
func (s *server) runJobs(c *client.Client, name string) {
	ctx, tenants, queues := s.t.Context(), []string{name, permanent}, []string{name}
	for i := range adHocQueues {
		adHoc := fmt.Sprint(name, "-", i)
		queues = append(queues, adHoc)
		s.must(c.Create(ctx, client.Job{Tenant: adHoc, Queue: adHoc}))
	}
	s.must(c.CreatePauseRule(ctx, &v1.CreatePauseRuleRequest{Rule: &v1.PauseRule{Id: name, Label: []string{"week=" + name}}}))
	for _, tenant := range tenants {
		for _, job := range everyKind(name) {
			if job.ID != "" {
				job.ID = name + job.ID
			}
			job.Tenant, job.Queue, job.FairnessKey, job.Labels = tenant, tenant, job.ID, map[string]string{"week": name}
			s.must(c.Create(ctx, job))
		}
	}
	s.must(c.DeletePauseRule(ctx, &v1.DeletePauseRuleRequest{Id: name}))
	defer s.startWorker(c, name, queues...)()
	s.advance(time.Minute)
	s.advance(time.Minute)
	for _, tenant := range tenants {
		s.operate(c, tenant, name)
	}
	s.advance(time.Minute)
	for _, tenant := range tenants {
		s.must(c.DeleteJobs(ctx, &v1.DeleteJobsRequest{Filter: &v1.JobFilter{Tenant: tenant, IdPrefix: name + "recurring"}}))
	}
	s.advance(time.Minute)
	s.advance(time.Minute)
	for _, tenant := range tenants {
		s.expectSuccess(tenant, name+"one-shot", name+"retried", name+"workflow", name+"durable")
	}
}

// operate makes an operator's calls on the jobs of a week. Most of them start bulk tasks.
func (s *server) operate(c *client.Client, tenant, name string) {
	ctx := s.t.Context()
	s.must(c.SignalJob(ctx, &v1.SignalJobRequest{Tenant: tenant, Id: name + "durable", Name: "approved", Payload: []byte("1")}))
	s.must(c.TriggerJob(ctx, &v1.TriggerJobRequest{Tenant: tenant, Id: name + "recurring-interval"}))
	s.must(c.BackfillJob(ctx, &v1.BackfillJobRequest{
		Tenant: tenant, Id: name + "recurring-cron", From: timestamppb.New(s.now.Add(-8 * time.Minute)), To: timestamppb.New(s.now.Add(-5 * time.Minute)),
	}))
	s.must(c.RequeueDeadLetters(ctx, &v1.RequeueDeadLettersRequest{Filter: &v1.DeadLetterFilter{Tenant: tenant, JobId: name + "requeued"}}))
	s.must(c.PurgeDeadLetters(ctx, &v1.PurgeDeadLettersRequest{Filter: &v1.DeadLetterFilter{Tenant: tenant, JobId: name + "purged"}}))
	// Dead letters stay until they are purged.
	monthAgo := timestamppb.New(s.now.Add(-4 * week))
	s.must(c.PurgeDeadLetters(ctx, &v1.PurgeDeadLettersRequest{Filter: &v1.DeadLetterFilter{Tenant: tenant, DeadBefore: monthAgo}}))
	s.must(c.CancelExecutions(ctx, &v1.CancelExecutionsRequest{Filter: &v1.JobFilter{Tenant: tenant, IdPrefix: name + "cancelled"}}))
	s.must(c.ExplainJob(ctx, &v1.ExplainJobRequest{Tenant: tenant, Id: name + "dead"}))
}

// expectSuccess keeps the test from passing because nothing ran.
func (s *server) expectSuccess(tenant string, ids ...string) {
	ctx, cancel := context.WithTimeout(s.t.Context(), hangTimeout)
	defer cancel()
	for _, id := range ids {
		e, err := s.api.WaitJob(ctx, &v1.WaitJobRequest{Tenant: tenant, Id: id})
		if err == nil {
			_, err = client.ResultOf(e)
		}
		if err != nil {
			why, _ := s.api.ExplainJob(s.t.Context(), &v1.ExplainJobRequest{Tenant: tenant, Id: id}) // only for the message
			s.t.Fatalf("job %s of tenant %s did not succeed: %v\n%v", id, tenant, err, why)
		}
	}
}
