package client

import (
	"context"
	"errors"
	"fmt"

	"connectrpc.com/connect/v2"
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/client/internal/journal"
	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	"github.com/carillon-scheduler/carillon/internal/api/rpcerror"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// identify makes a create safe to retry, without modifying the caller's job.
//
// A server derives a missing job id by hashing the idempotency key, which scatters new
// jobs over its store. If the caller chose neither, the client therefore sends a
// time-ordered id.
func identify(req *carillonv1.CreateJobRequest) {
	if req.GetIdempotencyKey() == "" && needsID(req.GetJob()) {
		req.Job = proto.CloneOf(req.GetJob())
		req.Job.Id = jobid.New()
	}
	req.IdempotencyKey = keyOr(req.GetIdempotencyKey())
}

// AmbiguousCreateError is the error of a create that may have been applied, as after a timeout.
// Repeat the create with this id and key: that returns the job's receipt, and creates the job
// only if it does not exist.
type AmbiguousCreateError struct {
	// JobID and IdempotencyKey are those of the request, whether the caller or the client chose
	// them. JobID is empty if the server derives the id from a key.
	JobID, IdempotencyKey string
	// Err is the failure of the call.
	Err error
}

func (e *AmbiguousCreateError) Error() string {
	identity := fmt.Sprintf("the idempotency key %q", e.IdempotencyKey)
	if e.JobID != "" {
		identity = fmt.Sprintf("the id %q and %s", e.JobID, identity)
	}
	return fmt.Sprintf("%v; the job may have been created, so repeat the create only with %s", e.Err, identity)
}

func (e *AmbiguousCreateError) Unwrap() error { return e.Err }

// withIdentity adds a request's identity to its error if the outcome is unknown. err may be nil.
func withIdentity(err error, req *carillonv1.CreateJobRequest) error {
	failed, ok := errors.AsType[*Error](err)
	if !ok || failed.NotApplied || failed.isRefusal() && !failed.hinted { // with a hint, an earlier try has cleared NotApplied
		return err
	}
	return &AmbiguousCreateError{JobID: req.GetJob().GetId(), IdempotencyKey: req.GetIdempotencyKey(), Err: err}
}

// refuseOwnKey returns an error if a create did nothing because the caller's own job has the
// unique key. No job would run after that one has ended.
func refuseOwnKey(ctx context.Context, receipt *carillonv1.JobReceipt) error {
	if receipt.GetOutcome() != carillonv1.CreateOutcome_CREATE_OUTCOME_EXISTS {
		return nil
	}
	own := journal.RunningJob(ctx)
	if receipt.GetTenant() != own.Tenant || receipt.GetId() != own.ID {
		return nil
	}
	return notSent(rpcerror.Wrap(connect.CodeFailedPrecondition, own.Refusal()))
}

// RunningJob implements journal.JobScope.
func (s handlerScope) RunningJob() journal.JobRef {
	return journal.JobRef{Tenant: s.execution.Tenant, Queue: s.execution.queue, ID: s.execution.jobID}
}

// needsID reports whether nothing in a job determines its id.
func needsID(job *carillonv1.JobSpec) bool {
	return job != nil && job.GetId() == "" && job.GetUniqueKey() == "" && job.GetDebounceKey() == ""
}
