package activity

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/carillon-scheduler/carillon/fsm/keys"
	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/internal/text/usertext"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
	"github.com/carillon-scheduler/carillon/rpc/internal/convert"
	"github.com/carillon-scheduler/carillon/shard/reads"
)

// The explain files put into words why a job is waiting or did not run, and choose the command that changes that. The service reads the
// facts and calls them. They do no I/O, and take the time as an argument.
//
// A message never quotes a payload or an error, and never counts the work of other tenants. It can therefore go to anyone who may read the
// job, except where explainInput.MayRead is consulted.

// explainInput is what is known about a job.
type explainInput struct {
	*reads.Situation
	NowMS int64
	// Usage and Workers are needed only if HasDueWork is true.
	Usage   reads.Usage
	Workers []*v1.ConnectedWorker
	// MayRead reports whether the caller may read a tenant and queue.
	MayRead func(tenant, queue string) bool
	// MayReadErrors reports whether the caller may read the errors in a queue. Each call counts as such a read. If it is nil, none may be.
	MayReadErrors func(queue string) bool
}

// HasDueWork reports whether an execution could start if there were a worker and no limits.
func (in *explainInput) HasDueWork() bool {
	return in.Quarantine == nil && slices.ContainsFunc(in.Pending, in.isDue)
}

// RateLimits returns the limits that Usage must cover.
func (in *explainInput) RateLimits() (rates []reads.RateLimit) {
	for name, q := range in.Queues {
		if settings.QueueLimits(q).GetRate() != nil {
			rates = append(rates, queueRate(name))
		}
	}
	if settings.TenantLimits(in.Tenant) != nil {
		rates = append(rates, tenantRate(in.Ref.Tenant))
	}
	return rates
}

// explainNoLeader explains that nothing can be known about the jobs of a shard.
func explainNoLeader(shard uint32) *v1.Explanation {
	return blocker(v1.Reason_REASON_NO_LEADER, "This node cannot reach a leader of the job's shard, %d. "+
		"A shard starts nothing unless a majority of its replicas are up and connected.", shard).
		fix("See which nodes are down or cut off", "carillon cluster status").Explanation
}

// explainJob returns the explanations of a job, the most important first. There is at least one.
func explainJob(in *explainInput) []*v1.Explanation {
	in.dropHidden()
	found := slices.Concat(in.quarantine(), in.pauses())
	for _, e := range in.Pending {
		found = append(found, in.pending(e)...)
	}
	for _, e := range in.Finished {
		found = append(append(found, in.finished(e)), in.failedSteps(e)...)
	}
	if !in.OfExecution {
		found = slices.Concat(found, in.queued(), in.skipped(), in.schedule())
	}
	if len(found) == 0 {
		found = append(found, note(v1.Reason_REASON_EXHAUSTED, "The job has no more scheduled times, and no record of its run was found."))
	}
	slices.SortStableFunc(found, func(a, b finding) int { return cmp.Compare(a.rank(), b.rank()) })
	var list []*v1.Explanation
	for _, f := range found {
		if !slices.ContainsFunc(list, func(e *v1.Explanation) bool { return e.Message == f.Message }) {
			list = append(list, f.Explanation)
		}
	}
	in.nameParent(list[0])
	return list
}

// dropHidden removes the executions that are in another queue than the job, if the caller may not read that queue.
func (in *explainInput) dropHidden() {
	isHidden := func(e *storagev1.Execution) bool {
		queue := e.Template.GetQueue()
		return queue != in.Queue && !in.MayRead(e.Tenant, queue)
	}
	in.Pending, in.Finished = slices.DeleteFunc(in.Pending, isHidden), slices.DeleteFunc(in.Finished, isHidden)
}

func (in *explainInput) quarantine() []finding {
	switch {
	case in.Quarantine == nil || !in.hasWorkAhead() && !slices.ContainsFunc(in.Pending, isLeased):
		return nil
	case in.Quarantine.Mode != storagev1.ReleaseMode_RELEASE_MODE_UNSPECIFIED:
		return []finding{blocker(v1.Reason_REASON_QUARANTINE, "The cluster was restored or has failed over, and its release from quarantine has not finished.").
			fix("Follow the release", "carillon backup status")}
	}
	return []finding{blocker(v1.Reason_REASON_QUARANTINE, "The cluster was restored or has failed over, and runs nothing until it is released from quarantine.").
		fix("Preview the release, and repeat it with --yes instead of --dry-run once the old cluster is stopped", "carillon backup release --dry-run")}
}

// willFire reports whether the schedule is being explained and has more times.
func (in *explainInput) willFire() bool {
	return !in.OfExecution && (in.State == storagev1.JobState_JOB_STATE_ACTIVE || in.State == storagev1.JobState_JOB_STATE_PAUSED)
}

// hasWorkAhead reports whether there is anything that a pause could hold back.
func (in *explainInput) hasWorkAhead() bool {
	return in.willFire() || slices.ContainsFunc(in.Pending, func(e *storagev1.Execution) bool { return !isLeased(e) })
}

func isLeased(e *storagev1.Execution) bool {
	return e.State == storagev1.ExecutionState_EXECUTION_STATE_LEASED
}

// jobCommand returns a command about the job. It always names the tenant, because the reader's context may select another.
func (in *explainInput) jobCommand(verbAndFlags string) string {
	return command("jobs "+verbAndFlags+" --tenant "+usertext.ShellQuote(in.Ref.Tenant), in.Ref.JobID)
}

func command(words, argument string) string {
	return "carillon " + words + " " + usertext.ShellArgument(argument)
}

// finding builds an Explanation.
type finding struct{ *v1.Explanation }

func note(reason v1.Reason, format string, args ...any) finding {
	return finding{&v1.Explanation{Reason: reason, Message: fmt.Sprintf(format, args...)}}
}

func blocker(reason v1.Reason, format string, args ...any) finding {
	f := note(reason, format, args...)
	f.Blocking = true
	return f
}

func (f finding) fix(remedy, command string) finding {
	f.Remedy, f.Command = remedy, command
	return f
}

func (f finding) about(kind, name string) finding {
	f.Subject = kind + ":" + name
	return f
}

func (f finding) of(e *storagev1.Execution) finding {
	f.ExecutionId = keys.ExecutionID(e)
	return f
}

func (f finding) until(atMS int64) finding {
	f.Until = convert.OptionalTime(atMS)
	return f
}

// rank puts what blocks work first, and otherwise follows the order of the reasons.
func (f finding) rank() v1.Reason {
	if f.Blocking {
		return 0
	}
	switch f.Reason {
	case v1.Reason_REASON_SEQUENCE, v1.Reason_REASON_WORKFLOW, v1.Reason_REASON_SLEEPING, v1.Reason_REASON_SIGNAL,
		v1.Reason_REASON_CHILDREN, v1.Reason_REASON_STEP_RETRY, v1.Reason_REASON_CLEANING_UP: // they describe the present
		return v1.Reason_REASON_RUNNING
	}
	return f.Reason
}

func timeText(ms int64) string { return time.UnixMilli(ms).UTC().Format(time.RFC3339) }
