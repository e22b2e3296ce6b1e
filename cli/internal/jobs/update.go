package jobs

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/fieldmaskpb"

	"github.com/carillon-scheduler/carillon/cli/internal/cmd"
	"github.com/carillon-scheduler/carillon/cli/internal/flags"
	"github.com/carillon-scheduler/carillon/client"
	carillonv1 "github.com/carillon-scheduler/carillon/proto/carillon/v1"
)

func updateCommand() *cmd.Command {
	return &cmd.Command{
		Name: "update", Usage: "Update selected fields of a job", ArgsUsage: "ID",
		Description: "A one-shot job can be changed until it starts, and rescheduled until it is due. For a recurring job, changes\n" +
			"apply to future occurrences, and executions that have not started follow it to a new queue.\n\n" +
			"To repair a dead letter of any job, update the job and run 'dead-letters requeue --use-current-definition'.\n\n" +
			"Settings that you omit keep their values, including other labels and headers. To replace all labels, add\n" +
			"--clear labels. Steps are replaced as a whole.",
		Examples: `# Move a cron job to 03:00, keeping its time zone.
			carillon jobs update report --cron '0 3 * * *'
			# Reset the priority to its default.
			carillon jobs update report --clear priority`,
		Sections: []cmd.Section{{Heading: cmd.Common, Names: "queue payload payload-json in at every cron zone clear"}},
		Flags: slices.Concat([]flags.Flag{
			flags.ExpectedVersion,
			flags.Strings("clear", "Reset `FIELD` to its default, such as priority, retry.max-elapsed or labels.KEY; repeatable"),
		}, scheduleFlags(), jobFields),
		Before: warnOfCommandTimeout, Action: cmd.Remote(updateJob),
	}
}

// maxUpdateTries is how often an update reads the job again because someone else changed it at the same moment.
const maxUpdateTries = 5

// updateJob changes what the flags name. What a schedule flag means depends on the stored schedule's kind and time zone, so it applies
// those flags to the stored schedule and makes the update conditional on the version that it read.
func updateJob(ctx context.Context, c *cmd.Call) error {
	stored, err := storedJob(ctx, c)
	if err != nil {
		return err
	}
	given := &carillonv1.JobPatch{}
	if given.Schedule, err = readSchedule(c.Context, stored.GetSchedule()); err != nil {
		return err
	}
	if err := flags.Fill(c.Context, given, jobFields); err != nil {
		return err
	}
	for try := 1; ; try++ {
		req, err := updateRequest(c, given, stored)
		if err != nil {
			return err
		}
		job, err := c.Client.UpdateJob(ctx, req)
		if !errors.Is(err, client.ErrVersionConflict) || c.Uint64("expected-version") != 0 || try == maxUpdateTries {
			return showJob(c, job, err)
		}
		if stored, err = storedJob(ctx, c); err != nil {
			return err
		}
		if given.Schedule, err = readSchedule(c.Context, stored.GetSchedule()); err != nil {
			return err
		}
	}
}

// storedJob reads the job if a flag changes part of its schedule, and otherwise returns nil.
func storedJob(ctx context.Context, c *cmd.Call) (*carillonv1.Job, error) {
	if !slices.ContainsFunc(scheduleFlags(), func(f flags.Flag) bool { return c.IsSet(f.Name) }) {
		return nil, nil
	}
	return c.Client.GetJob(ctx, &carillonv1.GetJobRequest{Id: c.Args().First(), Tenant: c.Tenant})
}

// updateRequest builds the update for the flags, whose values are in given. stored is nil unless the update depends on it.
func updateRequest(c *cmd.Call, given *carillonv1.JobPatch, stored *carillonv1.Job) (*carillonv1.UpdateJobRequest, error) {
	named := flags.MaskOf(c.Context, given, jobFields)
	if given.GetSchedule() != nil {
		named = append(named, "schedule")
	}
	paths := slices.Clone(named)
	for _, text := range c.StringSlice("clear") {
		field, path := clearedPath(text)
		if slices.Contains(named, field) || slices.Contains(named, path) {
			return nil, c.Usagef("--clear: %s cannot be both set and cleared", field)
		}
		paths = append(paths, path)
	}
	if len(paths) == 0 {
		return nil, c.Usagef("nothing to change")
	}
	return &carillonv1.UpdateJobRequest{
		Id: c.Args().First(), Tenant: c.Tenant, Job: given, ExpectedVersion: cmp.Or(c.Uint64("expected-version"), stored.GetVersion()),
		UpdateMask: &fieldmaskpb.FieldMask{Paths: paths},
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
