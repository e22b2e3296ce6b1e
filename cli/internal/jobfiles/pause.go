package jobfiles

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A paused job is created with start_paused, so that it cannot start. The reason and the end of its pause follow in a second call.

// PauseOf returns the details of a job's pause, without the job's name.
func PauseOf(job *carillonv1.Job) *carillonv1.PauseJobRequest {
	return &carillonv1.PauseJobRequest{
		Reason: job.GetPauseReason(), PausedBy: job.GetPausedBy(), Until: job.GetPauseUntil(), ResumeRule: job.GetResumeRule(),
	}
}

// describePause completes the pause of a job that was created from a file, unless the job has been changed since. details may be nil.
// It returns the job if it has changed it.
func describePause(api *caller, details *carillonv1.PauseJobRequest, tenant, id string) (*carillonv1.Job, error) {
	if details == nil {
		return nil, nil
	}
	pause := proto.CloneOf(details)
	pause.Tenant, pause.Id, pause.ExpectedVersion = tenant, id, 1
	return completePause(api, pause)
}

// repairPause completes the pause of a job that an interrupted apply has created. It returns the version that an update must expect.
func (s *step) repairPause(api *caller) (uint64, error) {
	if !isPaused(s.current) || s.current.GetVersion() != 1 || proto.Equal(PauseOf(s.current), s.job.Pause) {
		return s.current.GetVersion(), nil
	}
	job, err := describePause(api, s.job.Pause, s.tenant(), s.id())
	return cmp.Or(job, s.current).GetVersion(), err
}

// CompletePauses sends the details of their pauses to jobs that have started paused. It calls done for each that succeeds.
func CompletePauses(
	ctx context.Context, api *client.Client, pauses []*carillonv1.PauseJobRequest, done func(*carillonv1.PauseJobRequest),
) error {
	return inRounds(ctx, api, pauses, output.Progress{}, func(api *caller, pause *carillonv1.PauseJobRequest) error {
		if _, err := completePause(api, pause); err != nil {
			return fmt.Errorf("pause job %s: %w", pause.Id, err)
		}
		done(pause)
		return nil
	})
}

// completePause sends the details of a pause. If the pause has reached its end, it resumes the job. It returns no job and
// no error if another client has changed or deleted it.
func completePause(api *caller, pause *carillonv1.PauseJobRequest) (*carillonv1.Job, error) {
	job, err := api.pauseJob(pause)
	if errors.Is(err, client.ErrInvalid) && pause.Until != nil {
		clock, clockErr := api.block.clock()
		if clockErr != nil {
			return nil, clockErr
		}
		if !clock.GetTime().AsTime().Before(pause.Until.AsTime()) {
			job, err = api.resumeJob(&carillonv1.ResumeJobRequest{
				Id: pause.Id, Tenant: pause.Tenant, ExpectedVersion: pause.ExpectedVersion, ResumeRule: pause.ResumeRule,
			})
		}
	}
	if errors.Is(err, client.ErrNotFound) || errors.Is(err, client.ErrVersionConflict) {
		return nil, nil
	}
	return job, err
}
