package activity

import (
	"cmp"
	"fmt"

	"github.com/carillon-scheduler/carillon/fsm/settings"
	"github.com/carillon-scheduler/carillon/internal/api/access"
	storagev1 "github.com/carillon-scheduler/carillon/proto/carillon/storage/v1"
	v1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// pauses returns every pause that applies, since all of them must end.
func (in *explainInput) pauses() (found []finding) {
	if !in.hasWorkAhead() {
		return nil
	}
	if in.State == storagev1.JobState_JOB_STATE_PAUSED {
		found = append(found, pause(v1.Reason_REASON_JOB_PAUSED, "The job is paused", in.Job.Pause, in.Job.PauseReason).
			fix("Resume the job", in.jobCommand("resume")))
	}
	for _, name := range in.queuesAhead() {
		if q := in.Queues[name]; settings.QueuePaused(q) {
			found = append(found, pause(v1.Reason_REASON_QUEUE_PAUSED, "Queue "+name+" is paused", q.Pause, q.PauseReason).
				about("queue", name).fix("Resume the queue", command("queues resume", name)))
		}
	}
	if t := in.Tenant; settings.TenantPaused(t) {
		found = append(found, pause(v1.Reason_REASON_TENANT_PAUSED, "Tenant "+t.Name+" is paused", t.Pause, t.PauseReason).
			about("tenant", t.Name).fix("Resume the tenant", command("tenants resume", t.Name)))
	}
	for _, rule := range in.Rules {
		if !in.MayRead(cmp.Or(rule.Tenant, access.All), access.Any) {
			rule = &storagev1.PauseRule{Id: rule.Id} // the job shows this much
		}
		found = append(found, pause(v1.Reason_REASON_RULE_PAUSED, "The job's labels match the pause rule "+rule.Id+", so it is paused", rule.Pause, rule.Reason).
			about("rule", rule.Id).fix("Delete the rule, which resumes every job that it matches", command("pause delete", rule.Id)))
	}
	return found
}

// queuesAhead returns the queues in which the job's work will have to start. Names may repeat.
func (in *explainInput) queuesAhead() (names []string) {
	for _, e := range in.Pending {
		if !isLeased(e) && !isRunningWorkflow(e) { // only its steps start in a queue
			names = append(names, e.Template.GetQueue())
		}
	}
	if in.willFire() {
		names = append(names, in.Queue)
	}
	return names
}

// isPaused reports whether any pause holds back the job's work in a queue.
func (in *explainInput) isPaused(queue string) bool {
	return in.State == storagev1.JobState_JOB_STATE_PAUSED || settings.QueuePaused(in.Queues[queue]) || settings.TenantPaused(in.Tenant) || len(in.Rules) > 0
}

func pause(reason v1.Reason, text string, details *storagev1.Pause, why string) finding {
	if untilMS := details.GetUntilMs(); untilMS != 0 {
		text += " until " + timeText(untilMS)
	}
	text += "."
	if by := details.GetBy(); by != "" {
		text += fmt.Sprintf(" Paused by %q.", by)
	}
	if why != "" {
		text += fmt.Sprintf(" Reason: %q.", why)
	}
	return blocker(reason, "%s", text).until(details.GetUntilMs())
}
