package rpc

import (
	"testing"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/joboption"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/limits"
)

// Version 0.1.0 stored and hashed an omitted max_delay as if it were one hour.
func TestRetryOfACreateStoredWithTheOldMaxDelayGetsItsReceipt(t *testing.T) {
	s := sceneBeforeUpgrade(t)
	create := func(maxDelay *durationpb.Duration) *carillonv1.CreateJobResponse {
		res := must(s.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{
			Id: "j", Retry: &carillonv1.RetryPolicy{FirstDelay: durationpb.New(6 * time.Hour), MaxDelay: maxDelay},
		}}))
		res.Warnings = nil
		return res
	}
	first := create(durationpb.New(time.Hour))
	s.upgrade()
	if again := create(nil); !proto.Equal(first, again) {
		t.Errorf("first receipt %v, then %v", first, again)
	}
}

func TestTimeLimitsAreCheckedAtTheirEdges(t *testing.T) {
	s := newScene(t, 1)
	for _, c := range []struct {
		timeout, elapsed time.Duration
		valid            bool
	}{
		{joboption.AttemptTimeout.Duration.Min, limits.MinRetryElapsed, true},
		{joboption.AttemptTimeout.Duration.Max, limits.MaxRetryElapsed, true},
		{joboption.AttemptTimeout.Duration.Min - time.Millisecond, limits.MinRetryElapsed, false},
		{joboption.AttemptTimeout.Duration.Max + time.Millisecond, limits.MinRetryElapsed, false},
		{joboption.AttemptTimeout.Duration.Min, limits.MinRetryElapsed - time.Millisecond, false},
		{joboption.AttemptTimeout.Duration.Min, limits.MaxRetryElapsed + time.Millisecond, false},
	} {
		_, err := s.CreateJob(t.Context(), &carillonv1.CreateJobRequest{Job: &carillonv1.JobSpec{
			AttemptTimeout: durationpb.New(c.timeout), Retry: &carillonv1.RetryPolicy{MaxElapsed: durationpb.New(c.elapsed)},
		}})
		if (err == nil) != c.valid {
			t.Errorf("timeout %s, max_elapsed %s: %v", c.timeout, c.elapsed, err)
		}
	}
}
