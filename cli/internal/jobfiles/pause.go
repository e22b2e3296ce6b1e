package jobfiles

import (
	"context"
	"errors"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A paused job is created with start_paused, so that it cannot start. The reason and the end of its pause follow in a second request.

// PauseOf returns the details of a job's pause, without the job's name.
func PauseOf(job *carillonv1.Job) *carillonv1.PauseJobRequest {
	return &carillonv1.PauseJobRequest{
		Reason: job.GetPauseReason(), PausedBy: job.GetPausedBy(), Until: job.GetPauseUntil(), ResumeRule: job.GetResumeRule(),
	}
}

// describePause completes the pause of a job that was created from a file, unless the job has been changed since. details may be nil.
func describePause(ctx context.Context, api *client.Client, details *carillonv1.PauseJobRequest, tenant, id string) error {
	if details == nil {
		return nil
	}
	pause := proto.CloneOf(details)
	pause.Tenant, pause.Id, pause.ExpectedVersion = tenant, id, 1
	return CompletePause(ctx, api, pause)
}

// CompletePause sends the details of a pause to a job that has started paused. If the pause has reached its end, it resumes the job.
func CompletePause(ctx context.Context, api *client.Client, pause *carillonv1.PauseJobRequest) error {
	_, err := api.PauseJob(ctx, pause)
	if errors.Is(err, client.ErrInvalid) && pause.Until != nil {
		clock, clockErr := api.GetClock(ctx, &carillonv1.GetClockRequest{})
		if clockErr != nil {
			return clockErr
		}
		if !clock.GetTime().AsTime().Before(pause.Until.AsTime()) {
			_, err = api.ResumeJob(ctx, &carillonv1.ResumeJobRequest{
				Id: pause.Id, Tenant: pause.Tenant, ExpectedVersion: pause.ExpectedVersion, ResumeRule: pause.ResumeRule,
			})
		}
	}
	if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrVersionConflict) {
		return nil
	}
	return err
}
