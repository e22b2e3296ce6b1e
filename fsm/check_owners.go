package fsm

import storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"

// checkJobOf looks up the job of a waiting or live execution and checks that they match.
func (c *checker) checkJobOf(key []byte, e *storagev1.Execution) {
	j := c.job(e.Tenant, e.JobId)
	exists := j != nil && j.Incarnation == e.Incarnation
	switch {
	case key[0] == KindTimer && timerKindOf(key) == TimerOneShot:
		if !exists || !isOneShot(j) || j.State != storagev1.JobState_JOB_STATE_ACTIVE || j.Schedule.GetAtMs() != e.NominalMs ||
			j.Template != nil || !e.OneShot {
			c.fail(RuleTimer, key, "the timer does not match an active one-shot job")
		}
	case !exists && !c.mayOutliveJob(key, e):
		c.fail(RuleJob, key, "the job of execution %s does not exist", ExecutionID(e))
	case exists && c.lacksMarker(e.Tenant, e.JobId, j):
		c.fail(RuleMarker, key, "the job of execution %s is paused but has no stop marker", ExecutionID(e))
	}
}

// mayOutliveJob reports whether a live execution is being cancelled, and so needs no job.
// Deleting a tenant writes no stop markers. If the tenant is created again while a lease
// lasts, only the lease's own cancellation request shows that it was stopped.
func (c *checker) mayOutliveJob(key []byte, e *storagev1.Execution) bool {
	return key[0] == KindLeased && e.CancelRequested || c.stopped(e.Tenant, e.JobId, e.Incarnation)
}

// lacksMarker reports whether a job is paused without the stop marker that holds its live
// executions.
func (c *checker) lacksMarker(tenant, jobID string, j *storagev1.Job) bool {
	return j.State == storagev1.JobState_JOB_STATE_PAUSED && !c.stops[jobName{tenant, jobID}].paused
}
