package client_test

import (
	"errors"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/client"
	"github.com/carillon-scheduler/carillon/client/clienttest/fake"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The fake server has the API of the first release.
func TestAFieldThatTheServerWouldIgnoreIsNotSent(t *testing.T) {
	in(t, func(t *testing.T, _ *fake.Server, c *client.Client) {
		quartz := client.Cron("", "0 15 10 ? * 2-6")
		quartz.GetCron().Dialect = carillonv1.CronDialect_CRON_DIALECT_QUARTZ
		want := func(field string, err error) {
			t.Helper()
			if !errors.Is(err, client.ErrFailedPrecondition) || !strings.Contains(err.Error(), "too old to support "+field) {
				t.Errorf("%s: %v", field, err)
			}
		}
		for field, job := range map[string]client.Job{
			"unique_key":      {Schedule: now(), UniqueKey: "k"},
			"attempt_timeout": {Schedule: now(), AttemptTimeout: time.Minute},
			"cron dialects":   {Schedule: quartz},
		} {
			_, err := c.Create(t.Context(), job)
			want(field, err)
			_, err = c.BatchCreateJobs(t.Context(), &carillonv1.BatchCreateJobsRequest{Items: []*carillonv1.CreateJobRequest{{Job: job.Spec()}}})
			want(field, err)
		}
		if n := countJobs(t, c); n != 0 {
			t.Errorf("%d jobs were created", n)
		}
		id := create(t, c, client.Job{Schedule: client.After(time.Hour)})
		_, err := c.UpdateJob(t.Context(), &carillonv1.UpdateJobRequest{Id: id, Job: &carillonv1.JobPatch{AttemptTimeout: durationpb.New(time.Minute)}})
		want("attempt_timeout", err)
		create(t, c, client.Job{ID: "read", Schedule: client.After(time.Hour)})
		read := &carillonv1.GetJobRequest{Id: "read", MaxStaleness: durationpb.New(time.Second)}
		ctx, staleness := client.TrackStaleness(t.Context())
		if _, err = c.GetJob(ctx, read); err != nil {
			t.Errorf("max_staleness alone is an up-to-date read on an old server: %v", err)
		}
		if _, isKnown := staleness.Age(); isKnown {
			t.Error("an old server reported an age")
		}
		read.Stale = true
		_, err = c.GetJob(ctx, read)
		want("max_staleness", err)
	})
}
