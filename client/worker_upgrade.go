package client

import (
	"context"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/carillon-scheduler/carillon/internal/api/errorinfo"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// outdated marks a failure that a newer version of the worker may not have.
type outdated struct{ error }

func (e *outdated) Unwrap() error { return e.error }

// notHandled marks the failure of a job that fits none of this worker's handlers, so that none was called.
func notHandled(err error) error { return &outdated{errorinfo.Unstarted(err)} }

// waitForUpgrade asks the server to keep an execution for a newer worker instead of applying its failure.
func (r *run) waitForUpgrade(ctx context.Context, e *Execution, failed *carillonv1.Failed) {
	wait := r.worker.config.WaitForUpgrade
	failed.WaitForUpgrade = durationpb.New(wait)
	if r.upgradeWarnings.Allow(e.handlerName, time.Minute) {
		Logger(ctx).Warn("the job waits for a newer worker", "job", e.jobID, "error", failed.Error, "limit", wait)
	}
}
