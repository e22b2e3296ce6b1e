package cli

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) updateCommand() *cli.Command {
	return p.clientCommand(cli.Command{
		Name: "update", Usage: "Update selected fields of a job", ArgsUsage: "ID",
		Description: "Changes apply to future occurrences. Labels, headers and the retry policy are each replaced as a whole.\n" +
			"Schedule flags that you omit keep their values, unless you change the kind of schedule.",
		Flags: slices.Concat([]cli.Flag{
			expectedFlag(),
			&cli.StringSliceFlag{Name: "clear", Usage: "Reset `FIELD` to its default; repeatable"},
		}, specFlags()),
	}, p.updateJob)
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
