package jobs

import (
	"cmp"
	"context"
	"strings"

	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/call"
)

// warnIfKeyLeftBehind warns if a job is no longer in the queue to which its unique or debounce key belongs.
func warnIfKeyLeftBehind(ctx context.Context, job *carillonv1.Job) {
	key := cmp.Or(job.UniqueKey, job.DebounceKey)
	here := &storagev1.CreateJob{UniqueKey: job.UniqueKey, DebounceKey: job.DebounceKey, Template: &storagev1.Template{Queue: job.Queue}}
	if key != "" && !strings.HasPrefix(job.Id, keyPrefix(here)) {
		call.Warn(ctx, "key_not_held", "the key %q does not follow the job to queue %q, so a create with that key makes another job; "+
			"to keep the key, delete this job and create it in that queue", key, job.Queue)
	}
}

// warnIfTriggerIgnoresKey warns that a unique key does not cover a triggered execution.
func warnIfTriggerIgnoresKey(ctx context.Context, job *carillonv1.Job) {
	if job.UniqueKey != "" {
		call.Warn(ctx, "key_not_held", "a triggered execution does not hold the unique key %q, so it may run beside another job with that key",
			job.UniqueKey)
	}
}
