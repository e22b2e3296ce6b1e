package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// validCreate refuses values that would break a key or overflow a time. Package rpc
// validates more strictly beforehand, with friendlier messages.

func validCreate(c *storagev1.CreateJob) *Refusal {
	if r := validJobName(c.Tenant, c.JobId); r != nil {
		return r
	}
	if len(c.Hash) == 0 {
		return refuseField("hash", "missing")
	}
	if !isDuration(c.CatchUpWindowMs) {
		return refuseField("catch_up_window", "out of range")
	}
	if r := validRecurring(c.Overlap, c.CatchUpPerMinute, c.PauseAfterFailures); r != nil {
		return r
	}
	if c.Horizon != nil {
		if r := validHorizon(c.Horizon, c.HorizonFromMs); r != nil {
			return r
		}
	}
	if c.Template == nil {
		return refuseField("template", "missing")
	}
	return validTemplate(c.Template)
}

func validJobName(tenant, jobID string) *Refusal {
	if !isID(tenant) {
		return refuseField("tenant", "malformed")
	}
	if !isID(jobID) {
		return refuseField("job_id", "malformed")
	}
	return nil
}
