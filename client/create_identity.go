package client

import (
	"context"
	"strings"

	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/jobid"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// A server derives a missing job id by hashing the idempotency key, which scatters new
// jobs over its store. If the caller chose neither, the client therefore sends a
// time-ordered id. Servers of every version accept it, so a retry may go to any node.
//
// The generated key contains that id, because the key is all that BatchCreateJobs stores
// in the caller's request. It cannot store the id: items may share a JobSpec, and a
// caller may reuse an item for a new job by clearing its key.

// idKeyPrefix marks a generated key that contains an id. It must never change.
const idKeyPrefix = "~jid1~"

// ensureKey gives req an idempotency key unless it has one.
func ensureKey(req *carillonv1.CreateJobRequest) {
	if req.GetIdempotencyKey() == "" && needsID(req.GetJob()) {
		req.IdempotencyKey = idKeyPrefix + jobid.New()
	}
	req.IdempotencyKey = keyOr(req.GetIdempotencyKey())
}

// needsID reports whether nothing in a job determines its id.
func needsID(job *JobSpec) bool {
	return job != nil && job.GetId() == "" && job.GetUniqueKey() == "" && job.GetDebounceKey() == ""
}

// outgoing returns req as it is sent: with the id from a generated key, and the trace
// context of ctx. It does not modify req.
func outgoing(ctx context.Context, req *carillonv1.CreateJobRequest) *carillonv1.CreateJobRequest {
	job := traced(ctx, req.GetJob())
	if id, ok := strings.CutPrefix(req.GetIdempotencyKey(), idKeyPrefix); ok && len(id) == jobid.Len && needsID(job) {
		if job == req.GetJob() {
			job = proto.CloneOf(job)
		}
		job.Id = id
	}
	return &carillonv1.CreateJobRequest{Job: job, IdempotencyKey: req.GetIdempotencyKey()}
}
