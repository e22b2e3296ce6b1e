package client

import (
	"google.golang.org/protobuf/proto"

	"github.com/carillon-scheduler/carillon/internal/api/jobid"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// identify makes a create safe to retry, without modifying the caller's job.
//
// A server derives a missing job id by hashing the idempotency key, which scatters new
// jobs over its store. If the caller chose neither, the client therefore sends a
// time-ordered id. Servers of every version accept it, so a retry may go to any node.
func identify(req *carillonv1.CreateJobRequest) {
	if req.GetIdempotencyKey() == "" && needsID(req.GetJob()) {
		req.Job = proto.CloneOf(req.GetJob())
		req.Job.Id = jobid.New()
	}
	req.IdempotencyKey = keyOr(req.GetIdempotencyKey())
}

// newItemKey returns a key for an item of BatchCreateJobs. The key is stored in the caller's
// request, and must identify the same job when any other client sends that. The id therefore
// has to be part of the key, which only some servers understand.
func (c *Client) newItemKey() string {
	if c.orderedKeys.Load() {
		return jobid.NewKey()
	}
	return newKey()
}

// needsID reports whether nothing in a job determines its id.
func needsID(job *JobSpec) bool {
	return job != nil && job.GetId() == "" && job.GetUniqueKey() == "" && job.GetDebounceKey() == ""
}
