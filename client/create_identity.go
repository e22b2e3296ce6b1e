package client

import (
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/jobid"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// identify makes a create safe to retry, without modifying the caller's job.
//
// A server derives a missing job id by hashing the idempotency key, which scatters new
// jobs over its store. If the caller chose neither, the client therefore sends a
// time-ordered id. Servers of every version accept it, so a retry may go to any node.
//
// BatchCreateJobs does not do this. It stores its keys in the caller's request, which
// must identify the same jobs when any other client sends it.
func identify(req *carillonv1.CreateJobRequest) {
	if req.GetIdempotencyKey() == "" && needsID(req.GetJob()) {
		req.Job = proto.CloneOf(req.GetJob())
		req.Job.Id = jobid.New()
	}
	req.IdempotencyKey = keyOr(req.GetIdempotencyKey())
}

// needsID reports whether nothing in a job determines its id.
func needsID(job *JobSpec) bool {
	return job != nil && job.GetId() == "" && job.GetUniqueKey() == "" && job.GetDebounceKey() == ""
}
