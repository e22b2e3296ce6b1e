package cli

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// showJob prints the job that a call returned, or returns the call's error.
func (p *program) showJob(c *call, job *carillonv1.Job, err error) error {
	if err != nil {
		return err
	}
	return c.print.message(job, func() [][]string { return jobRows(job) })
}

func jobRows(j *carillonv1.Job) [][]string {
	rows := [][]string{
		{"id", j.GetId()}, {"tenant", j.GetTenant()}, {"state", jobStateText(j)},
	}
	optional := func(name, value string) {
		if value != "" && value != "-" {
			rows = append(rows, []string{name, value})
		}
	}
	optional("stopped by", strings.Join(j.GetStoppedBy(), ", "))
	optional("queue", j.GetQueue())
	optional("pause reason", j.GetPauseReason())
	optional("paused by", j.GetPausedBy())
	optional("paused until", instant(j.GetPauseUntil()))
	optional("resume rule", ruleText(j.GetResumeRule()))
	if j.GetParked() {
		optional("parked", "yes: due, but its queue, its tenant or a matching rule is paused")
	}
	optional("schedule", scheduleText(j.GetSchedule()))
	rows = append(rows, scheduleRows(j.GetSchedule())...)
	if j.GetNextTime() != nil {
		rows = append(rows, nextRows(j.GetNextTimes(), j.GetFiresPerDay(), j.GetNextTime())...)
	}
	optional("runs", runsText(j))
	optional("last run", lastRunText(j.GetLastRun()))
	if j.GetCatchUp() != carillonv1.CatchUp_CATCH_UP_UNSPECIFIED {
		optional("catch-up", enum(j.GetCatchUp(), "CATCH_UP_"))
	}
	optional("catch-up window", length(j.GetCatchUpWindow()))
	if n := j.GetCatchUpPerMinute(); n > 0 {
		optional("catch-up per minute", fmt.Sprint(n))
	}
	if j.GetOverlap() > carillonv1.Overlap_OVERLAP_ALLOW {
		optional("overlap", enum(j.GetOverlap(), "OVERLAP_"))
	}
	if j.GetStrictOverlap() {
		optional("strict overlap", "yes")
	}
	if n := j.GetPauseAfterFailures(); n > 0 {
		optional("pause after failures", fmt.Sprint(n))
	}
	if j.Priority != nil {
		optional("priority", fmt.Sprint(j.GetPriority()))
	}
	optional("unique key", j.GetUniqueKey())
	optional("debounce key", j.GetDebounceKey())
	optional("fairness key", j.GetFairnessKey())
	if j.GetRedacted() {
		rows = append(rows, hiddenRow("payload, payload ref, headers and error text"))
	}
	optional("payload", data(j.GetPayload()))
	optional("payload ref", j.GetPayloadRef())
	optional("content type", j.GetContentType())
	optional("labels", pairsText(j.GetLabels()))
	optional("headers", pairsText(j.GetHeaders()))
	optional("retry", retryText(j.GetRetry()))
	optional("lease", length(j.GetLease()))
	optional("attempt timeout", length(j.GetAttemptTimeout()))
	optional("start deadline", length(j.GetStartDeadline()))
	optional("retention", length(j.GetRetention()))
	optional("version", fmt.Sprint(j.GetVersion()))
	optional("created", instant(j.GetCreateTime()))
	optional("updated", instant(j.GetUpdateTime()))
	return rows
}

// runsText formats a recurring job's run count. It returns "-" for a one-shot job.
func runsText(j *carillonv1.Job) string {
	if j.GetSchedule().GetEvery() == nil && j.GetSchedule().GetCron() == nil {
		return "-"
	}
	return fmt.Sprint(j.GetRuns())
}

// jobStateText formats a job's state, followed by any queue, tenant or rule pauses that apply to it.
func jobStateText(j *carillonv1.Job) string {
	var stops []string
	for _, stop := range j.GetStoppedBy() {
		kind, name, _ := strings.Cut(stop, ":")
		if kind == "rule" {
			stops = append(stops, "pause "+name)
		} else {
			stops = append(stops, kind+" paused")
		}
	}
	text := enum(j.GetState(), "JOB_STATE_")
	if len(stops) > 0 {
		text += " (" + strings.Join(stops, ", ") + ")"
	}
	return text
}

// lastRunText formats a job's last run: its time, its verdict, the execution's state if that differs, and its error.
func lastRunText(r *carillonv1.LastRun) string {
	switch {
	case r == nil:
		return ""
	case r.GetRemoved():
		return "unknown: its history has passed the retention period"
	}
	text := instant(r.GetTime())
	if r.GetLocal() != text {
		text += "  " + r.GetLocal()
	}
	verdict, state := enum(r.GetVerdict(), "VERDICT_"), enum(r.GetState(), "EXECUTION_STATE_")
	if text += "  " + verdict; state != verdict {
		text += ", " + state
	}
	if r.GetError() != "" {
		text += ": " + firstLine(r.GetError())
	}
	return text
}

func pairsText(m map[string]string) string {
	var pairs []string
	for _, k := range slices.Sorted(maps.Keys(m)) {
		pairs = append(pairs, k+"="+firstLine(m[k]))
	}
	return strings.Join(pairs, " ")
}

func retryText(r *carillonv1.RetryPolicy) string {
	if r == nil {
		return ""
	}
	text := fmt.Sprintf("%d attempts", r.GetMaxAttempts())
	if r.GetFirstDelay() != nil {
		text += ", first after " + length(r.GetFirstDelay())
	}
	if f := r.GetFactorThousandths(); f > 0 {
		text += fmt.Sprintf(", times %g", float64(f)/1000)
	}
	if r.GetMaxDelay() != nil {
		text += ", at most " + length(r.GetMaxDelay())
	}
	if r.GetMaxElapsed() != nil {
		text += ", all within " + length(r.GetMaxElapsed())
	}
	return text
}
