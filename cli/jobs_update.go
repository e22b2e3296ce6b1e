package cli

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/urfave/cli/v2"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func (p *program) updateCommand() *cli.Command {
	return p.clientCommand(cli.Command{
		Name: "update", Usage: "Update selected fields of a job", ArgsUsage: "ID",
		Description: "A one-shot job can be changed until it starts, and rescheduled until it is due. For a recurring job, changes\n" +
			"apply to future occurrences, and executions that have not started follow it to a new queue.\n\n" +
			"Retry and schedule flags that you omit keep their values, unless you change the kind of schedule. Labels and\n" +
			"headers are each replaced as a whole.",
		Flags: slices.Concat([]cli.Flag{
			expectedFlag(),
			&cli.StringSliceFlag{Name: "clear", Usage: "Reset `FIELD` to its default, such as priority, retry.max-elapsed or labels.KEY; repeatable"},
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
	"retry-max-delay": "retry", "retry-jitter": "retry", "retry-max-elapsed": "retry", "payload-json": "payload",
	"attempt-timeout": "attempt_timeout", "strict-overlap": "strict_overlap",
}

// maxUpdateTries is how often an update reads the job again because someone else changed it at the same moment.
const maxUpdateTries = 5

// updateJob changes what the flags name. Servers of the first release replace a schedule or a retry policy as a whole, so it
// applies the flags to the stored values and makes the update conditional on the version that it read.
func (p *program) updateJob(ctx context.Context, c *call) error {
	stored, err := storedJob(ctx, c)
	if err != nil {
		return err
	}
	spec, err := p.spec(c.Context, stored.GetSchedule())
	if err != nil {
		return err
	}
	for try := 1; ; try++ {
		req, err := updateRequest(c, spec, stored)
		if err != nil {
			return err
		}
		job, err := c.client.UpdateJob(ctx, req)
		if !errors.Is(err, client.ErrVersionConflict) || c.Uint64("expected-version") != 0 || try == maxUpdateTries {
			return p.showJob(c, job, err)
		}
		if stored, err = storedJob(ctx, c); err != nil {
			return err
		}
		if spec.Schedule, err = schedule(c.Context, stored.GetSchedule()); err != nil {
			return err
		}
	}
}

// storedJob reads the job if a flag changes part of its schedule or retry policy, and otherwise returns nil.
func storedJob(ctx context.Context, c *call) (*carillonv1.Job, error) {
	if !namedFields(c)["retry"] && !slices.ContainsFunc(scheduleFlags(), func(f cli.Flag) bool { return c.IsSet(f.Names()[0]) }) {
		return nil, nil
	}
	return c.client.GetJob(ctx, &carillonv1.GetJobRequest{Id: c.Args().First(), Tenant: c.tenant})
}

// namedFields returns the fields of JobPatch that the flags in updatable set.
func namedFields(c *call) map[string]bool {
	named := make(map[string]bool)
	for flag, field := range updatable {
		if c.IsSet(flag) {
			named[field] = true
		}
	}
	return named
}

// updateRequest builds the update for the flags, whose values are in spec. stored is nil unless the update depends on it.
func updateRequest(c *call, spec *carillonv1.JobSpec, stored *carillonv1.Job) (*carillonv1.UpdateJobRequest, error) {
	named := namedFields(c)
	if spec.GetSchedule() != nil {
		named["schedule"] = true
	}
	patch := patchOf(spec, named)
	patch.Retry = mergedRetry(stored.GetRetry(), spec.GetRetry())
	if every := patch.Schedule.GetEvery(); every.GetStart() != nil && !c.IsSet("anchor") && !c.IsSet("start") {
		// Without an anchor, the server would align the schedule to the start that was kept.
		every.Anchor = stored.GetSchedule().GetEvery().GetAnchor()
	}
	paths := maps.Clone(named)
	for _, text := range c.StringSlice("clear") {
		field, path := clearedPath(text)
		if named[field] {
			return nil, usage(c.Context, "--clear: %s cannot be both set and cleared", field)
		}
		paths[path] = true
	}
	if len(paths) == 0 {
		return nil, usage(c.Context, "nothing to change")
	}
	return &carillonv1.UpdateJobRequest{
		Id: c.Args().First(), Tenant: c.tenant, Job: patch, ExpectedVersion: cmp.Or(c.Uint64("expected-version"), stored.GetVersion()),
		UpdateMask: &fieldmaskpb.FieldMask{Paths: slices.Sorted(maps.Keys(paths))},
	}, nil
}

// clearedPath converts a value of --clear to a mask path and its top-level field. The key of a label or header keeps its dashes.
func clearedPath(text string) (field, path string) {
	if field, _, _ = strings.Cut(text, "."); field == "labels" || field == "headers" {
		return field, text
	}
	field = strings.ReplaceAll(field, "-", "_")
	if fd := (&carillonv1.JobPatch{}).ProtoReflect().Descriptor().Fields().ByJSONName(field); fd != nil {
		field = string(fd.Name())
	}
	if _, rest, isNested := strings.Cut(text, "."); isNested {
		return field, field + "." + strings.ReplaceAll(rest, "-", "_")
	}
	return field, field
}

// patchOf returns a patch with the values in s. Fields that distinguish zero from absent are present only if they are named.
func patchOf(s *carillonv1.JobSpec, named map[string]bool) *carillonv1.JobPatch {
	patch := &carillonv1.JobPatch{
		Schedule: s.GetSchedule(), CatchUpWindow: s.GetCatchUpWindow(), Labels: s.GetLabels(), Headers: s.GetHeaders(),
		Priority: s.Priority, Lease: s.GetLease(), StartDeadline: s.GetStartDeadline(), Retention: s.GetRetention(),
		AttemptTimeout: s.GetAttemptTimeout(),

		Queue: presentIf(named["queue"], s.Queue), ContentType: presentIf(named["content_type"], s.ContentType),
		PayloadRef: presentIf(named["payload_ref"], s.PayloadRef), FairnessKey: presentIf(named["fairness_key"], s.FairnessKey),
		CatchUp: presentIf(named["catch_up"], s.CatchUp), CatchUpPerMinute: presentIf(named["catch_up_per_minute"], s.CatchUpPerMinute),
		Overlap: presentIf(named["overlap"], s.Overlap), StrictOverlap: presentIf(named["strict_overlap"], s.StrictOverlap),
		PauseAfterFailures: presentIf(named["pause_after_failures"], s.PauseAfterFailures),
	}
	if named["payload"] {
		patch.Payload = s.GetPayload()
	}
	return patch
}

func presentIf[T any](isPresent bool, value T) *T {
	if !isPresent {
		return nil
	}
	return &value
}

// mergedRetry returns the stored policy with the settings of given, or nil if given is.
func mergedRetry(stored, given *carillonv1.RetryPolicy) *carillonv1.RetryPolicy {
	if stored == nil || given == nil {
		return given
	}
	merged := proto.CloneOf(stored)
	if given.FirstDelay != nil && stored.MaxDelay.AsDuration() == max(time.Hour, stored.FirstDelay.AsDuration()) {
		merged.MaxDelay = nil // it has its default, which follows the first delay
	}
	given.ProtoReflect().Range(func(fd protoreflect.FieldDescriptor, value protoreflect.Value) bool {
		merged.ProtoReflect().Set(fd, value)
		return true
	})
	return merged
}
