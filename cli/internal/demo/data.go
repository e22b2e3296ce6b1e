package demo

import (
	"context"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

const (
	// exampleBacklog jobs are due at once, so that there are results and dead letters from the start.
	exampleBacklog = 120
	// exampleReminders jobs are due during the next week.
	exampleReminders = 4000
	// exampleLiveIDs is the first number in the ids of the jobs that submitExamples creates.
	exampleLiveIDs = 50_000
)

// createExamples creates the tenants, queues and jobs of demo --keep.
func createExamples(ctx context.Context, api *client.Client, now time.Time) error {
	for _, tenant := range exampleTenants() {
		if _, err := api.CreateTenant(ctx, &carillonv1.CreateTenantRequest{Tenant: tenant}); err != nil {
			return fmt.Errorf("tenant %s: %w", tenant.Name, err)
		}
	}
	for _, queue := range exampleQueues() {
		if _, err := api.CreateQueue(ctx, &carillonv1.CreateQueueRequest{Queue: queue}); err != nil {
			return fmt.Errorf("queue %s: %w", queue.Name, err)
		}
	}
	for jobs := range slices.Chunk(slices.Concat(exampleSchedules(), exampleOneShots(now)), 500) {
		batch := &carillonv1.BatchCreateJobsRequest{}
		for _, job := range jobs {
			batch.Items = append(batch.Items, &carillonv1.CreateJobRequest{Job: job.Spec()})
		}
		results, err := api.BatchCreateJobs(ctx, batch)
		if err != nil {
			return err
		}
		for i, result := range results {
			if result.Err != nil {
				return fmt.Errorf("job %s: %w", jobs[i].ID, result.Err)
			}
		}
	}
	_, err := api.PauseJob(ctx, &carillonv1.PauseJobRequest{Id: "crm-sync", Reason: "The CRM is being migrated", PausedBy: "demo"})
	return err
}

func exampleTenants() []*carillonv1.Tenant {
	return []*carillonv1.Tenant{
		{Name: "shop", Weight: 2, MaxPendingJobs: 100_000, Labels: map[string]string{"plan": "business"}},
		{Name: "blog", MaxPendingJobs: 10_000, StartRate: perSecond(5), Labels: map[string]string{"plan": "free"}},
	}
}

func exampleQueues() []*carillonv1.Queue {
	return []*carillonv1.Queue{
		{Name: "mail", StartRate: perSecond(20), Labels: map[string]string{"team": "growth"}},
		{Name: "webhooks", Concurrency: 8, AttemptTimeout: durationpb.New(30 * time.Second), Labels: map[string]string{"team": "platform"}},
		{Name: "billing", Concurrency: 2, Labels: map[string]string{"team": "payments"}},
		{Name: "reports", Concurrency: 4, Labels: map[string]string{"team": "data"}},
		{Name: "maintenance", Labels: map[string]string{"team": "platform"}},
		{Name: "exports", Paused: true, PauseReason: "The archive bucket is full", Labels: map[string]string{"team": "data"}},
	}
}

func perSecond(starts uint32) *carillonv1.Rate {
	return &carillonv1.Rate{Starts: starts, Per: durationpb.New(time.Second)}
}

// exampleJob returns a job that behaves as task says.
func exampleJob(id, queue, team string, schedule *client.Schedule, task exampleTask) client.Job {
	payload, _ := json.Marshal(task) // strings and numbers always encode
	return client.Job{
		ID: id, Queue: queue, Schedule: schedule, Payload: payload, ContentType: "application/json",
		Labels: map[string]string{"team": team}, FairnessKey: task.Customer,
		Retry: &client.RetryPolicy{MaxAttempts: 3, FirstDelay: durationpb.New(4 * time.Second)},
	}
}

// exampleSchedules returns the recurring jobs.
func exampleSchedules() []client.Job {
	// The index takes longer than its interval, so the overlap policy skips two of every three occurrences.
	index := exampleJob("search-index", "maintenance", "platform", client.Every(10*time.Second), exampleTask{Seconds: 24})
	index.Overlap = carillonv1.Overlap_OVERLAP_SKIP
	jittered := client.Cron("UTC", "*/15 * * * *")
	jittered.Spread = durationpb.New(5 * time.Minute)
	renewals := exampleJob("renewals", "reports", "payments", client.Every(time.Minute), exampleTask{Items: 12})
	renewals.Steps, renewals.Overlap = billingSteps(), carillonv1.Overlap_OVERLAP_SKIP
	jobs := []client.Job{
		index, renewals,
		exampleJob("health-check", "maintenance", "platform", client.Every(5*time.Second), exampleTask{}),
		exampleJob("exchange-rates", "billing", "payments", client.Every(20*time.Second),
			exampleTask{Error: "rates provider: 429 Too Many Requests", Failures: 1}),
		exampleJob("crm-sync", "webhooks", "growth", client.Every(30*time.Second), exampleTask{}),
		exampleJob("sales-dashboard", "reports", "data", client.Cron("UTC", "* * * * *"), exampleTask{Seconds: 12}),
		exampleJob("partner-feed", "webhooks", "platform", client.Cron("UTC", "*/2 * * * *"),
			exampleTask{Error: "partner feed: certificate has expired", Failures: math.MaxUint32}),
		exampleJob("cache-warmup", "maintenance", "platform", jittered, exampleTask{Seconds: 3}),
		exampleJob("audit-export", "exports", "data", client.Cron("UTC", "*/5 * * * *"), exampleTask{}),
		exampleJob("nightly-backup", "maintenance", "platform", client.Cron("Europe/Berlin", "30 2 * * *"), exampleTask{Seconds: 90}),
		exampleJob("morning-digest", "mail", "growth", client.Cron("America/New_York", "0 8 * * MON-FRI"), exampleTask{Seconds: 5}),
		exampleJob("weekly-report", "reports", "data", client.Cron("Asia/Tokyo", "0 9 * * MON"), exampleTask{Seconds: 45}),
		exampleJob("monthly-invoices", "billing", "payments", client.Cron("Australia/Sydney", "0 6 1 * *"), exampleTask{Seconds: 60}),
	}
	// Each customer has an hourly job at minute 0 and a daily one at midnight. They make the spikes in the upcoming load.
	for n := range 150 {
		task, tenant := exampleTask{Customer: exampleCustomer(n)}, exampleTenant(n)
		hourly := exampleJob("usage-"+task.Customer, "billing", "payments", client.Cron("UTC", "0 * * * *"), task)
		zone := [...]string{"UTC", "UTC", "America/Los_Angeles", "Europe/London", "Asia/Kolkata"}[n%5]
		daily := exampleJob("statement-"+task.Customer, "mail", "growth", client.Cron(zone, "0 0 * * *"), task)
		hourly.Tenant, daily.Tenant = tenant, tenant
		hourly.Labels["customer"], daily.Labels["customer"] = task.Customer, task.Customer
		jobs = append(jobs, hourly, daily)
	}
	return jobs
}

// exampleOneShots returns the jobs that are due at once, and reminders for the next week, most of them in the daytime.
func exampleOneShots(now time.Time) (jobs []client.Job) {
	for n := range exampleBacklog {
		jobs = append(jobs, exampleOneShot(n, 1000+n))
	}
	for n := range 8 {
		jobs = append(jobs, exampleJob(fmt.Sprintf("export-%d", 300+n), "exports", "data", nil, exampleTask{Seconds: 4}))
	}
	for n := 0; n < exampleReminders; {
		at := now.Add(time.Minute + rand.N(7*24*time.Hour)).Truncate(time.Second)
		if daylight := math.Sin(math.Pi * float64(at.Hour()) / 24); rand.Float64() > 0.1+daylight*daylight {
			continue
		}
		job := exampleJob(fmt.Sprintf("reminder-%d", 10_000+n), "mail", "growth", client.At(at), exampleTask{Customer: exampleCustomer(n)})
		job.Tenant = exampleTenant(n)
		jobs = append(jobs, job)
		n++
	}
	return jobs
}

// exampleOneShot returns the nth of an endless series of jobs that are due at once. Some are retried, and a few become dead letters.
func exampleOneShot(n, number int) client.Job {
	task := exampleTask{Customer: exampleCustomer(n)}
	name, queue, team := "receipt", "mail", "growth"
	switch n % 6 {
	case 1, 4:
		name, queue, team = "order-event", "webhooks", "platform"
	case 2:
		name, queue, team = "charge", "billing", "payments"
	}
	switch {
	case n%114 == 3:
		task.Error = "smtp: 550 mailbox does not exist"
	case n%102 == 2:
		task.Error = "payment declined: card has expired"
	case n%42 == 1:
		task.Error, task.Failures = "POST /hooks/orders: 503 Service Unavailable", math.MaxUint32
	case n%18 == 4:
		task.Error, task.Failures = "POST /hooks/orders: connection reset by peer", 1
	case n%30 == 0:
		task.Error, task.Failures = "smtp: 421 try again later", 2
	}
	job := exampleJob(fmt.Sprintf("%s-%d", name, number), queue, team, nil, task)
	job.Tenant = exampleTenant(n)
	return job
}

func exampleCustomer(n int) string { return fmt.Sprintf("customer-%03d", 1+n%150) }

// exampleTenant puts most jobs in the default tenant, which is what the console and the CLI show first.
func exampleTenant(n int) string {
	switch n % 11 {
	case 5, 6:
		return "shop"
	case 7:
		return "blog"
	}
	return "default"
}
