package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) jobsCommand() *cli.Command {
	return &cli.Command{
		Name: "jobs", Usage: "Create and manage jobs",
		Description: "A job combines a schedule with a payload. Each time it fires, it enqueues an execution for a worker to run.",
		Subcommands: []*cli.Command{
			p.clientCommand(cli.Command{
				Name: "create", Usage: "Create a one-shot or recurring job",
				Description: "Give the schedule with one of --at, --in, --every and --cron. To enqueue a job immediately, use --in 0s.\n\n" +
					"With --id or --idempotency-key the command is idempotent: repeating it with the same definition changes\n" +
					"nothing, and repeating it with a different definition fails with exit code 4.",
				Flags: slices.Concat([]cli.Flag{
					&cli.StringFlag{Name: "id", Usage: "`ID` of the job (default: derived from the idempotency key)"},
					&cli.StringFlag{
						Name: "idempotency-key", Usage: "Idempotency `KEY` that makes the command safe to repeat (default: random)",
					},
				}, specFlags()),
			}, p.createJob),
			p.clientCommand(cli.Command{Name: "get", Usage: "Show a job", ArgsUsage: "ID"}, p.getJob),
			p.clientCommand(cli.Command{
				Name: "list", Usage: "List jobs",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "queue", Usage: "List only jobs in this `QUEUE`"},
					&cli.StringFlag{Name: "state", Usage: "List only jobs in this `STATE`: active, paused, exhausted (no occurrences left) or deleted"},
					&cli.StringFlag{Name: "prefix", Usage: "List only jobs whose ID starts with `PREFIX`"},
					&cli.StringSliceFlag{Name: "label", Usage: "List only jobs with this label: `KEY=VALUE`, or KEY for any value; repeatable"},
					limitFlag(),
				},
			}, p.listJobs),
			p.clientCommand(cli.Command{
				Name: "update", Usage: "Update selected fields of a job", ArgsUsage: "ID",
				Description: "Changes apply to future occurrences. Labels, headers and the retry policy are each replaced as a whole.\n" +
					"Schedule flags that you omit keep their values, unless you change the kind of schedule.",
				Flags: slices.Concat([]cli.Flag{
					expectedFlag(),
					&cli.StringSliceFlag{Name: "clear", Usage: "Reset `FIELD` to its default; repeatable"},
				}, specFlags()),
			}, p.updateJob),
			p.putCommand(),
			p.clientCommand(cli.Command{
				Name: "pause", Usage: "Pause a job: stop it from firing and hold back its ready executions", ArgsUsage: "ID",
				Flags: append(pauseFlags(), expectedFlag()),
			}, p.pauseJob),
			p.clientCommand(cli.Command{
				Name: "resume", Usage: "Resume a paused job", ArgsUsage: "ID",
				Flags: []cli.Flag{
					ruleFlag(), expectedFlag(), &cli.BoolFlag{Name: "dry-run", Usage: "Only show how many missed occurrences would run or be skipped"},
				},
			}, p.resumeJob),
			p.clientCommand(cli.Command{
				Name: "delete", Usage: "Delete a job and cancel its pending executions", ArgsUsage: "ID",
				Flags: []cli.Flag{expectedFlag()},
			}, p.deleteJob),
			p.clientCommand(cli.Command{
				Name: "trigger", Usage: "Run a job now, in addition to its schedule", ArgsUsage: "ID",
				Flags: []cli.Flag{
					&cli.StringFlag{Name: "idempotency-key", Usage: "Idempotency `KEY` that makes the command safe to repeat (default: random)"},
				},
			}, p.triggerJob),
			p.clientCommand(cli.Command{
				Name: "history", Usage: "Show a job's executions, attempts and skipped occurrences", ArgsUsage: "ID",
				Flags: []cli.Flag{limitFlag()},
			}, p.jobHistory),
			p.occurrencesCommand(), p.backfillCommands()[0], p.backfillCommands()[1],
			p.importCommand(),
			p.exportCommand(),
		},
	}
}

func (p *program) createJob(ctx context.Context, c *call) error {
	spec, err := p.spec(c.Context, nil)
	if err != nil {
		return err
	}
	if spec.GetSchedule() == nil {
		return usage(c.Context, "a schedule is required: use --at, --in, --every or --cron")
	}
	spec.Id, spec.Tenant = c.String("id"), c.tenant
	receipt, err := c.client.CreateJob(ctx, spec, client.WithIdempotencyKey(c.String("idempotency-key")))
	if err != nil {
		return err
	}
	return c.print.message(receipt, func() [][]string {
		rows := [][]string{
			{"id", receipt.GetId()}, {"tenant", receipt.GetTenant()}, {"created", instant(receipt.GetCreateTime())},
		}
		return append(rows, nextRows(receipt.GetNextTimes(), receipt.GetFiresPerDay(), receipt.GetNextTime())...)
	})
}

func (p *program) getJob(ctx context.Context, c *call) error {
	job, err := c.client.GetJob(ctx, &carillonv1.GetJobRequest{Id: c.Args().First(), Tenant: c.tenant})
	return p.showJob(c, job, err)
}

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
	if n := j.GetPauseAfterFailures(); n > 0 {
		optional("pause after failures", fmt.Sprint(n))
	}
	if j.Priority != nil {
		optional("priority", fmt.Sprint(j.GetPriority()))
	}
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
	return text
}

func (p *program) listJobs(ctx context.Context, c *call) error {
	state, err := parseEnum(c.Context, "state", "JOB_STATE_", carillonv1.JobState_value)
	if err != nil {
		return err
	}
	jobs := c.client.ListJobs(ctx, &carillonv1.ListJobsRequest{
		Tenant: c.tenant, Queue: c.String("queue"), State: carillonv1.JobState(state), IdPrefix: c.String("prefix"),
		Label: c.StringSlice("label"), PageSize: pageSize(c.Int("limit")),
	})
	header := []string{"ID", "QUEUE", "STATE", "SCHEDULE", "NEXT", "RUNS"}
	more, err := list(c.print, "jobs", jobs, c.Int("limit"), header, func(j *carillonv1.Job) []string {
		return []string{
			j.GetId(), orDash(j.GetQueue()), jobStateText(j), scheduleText(j.GetSchedule()),
			instant(j.GetNextTime()), runsText(j),
		}
	})
	if err != nil {
		return err
	}
	return p.printTruncated(c, more)
}

// pageSize returns one more than limit, to detect further results, or the largest page size for a large or absent limit.
func pageSize(limit int) int32 {
	if limit <= 0 || limit >= 1000 {
		return 1000
	}
	return int32(limit) + 1
}

// updatable maps flags to the fields of JobPatch that they set.
var updatable = map[string]string{
	"queue": "queue", "at": "schedule", "in": "schedule", "every": "schedule", "cron": "schedule",
	"overlap": "overlap", "catch-up-per-minute": "catch_up_per_minute", "pause-after-failures": "pause_after_failures", "catch-up": "catch_up",
	"catch-up-window": "catch_up_window", "start-deadline": "start_deadline", "payload": "payload",
	"payload-file": "payload", "payload-ref": "payload_ref", "content-type": "content_type", "header": "headers",
	"label": "labels", "priority": "priority", "fairness-key": "fairness_key", "retention": "retention",
	"lease": "lease", "max-attempts": "retry", "max-lost": "retry", "retry-delay": "retry", "retry-factor": "retry",
	"retry-max-delay": "retry", "retry-jitter": "retry",
}

func (p *program) updateJob(ctx context.Context, c *call) error {
	// The API replaces a schedule as a whole, so read the current one and apply the flags on top of it.
	var was *carillonv1.Schedule
	version := c.Uint64("expected-version")
	if slices.ContainsFunc(scheduleFlags(), func(f cli.Flag) bool { return c.IsSet(f.Names()[0]) }) {
		job, err := c.client.GetJob(ctx, &carillonv1.GetJobRequest{Id: c.Args().First(), Tenant: c.tenant})
		if err != nil {
			return err
		}
		was, version = job.GetSchedule(), cmp.Or(version, job.GetVersion())
	}
	s, err := p.spec(c.Context, was)
	if err != nil {
		return err
	}
	patch := &carillonv1.JobPatch{
		Schedule: s.GetSchedule(), CatchUpWindow: s.GetCatchUpWindow(), Labels: s.GetLabels(), Headers: s.GetHeaders(),
		Priority: s.Priority, Retry: s.GetRetry(), Lease: s.GetLease(), StartDeadline: s.GetStartDeadline(),
		Retention: s.GetRetention(),
	}
	named := make(map[string]bool)
	for flag, field := range updatable {
		if c.IsSet(flag) {
			named[field] = true
		}
	}
	if s.GetSchedule() != nil {
		named["schedule"] = true
	}
	for field, to := range map[string]**string{
		"queue": &patch.Queue, "content_type": &patch.ContentType, "payload_ref": &patch.PayloadRef,
		"fairness_key": &patch.FairnessKey,
	} {
		if named[field] {
			*to = new(c.String(strings.ReplaceAll(field, "_", "-")))
		}
	}
	if named["catch_up"] {
		patch.CatchUp = &s.CatchUp
	}
	if named["overlap"] {
		patch.Overlap = &s.Overlap
	}
	if named["catch_up_per_minute"] {
		patch.CatchUpPerMinute = &s.CatchUpPerMinute
	}
	if named["pause_after_failures"] {
		patch.PauseAfterFailures = &s.PauseAfterFailures
	}
	if named["payload"] {
		patch.Payload = s.GetPayload()
	}
	for _, field := range c.StringSlice("clear") {
		field = strings.ReplaceAll(field, "-", "_")
		if named[field] {
			return usage(c.Context, "--clear: %s cannot be both set and cleared", field)
		}
		named[field] = true
	}
	if len(named) == 0 {
		return usage(c.Context, "nothing to change")
	}
	job, err := c.client.UpdateJob(ctx, &carillonv1.UpdateJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, Job: patch, ExpectedVersion: version,
		UpdateMask: &fieldmaskpb.FieldMask{Paths: slices.Sorted(maps.Keys(named))},
	})
	return p.showJob(c, job, err)
}

func (p *program) pauseJob(ctx context.Context, c *call) error {
	opts, err := readPause(c.Context)
	if err != nil {
		return err
	}
	job, err := c.client.PauseJob(ctx, &carillonv1.PauseJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, Reason: opts.reason, PausedBy: opts.by, Until: opts.until,
		ResumeRule: opts.resume, ExpectedVersion: c.Uint64("expected-version"),
	})
	return p.showJob(c, job, err)
}

func (p *program) resumeJob(ctx context.Context, c *call) error {
	rule, err := catchUpFlag(c.Context, "rule")
	if err != nil {
		return err
	}
	if c.Bool("dry-run") {
		return p.previewResume(ctx, c, rule)
	}
	job, err := c.client.ResumeJob(ctx, &carillonv1.ResumeJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, ExpectedVersion: c.Uint64("expected-version"), ResumeRule: rule,
	})
	return p.showJob(c, job, err)
}

func (p *program) deleteJob(ctx context.Context, c *call) error {
	job, err := c.client.DeleteJob(ctx, &carillonv1.DeleteJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, ExpectedVersion: c.Uint64("expected-version"),
	})
	return p.showJob(c, job, err)
}

func (p *program) triggerJob(ctx context.Context, c *call) error {
	id, err := c.client.TriggerJob(ctx, &carillonv1.TriggerJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, IdempotencyKey: c.String("idempotency-key"),
	})
	if err != nil {
		return err
	}
	return c.print.message(&carillonv1.TriggerJobResponse{ExecutionId: id}, func() [][]string {
		return [][]string{{"execution", id}}
	})
}
