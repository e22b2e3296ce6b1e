package jobs

import (
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/validate"
)

// checkWait rejects a wait that cannot work, before the job is created. The transport makes the wait, as a call of WaitJob.
func checkWait(req *carillonv1.CreateJobRequest) error {
	var v validate.Violations
	v.ResultWait(req.Wait, 0)
	schedule := req.GetJob().GetSchedule()
	switch {
	case req.Wait == nil && req.PayloadFormat != 0:
		v.Add("payload_format", "needs wait, because only the job's result is returned in that format")
	case req.Wait != nil && (schedule.GetEvery() != nil || schedule.GetCron() != nil):
		v.Add("wait", "needs a one-shot job, because a recurring job has no single result")
	}
	return v.Err()
}

// checkNoWait rejects the fields of a wait in an item of a batch.
func checkNoWait(item *carillonv1.CreateJobRequest) error {
	const reason = "cannot be set in a batch; use CreateJob, or call WaitJob afterwards"
	var v validate.Violations
	if item.GetWait() != nil {
		v.Add("wait", reason)
	}
	if item.GetPayloadFormat() != 0 {
		v.Add("payload_format", reason)
	}
	return v.Err()
}
