package jobs

import (
	"fmt"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"

	"github.com/carillon-scheduler/carillon/cli/internal/cell"
	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/executions"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/cli/internal/output"
	"github.com/carillon-scheduler/carillon/cli/internal/queues"
	"github.com/carillon-scheduler/carillon/internal/text/statename"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

// The headings of the job flags in the help.
const when, work, failure = "schedule:", "payload and delivery:", "retries and timeouts:"

// jobFields are the flags for the fields that JobSpec and JobPatch share, apart from the schedule. To add a field, add its flag here
// and its row to jobRows below. That gives it to create, put and update, to --clear, and to the error messages.
var jobFields = slices.Concat([]flags.Flag{
	flags.String("queue", "`QUEUE` that receives the job's executions (default: default)").In(work),
	flags.String("catch-up", "Catch-up `POLICY` that selects which missed occurrences run: none, latest or all").
		In(when).AllowEmpty().Sets("catch_up"),
	flags.String("catch-up-window", "Skip missed occurrences older than this `DURATION`").In(when).Sets("catch_up_window"),
	flags.Int64("catch-up-per-minute", "With --catch-up all, start at most `N` missed occurrences per minute").
		DefaultText("60").In(when).Sets("catch_up_per_minute"),
	flags.String("overlap", "`POLICY` when an earlier execution is unfinished: allow, skip, queue-one, queue-all or cancel-running (default: allow)").
		In(when).AllowEmpty().Sets("overlap"),
	flags.Int64("pause-after-failures", "Pause the job after `N` consecutive dead letters").
		DefaultText("never").In(failure).Sets("pause_after_failures"),
	flags.String("start-deadline", "Expire an execution that has not started within this `DURATION` of its scheduled time").
		In(when).Sets("start_deadline"),
	flags.String("payload", "Payload `TEXT` to pass to the worker").In(work).AllowEmpty().Sets("payload").ReadWith(readPayloadField),
	flags.String("payload-json", "Payload as a `JSON` value, which is validated and compacted").
		In(work).Sets("payload", "payload_json").ReadWith(readPayloadField),
	flags.String("payload-file", "Read the payload from `FILE`, or - for standard input").In(work).Sets("payload").ReadWith(readPayloadField),
	flags.String("payload-ref", "`REFERENCE` to a payload that is stored elsewhere, such as a URL").In(work).AllowEmpty().Sets("payload_ref"),
	flags.String("steps-file", "Make the job a workflow with the list of steps in this YAML or JSON `FILE`, or - for standard input").
		In(work).Sets("steps").ReadWith(readSteps),
	flags.String("content-type", "Media `TYPE` of the payload").In(work).AllowEmpty().Sets("content_type"),
	flags.Strings("header", "Header to pass to the worker, as `KEY=VALUE` or 'Name: value'; repeatable").
		In(work).Sets("headers").ReadWith(flags.ReadHeaders),
	flags.Labels("Label for filtering and pause rules, as `KEY=VALUE`; repeatable").In(work).Sets("labels"),
	flags.Int64("priority", "Priority `N`, from 0 (lowest) to 9 (highest)").DefaultText("5").In(work).Sets("priority"),
	flags.String("fairness-key", "Fairness `KEY`, such as a customer ID; a queue's workers are shared evenly among keys").
		In(work).AllowEmpty().Sets("fairness_key"),
	flags.String("retention", "Keep finished executions for this `DURATION`").In(work).Sets("retention"),
	flags.String("lease", "Lease `DURATION`: how long a worker may go without a heartbeat (default: 30s)").In(failure).Sets("lease"),
	flags.String("attempt-timeout", "End an attempt as timed out after this `DURATION`, even if its worker sends heartbeats; "+
		"'carillon work' keeps the lease while it stops the program (default: the queue's, or no limit)").
		In(failure).Sets("attempt_timeout"),
	flags.String("run-timeout", "Stop a workflow run after this `DURATION` and make it a dead letter (default: no limit)").
		In(failure).Sets("run_timeout"),
	flags.String("cleanup-timeout", "Let a cancelled handler with durable steps clean up for at most this `DURATION` (default: no cleanup)").
		In(failure).Sets("cleanup_timeout"),
	flags.Bool("at-most-once", "Never start an execution again, even after a worker's crash or shutdown; it becomes a dead letter instead").
		In(failure).Sets("at_most_once"),
}, flags.RetryPolicy(failure))

// jobRows returns the table that shows a job. It has no rows for the fields that are unset.
func jobRows(c *cmd.Call, j *carillonv1.Job) [][]string {
	var next, redacted [][]string
	if j.GetNextTime() != nil {
		next = nextRows(j.GetNextTimes(), j.GetFiresPerDay(), j.GetNextTime())
	}
	if j.GetRedacted() {
		redacted = [][]string{cell.HiddenRow("payload, payload ref, headers and error text", c.WhyHidden())}
	}
	return append([][]string{{"id", j.GetId()}, {"tenant", j.GetTenant()}, {"state", jobStateText(j)}}, cell.PresentRows(slices.Concat([][]string{
		{"stopped by", strings.Join(j.GetStoppedBy(), ", ")},
		{"queue", j.GetQueue()},
		{"pause reason", j.GetPauseReason()},
	}, queues.PauseRows(j.GetPausedBy(), j.GetPauseUntil(), j.GetResumeRule()), [][]string{
		{"parked", shownIf(j.GetParked(), "yes: its queue, its tenant or a matching rule is paused")},
		{"schedule", scheduleText(j.GetSchedule())},
	}, scheduleRows(j.GetSchedule()), next, [][]string{
		{"runs", runsText(j)},
		{"last run", lastRunText(j.GetLastRun(), executions.NewStates(c))},
		{"last success", shownIf(j.GetLastSuccessTime() != nil, cell.Time(j.GetLastSuccessTime()))},
		{"last failure", shownIf(j.GetLastFailureTime() != nil, cell.Time(j.GetLastFailureTime()))},
		{"catch-up", cell.EnumOrDash(j.GetCatchUp())},
		{"catch-up window", cell.Duration(j.GetCatchUpWindow())},
		{"catch-up per minute", shownIf(j.GetCatchUpPerMinute() > 0, j.GetCatchUpPerMinute())},
		{"overlap", shownIf(j.GetOverlap() > carillonv1.Overlap_OVERLAP_ALLOW, statename.Of(j.GetOverlap()))},
		{"pause after failures", shownIf(j.GetPauseAfterFailures() > 0, j.GetPauseAfterFailures())},
		{"priority", shownIf(j.Priority != nil, j.GetPriority())},
		{"unique key", j.GetUniqueKey()},
		{"debounce key", j.GetDebounceKey()},
		{"sequence key", j.GetSequenceKey()},
		{"sequence on failure", cell.EnumOrDash(j.GetSequenceOnFailure())},
		{"fairness key", j.GetFairnessKey()},
	}, stepRows(j.GetSteps()), redacted, [][]string{
		{"payload", cell.Data(j.GetPayload())},
		{"payload ref", j.GetPayloadRef()},
		{"content type", j.GetContentType()},
		{"labels", cell.Pairs(j.GetLabels())},
		{"headers", cell.Pairs(j.GetHeaders())},
		{"at most once", shownIf(j.GetAtMostOnce(), "yes")},
		{"retry", shownIf(!j.GetAtMostOnce(), flags.RetryText(j.GetRetry()))},
		{"lease", cell.Duration(j.GetLease())},
		{"attempt timeout", cell.Duration(j.GetAttemptTimeout())},
		{"run timeout", cell.Duration(j.GetRunTimeout())},
		{"cleanup timeout", cell.Duration(j.GetCleanupTimeout())},
		{"start deadline", cell.Duration(j.GetStartDeadline())},
		{"retention", cell.Duration(j.GetRetention())},
		{"version", fmt.Sprint(j.GetVersion())},
		{"created", cell.Time(j.GetCreateTime())},
		{"updated", cell.Time(j.GetUpdateTime())},
	}))...)
}

func shownIf(isSet bool, value any) string {
	if !isSet {
		return ""
	}
	return fmt.Sprint(value)
}

// readSpec builds the definition of a job from its flags, leaving fields unset if their flags are.
func readSpec(c *cli.Context) (spec *carillonv1.JobSpec, err error) {
	spec = &carillonv1.JobSpec{}
	if spec.Schedule, err = readSchedule(c, nil); err != nil {
		return nil, err
	}
	return spec, flags.Fill(c, spec, jobFields)
}

// warnOfCommandTimeout warns if --timeout is given to a command that defines a job, where it is easily taken for the job's time
// limit. It says nothing if the user evidently knows the difference, or if --timeout limits a wait.
func warnOfCommandTimeout(c *cli.Context) {
	if c.IsSet("timeout") && !c.IsSet("attempt-timeout") && !c.Bool("wait") {
		output.NoticesOf(c).Warnf("--timeout limits only how long this command waits for the server; to limit how long the job may run, "+
			"use --attempt-timeout %s", c.Duration("timeout"))
	}
}

func readPayloadField(c *cli.Context, _ string) (any, error) { return flags.ReadPayload(c) }
